// The console's findings, charts and busiest clients. They need the privilege monitor where there are users.

/** @import { Helpers, Integer } from "./helpers.js" */
/** @typedef {{ severity: string, kind: string, member?: string, evidence: string, remedy: string }} Finding */
/** @typedef {{ findings?: Finding[], backups: string }} Diagnosis */
/** @typedef {Record<string, Integer | undefined>} Sample */
/** @typedef {{ samples?: Sample[], clients?: { name: string, call_count?: Integer, bytes?: Integer }[] }} Activity */

const HEALTH_INTERVAL_MILLIS = 10_000;
const CHART_SECONDS_MIN = 300;
const CHART_SECONDS_MAX = 3600;

let health_at = -Infinity;
let is_refused = false;

/** @type {(sample: Sample | undefined, field: string) => number} */
const number = (sample, field) => Number(sample?.[field] || 0);

/** Lets the next call of `showHealth` ask the member, for a new session. */
export function resetHealth() {
  health_at = -Infinity;
  is_refused = false;
}

/** @param {Helpers} page */
export async function showHealth(page) {
  if (performance.now() < health_at + HEALTH_INTERVAL_MILLIS || is_refused) return;
  health_at = performance.now();
  try {
    await Promise.all([showFindings(page), showActivity(page)]);
  } catch (error) {
    health_at = -Infinity;
    if (!/permission denied/.test(String(error))) throw error;
    is_refused = true;
    page.$("verdict").textContent = "Findings and charts need the privilege monitor or the role root.";
  }
}

/** @param {Helpers} page */
async function showFindings({ $, call, counted, element, shown, utf8 }) {
  /** @type {Diagnosis} */
  const { findings = [], backups } = await call("kvorum/doctor/diagnose");
  const lines = findings.map(({ severity, kind, member, evidence, remedy }) => {
    const is_critical = severity === "SEVERITY_CRITICAL";
    const line = element("li", undefined, is_critical ? "critical" : "warning");
    const title = `${is_critical ? "Critical" : "Warning"}: ${kind}${member ? " on " + member : ""}`;
    line.append(element("strong", shown(utf8(title))), element("p", shown(utf8(evidence))), element("code", shown(utf8(remedy))));
    return line;
  });
  // An unchanged list keeps the text that somebody has selected.
  if (lines.map((line) => line.textContent).join("") !== $("findings").textContent) $("findings").replaceChildren(...lines);
  $("verdict").textContent = `${findings.length ? counted(findings.length, "finding") : "No findings"}. Backups: ${backups}.`;
}

/** @param {Helpers} page */
async function showActivity(page) {
  const { $, call, count, fill, row, shown, size, utf8 } = page;
  /** @type {Activity} */
  const { samples = [], clients = [] } = await call("kvorum/doctor/activity");
  /** @param {Sample} sample */
  const rate = (sample) => (1000 * number(sample, "call_count")) / (number(sample, "millis") || 1);
  /** @type {(field: string) => (sample: Sample) => number} */
  const millis = (field) => (sample) => number(sample, field) / 1000;
  const latencies = [millis("p99_micros"), millis("median_micros")];
  $("charts").replaceChildren(
    chart(page, "Reads and writes a second", samples, [rate], (value) => count(value.toFixed(value < 10 ? 1 : 0))),
    chart(page, "Latency, p99 and median", samples, latencies, (value) => `${Number(value.toPrecision(2))} ms`),
    chart(page, "Data in use", samples, [(sample) => number(sample, "in_use_bytes")], size),
  );
  const seconds = number(samples.at(-1), "millis") / 1000 || 1;
  const rows = clients.map(({ name, call_count = 0, bytes = 0 }) =>
    row(shown(utf8(name)), (Number(call_count) / seconds).toFixed(1), size(Number(bytes) / seconds)));
  fill("clients", rows.length ? rows : [row("None in the last seconds.", "", "")]);
  $("activity").hidden = false;
}

/**
 * One line for each of `series`, from 0 to the highest value, over at most the last hour.
 * @param {Helpers} page
 * @param {string} title
 * @param {Sample[]} samples
 * @param {((sample: Sample) => number)[]} series
 * @param {(value: number) => string} format
 */
function chart({ $, element }, title, samples, series, format) {
  const figure = document.importNode(/** @type {HTMLTemplateElement} */ ($("chart")).content, true);
  /** @param {Sample} sample */
  const age = (sample) => number(samples.at(-1), "unix_seconds") - number(sample, "unix_seconds");
  const recent = samples.filter((sample) => age(sample) >= 0 && age(sample) <= CHART_SECONDS_MAX);
  const seconds = Math.max(CHART_SECONDS_MIN, ...recent.map(age));
  const highest = Math.max(0, ...recent.map(series[0]));
  series.forEach((value, index) => {
    const points = recent.map((sample) => `${100 - (100 * age(sample)) / seconds},${100 - (100 * value(sample)) / (highest || 1)}`);
    figure.querySelectorAll("polyline")[index].setAttribute("points", points.join(" "));
  });
  const newest = recent.at(-1);
  const now = newest ? series.map((value) => format(value(newest))).join(", ") : "no sample yet";
  figure.querySelector("figcaption")?.append(title, element("strong", now));
  figure.querySelector(".since")?.replaceChildren(`${Math.round(seconds / 60)} min ago`);
  figure.querySelector(".highest")?.replaceChildren(`highest ${format(highest)}`);
  return figure;
}
