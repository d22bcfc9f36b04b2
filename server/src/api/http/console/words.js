// Bytes of users as text, and text as bytes. What is shown goes into the page as text only, never as HTML.
"use strict";

const VALUE_CHARS_MAX = 10_000;

function bytesOf(base64) {
  return Uint8Array.from(atob(base64 || ""), (char) => char.charCodeAt(0));
}

function base64Of(bytes) {
  let text = "";
  for (const byte of bytes) text += String.fromCharCode(byte);
  return btoa(text);
}

function utf8(text) {
  return new TextEncoder().encode(text);
}

function escaped(byte) {
  return "\\x" + byte.toString(16).padStart(2, "0");
}

// UTF-8 as it is. Control characters, marks that turn the direction of text around, and bytes that are no UTF-8 are
// shown as \x.. or \u....
function shown(bytes) {
  let text;
  try {
    text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return Array.from(bytes, (byte) => (byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : escaped(byte))).join("");
  }
  return text
    .replace(/[\x00-\x08\x0b-\x1f\x7f-\x9f]/g, (char) => escaped(char.charCodeAt(0)))
    .replace(/[\u200b-\u200f\u2028-\u202e\u2066-\u2069\ufeff]/g, (char) => "\\u" + char.charCodeAt(0).toString(16));
}

// True if a text field gives these bytes back as they are.
function isText(bytes) {
  return shown(bytes) === new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytes);
}

// Bytes as a part of the page's address, and back.
function addressOf(bytes) {
  const part = (byte) => (/[\w./~-]/.test(String.fromCharCode(byte)) ? String.fromCharCode(byte) : "%" + escaped(byte).slice(2));
  return Array.from(bytes, part).join("");
}

function bytesAt(address) {
  const parts = address.match(/%[0-9a-f]{2}|[^]/gi) || [];
  return Uint8Array.from(parts, (part) => (part.length > 1 ? parseInt(part.slice(1), 16) : part.charCodeAt(0)));
}

// The beginning of a value, and how long it is if that is not all.
function shownValue(bytes) {
  if (bytes.length <= VALUE_CHARS_MAX) return shown(bytes);
  let end = VALUE_CHARS_MAX;
  // Not in the middle of a character.
  while (end > VALUE_CHARS_MAX - 4 && (bytes[end] & 0xc0) === 0x80) end--;
  return `${shown(bytes.subarray(0, end))}\n… ${bytes.length.toLocaleString("en")} bytes in all`;
}

// The key after all keys with this prefix. Without one, all keys.
function endOf(prefix) {
  const end = Array.from(prefix);
  while (end.length && end[end.length - 1] === 0xff) end.pop();
  if (!end.length) return Uint8Array.of(0);
  end[end.length - 1]++;
  return Uint8Array.from(end);
}

function startsWith(bytes, prefix) {
  return bytes.length >= prefix.length && prefix.every((byte, index) => bytes[index] === byte);
}

// The folder of a key below `prefix`: up to the next slash. None if there is none.
function folderOf(key, prefix) {
  const slash = key.indexOf(0x2f, prefix.length + 1);
  return slash < 0 ? null : key.subarray(0, slash + 1);
}

// True if a key is listed by its name below `prefix`, and not within a folder there.
function lists(prefix, key) {
  return startsWith(key, prefix) && !folderOf(key, prefix);
}

// The folder that lists a key.
function parentOf(key) {
  const slash = key.lastIndexOf(0x2f);
  return key.subarray(0, slash > 0 ? slash + 1 : 0);
}

// Sums of a metric by the given label, from the text of /metrics. Only lines with the text `having` count.
function sums(metrics, name, label, having = "") {
  const found = new Map();
  for (const line of metrics.split("\n")) {
    if (!line.startsWith(name + "{") || !line.includes(having)) continue;
    const labelled = line.match(new RegExp(`[{,]${label}="([^"]*)"`));
    if (!labelled) continue;
    const key = labelled[1] === "+Inf" ? "Infinity" : labelled[1];
    found.set(key, (found.get(key) || 0) + Number(line.slice(line.lastIndexOf(" ") + 1)));
  }
  return found;
}

// The bound, in seconds, of the bucket that holds the given part of what was observed between two pages.
function quantile(before, now, part) {
  const buckets = [...now].map(([bound, count]) => [Number(bound), count - (before.get(bound) || 0)]);
  buckets.sort(([one], [other]) => one - other);
  const total = buckets.length ? buckets[buckets.length - 1][1] : 0;
  const found = buckets.find(([, count]) => count >= total * part);
  return total > 0 ? found[0] : undefined;
}
