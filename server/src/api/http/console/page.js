// The console: reads the member that serves it, by the JSON gateway, /metrics and /console/state.
import { resetHealth, showHealth } from "./health.js";
import { call, currentUser, logIn, logOut, read, refusal, sessions, stream } from "./session.js";
import { showUsage } from "./usage.js";

const KEYS_A_PAGE = 200;
const KEYS_A_READ = 50;
const EVENTS_MAX = 500;
const LEASES_MAX = 200;
const KEYS_A_LEASE = 10;
const INTERVAL_MILLIS = 2000;
const DAY_MILLIS = 86_400_000;
const MEMBERS = "cluster/member/list";

const $ = (id) => document.getElementById(id);
let may_write = false;

// Runs something that the user asked for, and shows its error. What is repeated leaves the last error until it succeeds.
async function attempt(work, is_repeated = false) {
  $("error").hidden = $("error").hidden || !is_repeated;
  try {
    await work();
    if (is_repeated) $("error").hidden = true;
  } catch (error) {
    if (error.name === "AbortError") return;
    $("error").textContent = error.message;
    $("error").hidden = false;
  }
}

function onSubmit(form, action) {
  $(form).addEventListener("submit", (event) => {
    event.preventDefault();
    action();
  });
}

// ---- Building the page: users' text is always a text node ----

function element(name, text, kind) {
  const made = document.createElement(name);
  if (text !== undefined) made.textContent = text;
  if (kind) made.className = kind;
  return made;
}

function row(...cells) {
  const made = element("tr");
  for (const cell of cells) {
    const place = element("td");
    place.append(cell instanceof Node ? cell : String(cell));
    made.append(place);
  }
  return made;
}

// Phones show the title of a column beside each cell.
function titled(table, made) {
  const titles = $(table).tHead.rows[0].cells;
  Array.from(made.cells).forEach((cell, index) => (cell.dataset.title = titles[index].textContent));
  return made;
}

function fill(table, rows) {
  $(table).tBodies[0].replaceChildren(...rows.map((made) => titled(table, made)));
}

function describe(list, pairs) {
  $(list).replaceChildren(...pairs.flatMap(([name, text]) => [element("dt", name), element("dd", text)]));
}

function button(text, action) {
  const made = element("button", text, "link");
  made.type = "button";
  made.addEventListener("click", () => attempt(action));
  return made;
}

const hex = (id) => BigInt(id || 0).toString(16);
const count = (number) => Number(number || 0).toLocaleString("en");
const counted = (number, noun) => `${count(number)} ${noun}${Number(number) === 1 ? "" : "s"}`;
const UNITS = [[1e9, "GB"], [1e6, "MB"], [1e3, "kB"]];
function size(bytes = 0) {
  const [unit, name] = UNITS.find(([unit]) => bytes >= unit) || [];
  return unit ? `${(bytes / unit).toFixed(1)} ${name}` : `${Math.round(bytes)} B`;
}
const bound = (seconds) =>
  seconds === undefined ? "–" : seconds === Infinity ? "longer" : seconds < 1 ? `≤ ${Number((seconds * 1000).toPrecision(3))} ms` : `≤ ${seconds} s`;

// ---- Cluster ----

let before;

// Asks only for what the member knows itself, so that the page also works without a leader.
async function showCluster() {
  const answers = [call(MEMBERS, { linearizable: false }), call("maintenance/status")];
  const pages = [read("/console/state").then(JSON.parse), read("/version").then(JSON.parse), read("/metrics")];
  const [{ members }, status, state, version, metrics] = await Promise.all([...answers, ...pages]);
  $("leaderless").hidden = Boolean(state.leader);
  showMembers(members, state);
  showAlarms(members, metrics);
  const limit = Number(status.dbSizeQuota) ? ` of ${size(status.dbSizeQuota)} allowed` : "";
  describe("figures", [
    ["Revision", count(status.header.revision)],
    ["Raft term", status.raftTerm],
    ["Data", `${size(status.dbSizeInUse)} in use, ${size(status.dbSize)} on disk${limit}`],
    ["Version", `kvorum ${version.kvorum}, speaks etcd ${status.version}`],
  ]);
  showCalls(metrics);
  await showHealth(helpers);
}

