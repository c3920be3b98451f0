// One key: its present value, and the history that the coordinator retains.

import { readQuery } from "./addresses.js";
import { call, poll } from "./api.js";
import { clock, count, el, facts, number, origin, update } from "./dom.js";
import { exactBytes } from "./exact.js";
import { changeName } from "./history.js";
import { expandable, shorten } from "./panel.js";
import { exactValue, toBytes } from "./store.js";
import { optionalTable } from "./table.js";

/** @typedef {{ changes: any[], more: boolean, oldest: number }} KeyHistory A response of `store/history`. */

/** How many changes are loaded at first, and with each click. */
const PAGE = 50;

/** @type {import("./main.js").View} */
export async function key(place, signal) {
  const { name = "", base64 } = readQuery();
  const bytes = base64 ? atob(base64) : toBytes(name);
  const present = el("div", { id: "value" });
  const table = historyTable();
  const extent = el("span", { class: "soft" });
  let wanted = PAGE;
  const more = el("button", { hidden: true, onclick: () => { wanted += PAGE; } }, "Load older changes");
  place.append(el("div", { class: "title" }, el("h1", {}, shorten(exactBytes(bytes)))), present, table.element, el("div", { class: "tools pager" }, extent, more));

  /** @type {(options: object) => Promise<any>} */
  const read = (options) => call("store/range", { selector: { kind: "entry", key_base64: btoa(bytes) }, ...options }, signal);
  let shown = "";
  await poll(async () => {
    // Values may be large, so they are read only after a change. A key without a record may have come and gone meanwhile.
    const { records: [stamp], revision } = await read({ keys_only: true });
    const version = `${stamp ? stamp.modified : `none at ${revision}`} ${wanted}`;
    if (version === shown) return;

    const [{ records: [record] }, past] = await Promise.all([read({}), readHistory(bytes, wanted, signal)]);
    update(present, record ? describe(record, bytes) : [el("p", { class: "warn" }, "This key does not exist.")]);
    table.update(past.changes);
    more.hidden = !past.more;
    extent.textContent = describeExtent(past);
    shown = version;
  }, signal);
}

/**
 * @param {any} record
 * @param {string} key
 */
function describe(record, key) {
  const size = record.value_base64 === undefined ? new Blob([record.value]).size : atob(record.value_base64).length;
  const name = exactBytes(key);
  const value = exactValue(record);
  // In a quoted value, a line break follows each `\n`. Matching every escape skips the `n` after an escaped backslash.
  const lines = value.startsWith('"') ? value.replace(/\\./g, (escaped) => (escaped === "\\n" ? "\\n\n" : escaped)) : value;
  return [
    el("pre", {}, lines),
    facts({
      "Full name": name !== shorten(name) && name,
      Size: count(size, "byte"),
      "Created at revision": record.created,
      "Changed at revision": record.modified,
      Version: record.version,
      "Ends with session": record.session,
    }),
  ];
}

const historyTable = () => optionalTable("History", [
  { name: "Revision", value: (change) => change.revision, isNumber: true },
  { name: "Time", value: (change) => change.time_ms, cell: (change) => clock(change.time_ms) },
  { name: "Change", value: changeName },
  { name: "Value", value: exactValue, cell: (change) => expandable(`Value at revision ${change.revision}`, exactValue(change)), isProse: true },
  { name: "By", value: origin, isProse: true },
], { hasTools: false, pageSize: PAGE });

/**
 * The newest changes of a key. A response may have fewer than were asked for, if their values are large.
 * @param {string} key
 * @param {number} wanted
 * @param {AbortSignal} signal
 * @returns {Promise<KeyHistory>}
 */
async function readHistory(key, wanted, signal) {
  /** @type {any[]} */
  const changes = [];
  for (;;) {
    const request = { key_base64: btoa(key), limit: PAGE, before_revision: changes.at(-1)?.revision ?? 0 };
    const page = await call("store/history", request, signal);
    changes.push(...page.changes);
    if (!page.more || changes.length >= wanted) return { ...page, changes };
  }
}

/** @param {KeyHistory} history */
function describeExtent({ changes, more, oldest }) {
  if (more) return `These are the newest ${count(changes.length, "change")}.`;
  if (oldest > 1) return `The cluster no longer retains changes before revision ${number(oldest)}.`;
  return changes.length === 0 ? "It has never been written." : "";
}
