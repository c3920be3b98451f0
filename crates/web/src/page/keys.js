// Keys as a tree, split at slashes. Only open folders are read, so the number of keys below a closed one does not matter.

import { poll } from "./api.js";
import { el, update } from "./dom.js";
import { expandable, shorten } from "./panel.js";
import { after, keyBytes, readAll, readPage, toBytes, toText, valueText } from "./store.js";
import { prose } from "./table.js";

/** How many entries of a folder are shown at first, and with each click. */
const PAGE = 100;
/** How many keys one call reads. */
const READ = 50;
/** In a folder with at most this many entries, a subfolder with at most this many keys starts open. */
const FEW = 12;
/** What workers keep for themselves (docs/dataflow/messages.md). State and dead letters are the user's. */
const INTERNAL = /^networks\/[^/]+\/(options$|(commits|timers|expiry|suspend|suspended|deploy|status|sent|marks|batches|source|spilled|failed-parts|problems|position|overflow)\/)/;

export async function keys(place, signal, access) {
  const prefix = el("input", { type: "search", "aria-label": "Key prefix", placeholder: "Key prefix", oninput: () => restart() });
  const internal = el("input", { type: "checkbox", onchange: () => restart() });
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
      const focused = document.activeElement.dataset.folder;
      update(body, rows);
      if (focused) [...body.querySelectorAll("button")].find((it) => it.dataset.folder === focused)?.focus({ preventScroll: true });
      note.textContent = rows.length ? "" : "No keys.";
    }, now).catch((error) => {
      if (!now.aborted) note.replaceChildren(el("span", { class: "bad" }, error.message));
    });
  };
  restart();
}

async function scopeRows(tree, scope) {
  if (scope.isPrefix) return folderRows(tree, toBytes(scope.name), 0);
  return (await readAll("entry", scope, tree.signal)).map((record) => keyRow(record, scope.name, 0));
}

/** The rows below a prefix. At the top level they have full names. */
async function folderRows(tree, prefix, depth) {
  const limit = tree.limits.get(prefix) ?? PAGE;
  const entries = await list(tree, prefix, limit + 1);
  const rows = [];
  for (const { path, record, keys: size } of entries.slice(0, limit)) {
    const name = toText(depth ? path.slice(prefix.length) : path);
    if (record) {
      rows.push(keyRow(record, name, depth));
      continue;
    }
    // Decided once, so that a folder does not close under the reader when it grows.
    if (!tree.opened.has(path)) tree.opened.set(path, entries.length === 1 || (entries.length <= FEW && size <= FEW));
    const isOpen = tree.opened.get(path);
    const onclick = () => tree.choose(tree.opened, path, !isOpen);
    rows.push(row(depth, el("button", { "aria-expanded": String(isOpen), "data-folder": path, onclick }, shorten(name))));
    if (isOpen) rows.push(...await folderRows(tree, path, depth + 1));
  }
  if (entries.length > limit) rows.push(row(depth, el("button", { onclick: () => tree.choose(tree.limits, prefix, limit + PAGE) }, "Show more")));
  return rows;
}

/** The first keys and folders directly below a prefix. A folder has the number of its `keys`, or Infinity if unknown. */
async function list({ hidesInternal, signal }, prefix, limit) {
  const entries = new Map();
  const end = after(prefix);
  for (let start = prefix; entries.size < limit; ) {
    const { records, more } = await readPage("entry", [start, end], { limit: READ }, signal);
    let last = null;
    for (const record of records) {
      const key = keyBytes(record);
      const slash = key.indexOf("/", prefix.length);
      const path = slash < 0 ? key : key.slice(0, slash + 1);
      last = entries.get(path) ?? { path, record: slash < 0 ? record : null, keys: 0 };
      last.keys += 1;
      if (!(hidesInternal && INTERNAL.test(path))) entries.set(path, last);
    }
    if (!more) break;
    // Skips the rest of a folder.
    last.keys = Infinity;
    start = last.record ? `${last.path}\0` : after(last.path);
  }
  return [...entries.values()];
}

const keyRow = (record, name, depth) => row(depth, el("span", { title: toText(keyBytes(record)) }, expandable("Key", name || "(this key)")),
  expandable(toText(keyBytes(record)), valueText(record)), record.modified, record.version);

function row(depth, name, value = "", revision = "", version = "") {
  const first = el("td", {}, name);
  first.style.paddingLeft = `${depth * 20}px`;
  return el("tr", {}, first, el("td", {}, prose(value)), el("td", { class: "number" }, revision), el("td", { class: "number" }, version));
}