function showMembers(members, state) {
  const known = new Map(state.members.map((member) => [member.id, member]));
  const rows = members.map((member) => {
    const { is_reachable: reachable, behind } = known.get(member.ID) || {};
    // The last report of an unreachable member says nothing about its present role or log.
    const role = member.isLearner ? "learner" : !reachable ? "voter" : member.ID === state.leader ? "leader" : "follower";
    const answers = reachable ? "answers" : "does not answer";
    const lag = !reachable || behind === null ? "–" : count(behind);
    const here = member.ID === state.member ? " (this one)" : "";
    const name = element("span", (member.name || "not started") + here);
    name.append(element("span", hex(member.ID), "note"));
    return row(name, role, element("span", answers, reachable ? "" : "bad"), lag, consoles(member.clientURLs || []));
  });
  fill("members", rows);
}

// Client URLs, as links to that member's console.
function consoles(urls) {
  const list = element("span");
  for (const url of urls) {
    const link = element("a", url);
    if (/^https?:/.test(url)) link.href = url + "/console/";
    list.append(link, " ");
  }
  return list;
}

function showAlarms(members, metrics) {
  const names = new Map(members.map((member) => [hex(member.ID), member.name]));
  const standing = metrics.matchAll(/^etcd_debugging_server_alarms{alarm_type="(.*)",server_id="(.*)"} 1$/gm);
  const raised = Array.from(standing, ([, alarm, id]) => `${alarm} on ${names.get(id) || id}`);
  $("alarms").textContent = raised.length ? `Alarms: ${raised.join(", ")}` : "No alarms.";
  $("alarms").className = raised.length ? "bad" : "";
}

function showCalls(metrics) {
  const now = { at: performance.now(), calls: sums(metrics, "grpc_server_handled_total", "grpc_method"), metrics };
  const last = before;
  before = now;
  if (!last) return;
  const seconds = (now.at - last.at) / 1000;
  const rows = [];
  for (const [method, total] of now.calls) {
    const rate = (total - (last.calls.get(method) || 0)) / seconds;
    if (rate <= 0) continue;
    const times = (page) => sums(page, "grpc_server_handling_seconds_bucket", "le", `grpc_method="${method}"`);
    const [was, is] = [times(last.metrics), times(now.metrics)];
    rows.push([rate, row(method, rate.toFixed(1), bound(quantile(was, is, 0.5)), bound(quantile(was, is, 0.99)))]);
  }
  rows.sort(([one], [other]) => other - one);
  fill("calls", rows.length ? rows.map(([, made]) => made) : [row("None in the last seconds.", "", "", "")]);
}

// ---- Keys ----

let prefix;
let next;
let selected;
// The revision that keys are read at; undefined for the newest.
let past;
let listing = new AbortController();
let reading = new AbortController();

// A time in the browser's zone, with the name of that.
const timeOf = (seconds) => new Date(seconds * 1000).toLocaleString(undefined, { timeZoneName: "short" });

// The difference between UTC and the browser's zone at a time.
const offsetMillis = (millis) => new Date(millis).getTimezoneOffset() * 60_000;

// Reads a local time. Date would guess at one that a change of the clocks has skipped or repeated.
function secondsOf(text) {
  const local = Date.parse(text + "Z");
  const offsets = new Set([local - DAY_MILLIS, local + DAY_MILLIS].map(offsetMillis));
  const times = [...offsets].filter((offset) => offsetMillis(local + offset) === offset).map((offset) => local + offset);
  if (times.length !== 1) throw new Error(`Clocks were changed at ${text}. Enter another time.`);
  if (times[0] > Date.now()) throw new Error(`${text} is in the future.`);
  return Math.max(0, Math.floor(times[0] / 1000));
}

