// The console's usage by folder: a tree map, and the same as tables.

/** @import { Helpers, Integer } from "./helpers.js" */
/** @typedef {{ key_count?: Integer, live_bytes?: Integer, history_bytes?: Integer }} Usage */
/** @typedef {{ name?: string, usage?: Usage, earlier?: Usage }} Entry */
/** @typedef {{ total?: Entry, folders?: Entry[], keys?: Entry[], earlier_unix_seconds?: Integer }} Measurement */
/** @typedef {{ label: string, usage?: Usage, open: () => void }} Tile */

const FOLDERS_SHOWN = 50;
const LARGEST_KEYS = 10;
const DAY_SECONDS = 86_400;
const TILE_SHADES = 5;

let measuring = new AbortController();

/**
 * History includes the live values that were written since the last compaction, so a sum would count them twice.
 * @param {Tile} tile
 */
const weightOf = ({ usage = {} }) => Math.max(Number(usage.live_bytes || 0), Number(usage.history_bytes || 0));

/** @type {(page: Helpers, folder: Uint8Array) => Promise<void>} */
export async function showUsage(page, folder) {
  const { $, base64Of, button, bytesOf, call, count, counted, crumbs, fill, row, shown, size, timeOf, visit } = page;
  measuring.abort();
  measuring = new AbortController();
  const since_unix_seconds = Math.floor(Date.now() / 1000) - DAY_SECONDS;
  const request = { prefix: base64Of(folder), depth: 1, folder_limit: FOLDERS_SHOWN, key_limit: LARGEST_KEYS, since_unix_seconds, serializable: true };
  /** @type {Measurement} */
  const { total = {}, folders = [], keys = [], earlier_unix_seconds } = await call("kvorum/space/measure", request, measuring.signal);
  // The button that led here is about to go.
  const has_focus = $("usage").contains(document.activeElement);
  $("usage-path").replaceChildren(...crumbs(folder, "usage"));
  const { key_count, live_bytes, history_bytes } = total.usage || {};
  const since = earlier_unix_seconds ? ` Growth is since ${timeOf(earlier_unix_seconds)}.` : "";
  $("usage-total").textContent = `${counted(key_count || 0, "key")}, ${size(live_bytes)} live, ${size(history_bytes)} of history.${since}`;
  /** @param {Entry} entry */
  const label = ({ name }) => shown(bytesOf(name).subarray(folder.length));
  const tiles = folders.map((one) => ({ label: label(one), usage: one.usage, open: () => visit("usage", bytesOf(one.name)) }));
  /** @param {keyof Usage} field */
  const restOf = (field) => folders.reduce((rest, { usage }) => rest - Number(usage?.[field] || 0), Number(total.usage?.[field] || 0));
  const rest = { live_bytes: restOf("live_bytes"), history_bytes: restOf("history_bytes") };
  drawMap(page, [...tiles, { label: tiles.length ? "other keys" : "keys", usage: rest, open: () => visit("keys", folder) }]);
  /** @param {Entry} entry */
  const cells = ({ usage = {} }) => [size(usage.live_bytes), size(usage.history_bytes)];
  fill("folders", folders.map((one, index) => row(button(label(one), tiles[index].open), count(one.usage?.key_count), ...cells(one), growthOf(page, one))));
  fill("largest", keys.map((one) => row(button(shown(bytesOf(one.name)), () => visit("key", bytesOf(one.name))), ...cells(one))));
  $("folders").hidden = !folders.length;
  $("largest").hidden = !keys.length;
  if (has_focus) [...$("usage-path").querySelectorAll("button")].at(-1)?.focus();
}

/** @type {(page: Helpers, folder: Entry) => string} */
function growthOf({ size }, folder) {
  if (!folder.earlier) return "–";
  const more = Number(folder.usage?.live_bytes || 0) - Number(folder.earlier.live_bytes || 0);
  return (more < 0 ? "−" : "+") + size(Math.abs(more));
}

/**
 * A tile's area is its live bytes or its history, whichever is larger.
 * @type {(page: Helpers, all: Tile[]) => void}
 */
function drawMap({ $, button, element, size }, all) {
  const tiles = all.filter((tile) => weightOf(tile) > 0).sort((one, other) => weightOf(other) - weightOf(one));
  $("map").hidden = !tiles.length;
  const [width, height] = [$("map").clientWidth || 1, $("map").clientHeight || 1];
  const boxes = squarify(tiles.map(weightOf), width, height);
  $("map").replaceChildren(...tiles.map(({ label, usage = {}, open }, index) => {
    const tile = button(label, open);
    tile.className = `tile shade${index % TILE_SHADES}`;
    const sizes = `${size(usage.live_bytes)} live, ${size(usage.history_bytes)} of history`;
    tile.title = `${label}: ${sizes}`;
    tile.append(element("span", sizes, "note"));
    const [x, y, across, down] = boxes[index].map((length, side) => `${(100 * length) / (side % 2 ? height : width)}%`);
    Object.assign(tile.style, { left: x, top: y, width: across, height: down });
    return tile;
  }));
}

/**
 * Boxes [x, y, width, height] for descending weights, as square as can be (Bruls, Huizing and van Wijk, 2000).
 * @type {(weights: number[], width: number, height: number) => number[][]}
 */
function squarify(weights, width, height) {
  /** @param {number[]} numbers */
  const sum = (numbers) => numbers.reduce((all, one) => all + one, 0);
  const areas = weights.map((weight) => (weight * width * height) / sum(weights));
  const boxes = [];
  let [x, y] = [0, 0];
  while (areas.length) {
    const is_wide = width - x >= height - y;
    const side = is_wide ? height - y : width - x;
    /** @param {number[]} strip */
    const worst = (strip) => Math.max(...strip.map((area) => (area * side ** 2) / sum(strip) ** 2).map((ratio) => Math.max(ratio, 1 / ratio)));
    const strip = areas.splice(0, 1);
    while (areas.length && worst([...strip, areas[0]]) <= worst(strip)) strip.push(...areas.splice(0, 1));
    const depth = sum(strip) / side;
    let along = 0;
    for (const length of strip.map((area) => area / depth)) {
      boxes.push(is_wide ? [x, y + along, depth, length] : [x + along, y, length, depth]);
      along += length;
    }
    [x, y] = is_wide ? [x + depth, y] : [x, y + depth];
  }
  return boxes;
}
