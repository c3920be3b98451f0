// The latest changes in the cluster, or all retained changes of the keys with a prefix.

import { keyAddress, queryCheckbox, queryField } from "./addresses.js";
import { callCoordinator, retry } from "./api.js";
import { reportStopped } from "./contact.js";
import { clock, el, number, origin, soon } from "./dom.js";
import { expandable, shorten } from "./panel.js";
import { WHOLE_HISTORY, withinHistory } from "./replay.js";
import { exactKey, exactValue, keyBytes } from "./store.js";
import { watch } from "./streams.js";
import { Table } from "./table.js";

/**
 * @typedef {object} Row
 * @property {number} revision
 * @property {number} timeMs
 * @property {string} what
 * @property {string} kind
 * @property {string} key
 * @property {string | null} address That of the key's page, if it has one.
 * @property {string} value
 * @property {string} by
 *
 * @typedef {{ prefix: string, showsInternal: boolean }} Selection
 */

/** How many revisions back the history starts without a prefix, and how many changes it shows. */
const REVISIONS = 1_000;
const CHANGES = 2_000;
/** The prefix of the keys that networks write all the time, which would displace every other change. */
const INTERNAL = "networks/";

/** @type {import("./table.js").Column[]} */
const COLUMNS = [
  { name: "Revision", value: (row) => row.revision, isNumber: true },
  { name: "Time", value: (row) => clock(row.timeMs) },
  { name: "Change", value: (row) => row.what },
  { name: "Kind", value: (row) => row.kind },
  { name: "Key", value: (row) => row.key, cell: (row) => (row.address ? el("a", { href: row.address }, shorten(row.key)) : expandable("Key", row.key)) },
  { name: "Value", value: (row) => row.value, cell: (row) => expandable(`${row.key} at revision ${row.revision}`, row.value), isProse: true },
  { name: "By", value: (row) => row.by, isProse: true },
];

/** @type {(change: { op?: string, deleted?: boolean, created: boolean }) => string} */
export function changeName({ op, deleted, created }) {
  if (deleted || op === "delete") return "deleted";
  return created ? "created" : "changed";
}

/** @type {import("./main.js").View} */
export async function history(place, signal, access) {
  const table = new Table(COLUMNS, { empty: "No changes." });
  const prefix = queryField("prefix", "Key prefix", () => restart());
  const internal = queryCheckbox("internal", () => restart());
  const follows = el("input", { type: "checkbox", checked: true, onchange: () => show() });
  table.search.after(prefix, el("label", {}, internal, ` Show keys below ${INTERNAL}`), el("label", {}, follows, " Follow"));
  const extent = el("p", { class: "soft", id: "extent" });
  place.append(el("h1", {}, "History"), extent, table.element);

  /** @type {Row[]} */
  let rows = [];
  let running = new AbortController();
  const show = soon(() => follows.checked && table.update(rows));
  const add = (/** @type {Row[]} */ added) => {
    rows = [...added, ...rows].sort((one, other) => other.revision - one.revision).slice(0, CHANGES);
    show();
  };
  const restart = () => {
    running.abort();
    running = new AbortController();
    const now = AbortSignal.any([signal, running.signal]);
    rows = [];
    table.update(rows);
    extent.textContent = describeExtent(prefix.value, access);
    const selection = { prefix: prefix.value, showsInternal: internal.checked || prefix.value.startsWith(INTERNAL) };
    followChanges(selection, access, add, now).catch((error) => reportStopped(error, now));
  };
  restart();
}

/**
 * @param {string} prefix
 * @param {import("./access.js").Access} access
 */
function describeExtent(prefix, access) {
  const newest = `the newest ${number(CHANGES)} changes`;
  if (filtersOf(prefix, access).length === 0) return "Your account may read no range of such keys. For a single key, open it under Keys.";
  if (prefix) return `These are ${newest} that the cluster retains of the keys with this prefix. They need a quorum.`;
  return `This page begins ${number(REVISIONS)} revisions back, keeps ${newest}, and needs a quorum. For older changes, enter a key prefix or click a key.`;
}

/**
 * The cluster narrows a watch of everything to an account's networks and pools, but refuses a range of keys that is too wide.
 * @param {string} prefix
 * @param {import("./access.js").Access} access
 * @returns {object[]}
 */
function filtersOf(prefix, access) {
  if (!prefix && (access.readsAny("networks") || access.readsAny("pools"))) return [{}];
  /** @type {{ name: string, isPrefix: boolean }[]} */
  const scopes = access.keyScopes(prefix);
  return scopes.filter((scope) => scope.isPrefix).map((scope) => ({ kinds: ["entry"], key_prefix: scope.name }));
}

/**
 * @param {Selection} selection
 * @param {import("./access.js").Access} access
 * @param {(rows: Row[]) => void} onRows
 * @param {AbortSignal} signal
 */
async function followChanges({ prefix, showsInternal }, access, onRows, signal) {
  const { revision } = await retry(() => callCoordinator("cluster/status", {}, signal), signal);
  const start = prefix ? WHOLE_HISTORY : Math.max(WHOLE_HISTORY, revision - REVISIONS);
  const isShown = (/** @type {any} */ change) => showsInternal || change.kind !== "entry" || !change.key?.startsWith(INTERNAL);
  const onStep = (/** @type {import("./replay.js").Step} */ step) => {
    const changes = step.changes.filter(isShown).slice(0, CHANGES);
    if (changes.length > 0 && !signal.aborted) onRows(changes.map((change) => toRow(change, step)));
  };
  const follow = (/** @type {object} */ filter) => withinHistory(start, (from) => watch({ from_revision: from, filter }, onStep, signal));
  await Promise.all(filtersOf(prefix, access).map(follow));
}

/**
 * @param {any} change
 * @param {import("./replay.js").Step} step
 * @returns {Row}
 */
function toRow(change, step) {
  const isEntry = change.kind === "entry";
  const value = isEntry ? exactValue(change) : JSON.stringify(change.value);
  return {
    revision: step.revision,
    timeMs: step.time_ms,
    what: changeName(change),
    kind: change.kind,
    key: exactKey(change),
    address: isEntry ? keyAddress(keyBytes(change)) : null,
    value: change.op === "delete" ? "" : value,
    by: origin(step),
  };
}