async function revisionAt(unix_seconds) {
  if (unix_seconds === null) return undefined;
  const { revision } = await call("kvorum/history/revision", { unix_seconds });
  if (Number(revision) <= 1) throw new Error("That time is before the cluster's first write.");
  return revision;
}

// Shows the keys with the prefix that is entered, as they were at the time that is entered.
async function search() {
  const at = $("at").value ? secondsOf($("at").value) : null;
  // A refused time stays out of the address, from which links take it.
  await revisionAt(at);
  visit("keys", named($("prefix").value), at);
}

async function showKeys() {
  const { hash } = location;
  const { is_key, bytes, at } = place();
  const revision = await revisionAt(at);
  if (hash !== location.hash) return;
  const is_listed = revision === past && prefix && lists(prefix, bytes);
  past = revision;
  showTime(at);
  if (!is_key) return showFolder(bytes);
  if (!is_listed) await showFolder(parentOf(bytes));
  return showKey(bytes);
}

function showTime(at) {
  $("at").valueAsNumber = past ? at * 1000 - offsetMillis(at * 1000) : NaN;
  $("past").textContent = past ? `Keys as of ${timeOf(at)}, at revision ${past}.` : "";
  $("past").hidden = !past;
  $("add").hidden = !may_write || Boolean(past);
  $("keys-link").hash = hashOf("keys", [], at);
}

async function showFolder(folder) {
  listing.abort();
  listing = new AbortController();
  prefix = folder;
  $("prefix").value = shown(folder);
  $("path").replaceChildren(...crumbs(folder, "keys"));
  $("tree").replaceChildren();
  $("key").hidden = true;
  next = folder.length ? folder : Uint8Array.of(0);
  try {
    await showMore();
  } catch (error) {
    const is_refused = /permission denied/.test(error.message);
    throw is_refused ? new Error("This user may not read all keys with this prefix. Enter one that it may read.") : error;
  }
}

function crumbs(folder, page) {
  const parts = [button("all keys", () => visit(page, new Uint8Array()))];
  let start = 0;
  for (let end = 1; end <= folder.length; end++) {
    if (folder[end - 1] !== 0x2f || end === 1) continue;
    const up_to = folder.subarray(0, end);
    parts.push(" › ", button(shown(folder.subarray(start, end)), () => visit(page, up_to)));
    start = end;
  }
  return parts;
}

// Lists one level of the tree: a folder is skipped as a whole, whatever it holds.
async function showMore() {
  const { signal } = listing;
  const end = endOf(prefix);
  let listed = 0;
  while (next && listed < KEYS_A_PAGE) {
    const request = { key: base64Of(next), range_end: base64Of(end), limit: KEYS_A_READ, keys_only: true, revision: past };
    const { kvs, more } = await call("kv/range", request, signal);
    let folder = null;
    for (const kv of kvs || []) {
      const key = bytesOf(kv.key);
      if (folder && startsWith(key, folder)) continue;
      folder = folderOf(key, prefix);
      $("tree").append(folder ? await folderLine(folder, signal) : keyLine(key, kv));
      next = folder ? endOf(folder) : Uint8Array.of(...key, 0);
      listed++;
    }
    if (!more) next = null;
  }
  $("more").hidden = !next;
  if (!$("tree").childElementCount) $("tree").append(noKeys());
}

// What is listed goes without the folder that it is in.
const listedName = (key) => shown(key.subarray(parentOf(prefix).length));

async function folderLine(folder, signal) {
  const request = { key: base64Of(folder), range_end: base64Of(endOf(folder)), count_only: true, revision: past };
  const answer = await call("kv/range", request, signal);
  const line = element("li");
  line.append(button(listedName(folder), () => visit("keys", folder)), element("span", counted(answer.count, "key")));
  return line;
}

