// Keys as a tree, split at slashes. Only open folders are read, so the number of keys below a closed one does not matter.

import { keyAddress, queryCheckbox, queryField } from "./addresses.js";
import { call, poll } from "./api.js";
import { reportStopped } from "./contact.js";
import { el, update } from "./dom.js";
import { exactBytes } from "./exact.js";
import { shorten } from "./panel.js";
import { exactValue, keyBytes, readAll, toBytes } from "./store.js";
import { prose } from "./table.js";

/** How many entries of a folder are shown at first, and with each click. */
const PAGE = 100;
/** In a folder with at most this many entries, a subfolder with at most this many keys starts open. */
const FEW = 12;
/** What workers keep for themselves (docs/dataflow/messages.md). State and dead letters are the user's. */
const INTERNAL = /^networks\/[^/]+\/(options$|(commits|timers|expiry|suspend|suspended|deploy|status|sent|marks|batches|source|spilled|failed-parts|problems|position|overflow)\/)/;

export async function keys(place, signal, access) {
  const prefix = queryField("prefix", "Key prefix", () => restart());
  const internal = queryCheckbox("internal", () => restart());
  const body = el("tbody");
  const note = el("p", { class: "soft", role: "status" });
  const head = ["Key", "Value", "Revision", "Version"].map((name, at) => el("th", { scope: "col", class: at > 1 && "number" }, name));
  place.append(el("h1", {}, "Keys"), el("div", { class: "tools" }, prefix, el("label", {}, internal, " Show internal keys")),
    el("div", { class: "scroll" }, el("table", { class: "tree" }, el("thead", {}, el("tr", {}, head)), body)), note);

  /** The user's choices, by folder: whether it is open, and how many entries it shows. */
  const [opened, limits] = [new Map(), new Map()];
  let running = new AbortController();
  const choose = (choices, folder, value) => {
    choices.set(folder, value);
    restart();
  };
  const restart = () => {
    running.abort();
    running = new AbortController();
    const now = AbortSignal.any([signal, running.signal]);
    // A prefix that names internal keys shows them.
    const hidesInternal = !internal.checked && !INTERNAL.test(prefix.value);
    const tree = { opened, limits, choose, hidesInternal, signal: now };
    poll(async () => {
      const rows = [];
      for (const scope of access.keyScopes(prefix.value)) rows.push(...await scopeRows(tree, scope));
      now.throwIfAborted();
      const focused = document.activeElement.getAttribute("data-folder");
      update(body, rows);
      if (focused) [...body.querySelectorAll("button")].find((it) => it.dataset.folder === focused)?.focus({ preventScroll: true });
      note.textContent = rows.length ? "" : "No keys.";
    }, now).catch((error) => reportStopped(error, now));
  };
  restart();
}

async function scopeRows(tree, scope) {
  if (scope.isPrefix) return folderRows(tree, toBytes(scope.name), 0);
  return (await readAll("entry", scope, tree.signal)).map((record) => keyRow(record, keyBytes(record), 0));
}

/** The rows below a prefix. At the top level they have full names. */
async function folderRows(tree, prefix, depth) {
  const limit = tree.limits.get(prefix) ?? PAGE;
  const entries = await list(tree, prefix, limit + 1);
  const rows = [];
  for (const { path, record, keys: size } of entries.slice(0, limit)) {
    const name = depth ? path.slice(prefix.length) : path;
    if (record) {
      rows.push(keyRow(record, name, depth));
      continue;
    }
    // Decided once, so that a folder does not close under the reader when it grows.
    if (!tree.opened.has(path)) tree.opened.set(path, entries.length === 1 || (entries.length <= FEW && size <= FEW));
    const isOpen = tree.opened.get(path);
    const onclick = () => tree.choose(tree.opened, path, !isOpen);
    rows.push(row(depth, el("button", { "aria-expanded": String(isOpen), "data-folder": path, onclick }, shorten(exactBytes(name)))));
    if (isOpen) rows.push(...await folderRows(tree, path, depth + 1));
  }
  if (entries.length > limit) rows.push(row(depth, el("button", { onclick: () => tree.choose(tree.limits, prefix, limit + PAGE) }, "Show more")));
  return rows;
}

/**
 * The first keys and folders directly below a prefix. A folder has no `record`, but the number of its `keys`.
 * @param {{ hidesInternal: boolean, signal: AbortSignal }} tree
 * @param {string} prefix
 * @param {number} limit
 * @returns {Promise<{ path: string, record: any, keys: number }[]>}
 */
async function list({ hidesInternal, signal }, prefix, limit) {
  const entries = [];
  let token = "";
  do {
    const page = await call("store/list-folder", { prefix_base64: btoa(prefix), page_size: limit, page_token: token }, signal);
    for (const item of page.items) {
      const path = keyBytes(item);
      if (!(hidesInternal && INTERNAL.test(path))) entries.push({ path, record: item.record, keys: item.keys });
    }
    token = page.next_page_token;
  } while (token && entries.length < limit);
  return entries;
}

/**
 * @param {any} record
 * @param {string} name The bytes of its key after those of its folder.
 * @param {number} depth
 */
function keyRow(record, name, depth) {
  const href = keyAddress(keyBytes(record));
  const value = exactValue(record);
  const link = el("a", { href }, name ? shorten(exactBytes(name)) : el("em", {}, "(this key)"));
  const shown = shorten(value) === value ? value : el("a", { href, title: "Show all" }, shorten(value));
  return row(depth, link, shown, record.modified, record.version);
}

function row(depth, name, value = "", revision = "", version = "") {
  const first = el("td", {}, name);
  first.style.paddingLeft = `${depth * 20}px`;
  return el("tr", {}, first, el("td", {}, prose(value)), el("td", { class: "number" }, revision), el("td", { class: "number" }, version));
}