function keyLine(key, kv) {
  const line = element("li");
  line.dataset.key = addressOf(key);
  line.append(button(listedName(key) || "(the prefix itself)", () => visit("key", key)), element("span", `revision ${kv.mod_revision}`));
  return line;
}

function noKeys() {
  const line = element("li", "No keys here.");
  const deleted = prefix;
  if (deleted.length) line.append(button("History of this name", () => visit("key", deleted)));
  return line;
}

async function showKey(key) {
  reading.abort();
  reading = new AbortController();
  const { kvs } = await call("kv/range", { key: base64Of(key), revision: past }, reading.signal);
  const kv = (kvs || [])[0];
  const value = bytesOf(kv && kv.value);
  const may_edit = may_write && Boolean(kv) && !past;
  selected = { key, kv };
  $("name").textContent = shown(key);
  describe("about", kv
    ? [["Created at revision", kv.create_revision], ["Changed at revision", kv.mod_revision], ["Version", kv.version], ["Lease", kv.lease ? hex(kv.lease) : "none"]]
    : [["State", past ? "not there then" : "not there now"]]);
  $("value").textContent = shownValue(value);
  $("value").hidden = !kv;
  $("edit").hidden = $("revisions").hidden = true;
  $("binary").hidden = !may_edit || isText(value);
  $("change").hidden = !may_edit || !isText(value);
  $("delete").hidden = !may_edit;
  $("actions").hidden = $("key").hidden = false;
  for (const line of $("tree").children) {
    if (line.dataset.key === addressOf(key)) line.setAttribute("aria-current", "true");
    else line.removeAttribute("aria-current");
  }
  $("key").scrollIntoView({ block: "nearest" });
  if (!kv) await showHistory();
}

// The changes since the last compaction, the newest first.
async function showHistory() {
  const { signal } = reading;
  const key = base64Of(selected.key);
  const rows = [];
  let max_revision;
  do {
    const page = await call("kvorum/history/changes", { key, max_revision, limit: EVENTS_MAX - rows.length }, signal);
    for (const { revision, unix_seconds, version, value } of page.changes || []) {
      const event = { type: version ? "PUT" : "DELETE", kv: { mod_revision: revision, version, value } };
      rows.push(row(unix_seconds ? timeOf(unix_seconds) : "no time", ...cellsOf(event)));
    }
    max_revision = page.next_revision;
  } while (max_revision && rows.length < EVENTS_MAX);
  fill("revisions", rows.length ? rows : [row("–", "–", "none since the last compaction", "")]);
  $("revisions").hidden = false;
}

// Revision, change and value.
function cellsOf({ type, kv }) {
  const value = element("span", type === "DELETE" ? "" : shownValue(bytesOf(kv.value)), "text");
  return [kv.mod_revision, type === "DELETE" ? "deleted" : Number(kv.version) === 1 ? "created" : "changed", value];
}

// The bytes of a name that begins with the folder as it is shown: it may be no UTF-8.
function named(text) {
  const folder = shown(prefix);
  return text.startsWith(folder) ? Uint8Array.of(...(prefix || []), ...utf8(text.slice(folder.length))) : utf8(text);
}

// Writes a key only if nobody else has changed it since it was shown. False if somebody has.
async function writeIfUnchanged(key, operation) {
  const mod_revision = selected ? selected.kv.mod_revision : "0";
  const compare = [{ key: base64Of(key), target: "MOD", result: "EQUAL", mod_revision }];
  return Boolean((await call("kv/txn", { compare, success: [operation] })).succeeded);
}

async function save() {
  const key = selected ? selected.key : named($("new-name").value);
  const value = base64Of(utf8($("new-value").value));
  const request_put = { key: base64Of(key), value, ignore_lease: Boolean(selected) };
  if (!(await writeIfUnchanged(key, { request_put }))) {
    const reason = selected ? "has been changed or deleted meanwhile" : "exists already";
    throw new Error(`Not saved: ${shown(key)} ${reason}. Open it to see its value.`);
  }
  await showFolder(lists(prefix, key) ? prefix : parentOf(key));
  visit("key", key);
}

async function remove() {
  const { key } = selected;
  if (!confirm(`Delete ${shown(key)}?`)) return;
  if (!(await writeIfUnchanged(key, { request_delete_range: { key: base64Of(key) } }))) {
    throw new Error(`Not deleted: ${shown(key)} has been changed or deleted meanwhile. Open it to see its value.`);
  }
  visit("keys", prefix);
}

function edit(value) {
  $("new-key").hidden = Boolean(selected);
  $("new-value").value = value;
  $("value").hidden = $("actions").hidden = $("revisions").hidden = $("binary").hidden = true;
  $("edit").hidden = $("key").hidden = false;
  $(selected ? "new-value" : "new-name").focus();
}

function addKey() {
  selected = undefined;
  $("name").textContent = "New key";
  $("about").replaceChildren();
  $("new-name").value = shown(prefix);
  edit("");
}

function cancel() {
  if (selected) attempt(() => showKey(selected.key));
  else $("key").hidden = true;
}

function listenToKeys() {
  onSubmit("search", () => attempt(search));
  onSubmit("edit", () => attempt(save));
  $("more").addEventListener("click", () => attempt(showMore));
  $("history").addEventListener("click", () => attempt(showHistory));
  $("change").addEventListener("click", () => edit(new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytesOf(selected.kv.value))));
  $("delete").addEventListener("click", () => attempt(remove));
  $("cancel").addEventListener("click", cancel);
  $("add").addEventListener("click", addKey);
}

// ---- Watch ----

let following;

// The reason why a watch was cancelled, without the prefix that Go's clients need.
const cancelReason = ({ cancel_reason: reason }) => (reason || "The watch has ended.").replace(/^rpc error: code = \w+ desc = /, "");

async function follow() {
  const watched = utf8($("watched").value);
  const own = (following = new AbortController());
  $("start").textContent = "Stop";
  $("watching").textContent = "Waiting for changes.";
  fill("events", []);
  const first = watched.length ? watched : Uint8Array.of(0);
  const create_request = { key: base64Of(first), range_end: base64Of(endOf(watched)) };
  let seen = 0;
  try {
    for await (const answer of stream("watch", { create_request }, own.signal)) {
      if (answer.canceled) throw refusal(cancelReason(answer));
      const body = $("events").tBodies[0];
      for (const event of answer.events || []) {
        const [revision, change, value] = cellsOf(event);
        const key = element("span", shown(bytesOf(event.kv.key)), "text");
        body.prepend(titled("events", row(new Date().toLocaleTimeString(), revision, change, key, value)));
        seen++;
      }
      while (body.rows.length > EVENTS_MAX) body.deleteRow(-1);
      if (seen) $("watching").textContent = `${counted(seen, "change")}, the newest first.`;
    }
  } finally {
    if (!seen) $("watching").textContent = "";
    if (following === own) unfollow();
  }
}

function unfollow() {
  if (following) following.abort();
  following = undefined;
  $("start").textContent = "Watch";
}

// ---- Leases ----

async function showLeases() {
  const { leases = [] } = await call("lease/leases");
  const some = leases.slice(0, LEASES_MAX);
  const answers = await Promise.all(some.map(({ ID }) => call("lease/timetolive", { ID, keys: true })));
  const rows = answers.filter(({ TTL }) => Number(TTL) >= 0).map((lease) => {
    const keys = lease.keys || [];
    const names = keys.slice(0, KEYS_A_LEASE).map((key) => shown(bytesOf(key)));
    if (keys.length > names.length) names.push(`… ${counted(keys.length, "key")} in all`);
    return row(hex(lease.ID), `${count(lease.TTL)} s`, `${count(lease.grantedTTL)} s`, element("span", names.join("\n"), "text"));
  });
  fill("lease-list", rows);
  const only = leases.length > some.length ? `; the first ${LEASES_MAX} are shown` : "";
  $("lease-count").textContent = `${counted(leases.length, "lease")}${only}.`;
}

// ---- Pages ----

const helpers = { $, base64Of, button, bytesOf, call, count, counted, crumbs, element, fill, row, shown, size, timeOf, utf8, visit };
const PAGES = { cluster: showCluster, usage: () => showUsage(helpers, place().bytes), keys: showKeys, watch: () => {}, leases: showLeases };
const REPEATED = ["cluster", "leases"];

// The address names what is shown, so that one can go back to it: #leases, #usage=FOLDER, #keys=FOLDER, #key=KEY.
// Keys as of a time have ?at=UNIX_SECONDS behind that.
function place() {
  const [, kind, rest, at] = location.hash.match(/^#([a-z]*)=?(.*?)(?:\?at=(\d+))?$/) || [];
  const name = kind === "key" ? "keys" : kind;
  return { name: Object.hasOwn(PAGES, name) ? name : "cluster", is_key: kind === "key", bytes: bytesAt(rest || ""), at: at ? Number(at) : null };
}

const hashOf = (kind, bytes, at) => `#${kind}=${addressOf(bytes)}${at === null ? "" : `?at=${at}`}`;

function visit(kind, bytes, at = place().at) {
  const hash = hashOf(kind, bytes, at);
  if (hash === location.hash) attempt(open);
  else location.hash = hash;
}

async function open() {
  if (!$("login").hidden) return;
  const { name } = place();
  for (const link of document.querySelectorAll("nav a")) {
    if (link.hash.startsWith("#" + name)) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
  for (const section of document.querySelectorAll("main > section")) section.hidden = section.id !== name;
  await PAGES[name]();
}

addEventListener("hashchange", () => attempt(open));

async function repeat() {
  const { name } = place();
  const is_due = REPEATED.includes(name) && !document.hidden && $("login").hidden;
  if (is_due) await attempt(PAGES[name], true);
  setTimeout(repeat, INTERVAL_MILLIS);
}

// ---- Sessions ----

// The views as they are before anything is shown. Each session gets a copy, so no view can keep anything of the last one.
const EMPTY_VIEWS = document.querySelector("main").cloneNode(true);

// The user who was logged in last. The address may name a key of theirs.
let last_user;

function resetViews() {
  document.querySelector("main").replaceWith(EMPTY_VIEWS.cloneNode(true));
  before = prefix = next = selected = past = following = undefined;
  resetHealth();
  $("error").replaceChildren();
  $("error").hidden = true;
  $("keys-link").hash = "keys";
  $("add").hidden = !may_write;
  listenToKeys();
  onSubmit("follow", () => (following ? unfollow() : attempt(follow)));
}

const resetAddress = () => history.replaceState(null, "", location.pathname);

// A user whose token has expired returns to the same address after the login. Another user does not.
sessions.addEventListener("change", () => {
  const user = currentUser();
  resetViews();
  if (user && last_user && user !== last_user) resetAddress();
  last_user = user ?? last_user;
  $("account-name").textContent = user ?? "";
  $("account").hidden = !user;
  $("login").reset();
  $("login").hidden = Boolean(user);
  if (user) attempt(open);
  else $("user").focus();
});

onSubmit("login", () => attempt(() => logIn($("user").value, $("password").value)));

$("logout").addEventListener("click", () => {
  logOut();
  last_user = undefined;
  resetAddress();
});

resetViews();
attempt(async () => {
  may_write = (await (await fetch("/console/state")).json()).may_write;
  $("add").hidden = !may_write;
  await open();
}).then(() => setTimeout(repeat, INTERVAL_MILLIS));
