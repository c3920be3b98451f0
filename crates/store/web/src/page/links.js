// The links between workers: a matrix of the workers with most trouble, and a table of all links.

import { count, el, number, update } from "./dom.js";
import { Records } from "./records.js";
import { Table } from "./table.js";

/** The most workers in the matrix. */
const WORKERS_MAX = 32;
/** The shortest time between two redraws, which also advance the ages. */
const REDRAW_MS = 1_000;
/** A link that has broken this often is flapping, until it has been up or down for that long. */
const FLAPPING = { breaks: 3, up: 30_000, broken: 60_000 };
/** Each look with its mark and its level, the worst first. */
const LOOKS = { broken: ["✕", "bad"], flapping: ["~", "warn"], unknown: ["?", "soft"], up: ["✓", "good"] };
const ORDER = Object.keys(LOOKS);

export async function links(place, signal) {
  const totals = el("p", { id: "link-totals" });
  const matrix = el("div", { class: "scroll" });
  const side = (name, end) => ({ name, value: (row) => row[end].state, cell: (row) => state(row[end].state) });
  const table = new Table([
    { name: "From", value: (row) => row.from.worker }, { name: "To", value: (row) => row.to.worker },
    { name: "Address", value: (row) => row.to.address },
    { name: "State", value: condition, cell: (row) => el("span", { class: LOOKS[row.look][1] }, condition(row)) },
    { name: "Age", value: (row) => row.ageMs, cell: (row) => age(row.ageMs), isNumber: true },
    side("Sender sees", "from"), side("Receiver sees", "to"),
    { name: "Connections", value: (row) => row.carries_sets && !row.connections ? "of sets" : row.connections, isNumber: true },
    { name: "Error", value: (row) => row.error, isProse: true },
  ], { key: (row) => row.id, version: (row) => row.look, empty: "No links: no connection runs between two workers." });
  const filter = (text) => {
    table.search.value = text;
    table.search.dispatchEvent(new Event("input"));
  };
  place.append(el("h1", {}, "Links"), totals, matrix, table.element);

  const render = () => {
    const { rows, troubles } = ranked(records.values("link"), Date.now());
    const total = (look) => [" · ", el("span", { class: LOOKS[look][1] }, `${LOOKS[look][0]} ${number(rows.filter((it) => it.look === look).length)} ${look}`)];
    update(totals, [el("span", {}, `${count(rows.length, "link")} between ${count(troubles.size, "worker")}`, ORDER.flatMap(total))]);
    const word = table.search.value.trim();
    const own = troubles.has(word) ? rows.filter((it) => [it.from.worker, it.to.worker].includes(word)) : rows;
    update(matrix, rows.length ? [grid(own, rows, troubles.size, filter)] : []);
    table.update(rows);
  };
  let isShown = false;
  const records = new Records(() => {
    if (!isShown) render();
    isShown = true;
  });
  const timer = setInterval(() => records.isComplete && !document.hidden && render(), REDRAW_MS);
  signal.addEventListener("abort", () => clearInterval(timer));
  await records.follow({ kinds: ["link"] }, signal);
}

/** @type {(row: { look: string, isFlapping: boolean }) => string} */
const condition = ({ look, isFlapping }) => (isFlapping && look === "broken" ? "broken, flapping" : look);

const state = (look) => el("span", { class: LOOKS[look]?.[1] }, look);

function age(ms) {
  const [unit, unitMs] = Object.entries({ d: 86_400_000, h: 3_600_000, min: 60_000 }).find(([, it]) => ms >= 2 * it) ?? ["s", 1_000];
  return `${Math.floor(ms / unitMs)} ${unit}`;
}

/** The links between two workers, the worst first, and the number of each worker's links that are not up. */
function ranked(all, nowMs) {
  const rows = all.filter((it) => it.from.worker !== it.to.worker).map((link) => {
    const ageMs = Math.max(0, nowMs - link.since_ms);
    const isFlapping = link.breaks >= FLAPPING.breaks && ageMs < (FLAPPING[link.state] ?? FLAPPING.up);
    // A link that is down counts as broken, however often it has come back.
    return { ...link, ageMs, isFlapping, look: isFlapping && link.state !== "broken" ? "flapping" : link.state };
  });
  const troubles = new Map();
  for (const { from, to, look } of rows) {
    for (const { worker } of [from, to]) troubles.set(worker, (troubles.get(worker) ?? 0) + (look === "up" ? 0 : 1));
  }
  const weight = (row) => Math.max(troubles.get(row.from.worker), troubles.get(row.to.worker));
  rows.sort((one, other) => ORDER.indexOf(one.look) - ORDER.indexOf(other.look) || weight(other) - weight(one));
  return { rows, troubles };
}

/** The matrix of the workers of the first `chosen` links. A row is a sender, and a column a receiver. */
function grid(chosen, all, workers, filter) {
  const names = [...new Set(chosen.flatMap((it) => [it.to.worker, it.from.worker]))].slice(0, WORKERS_MAX);
  names.sort((one, other) => one.localeCompare(other, "en", { numeric: true }));
  const byId = new Map(all.map((it) => [it.id, it]));
  const heading = (name, scope) => el("th", { scope }, el("button", { title: `Show the links of ${name}`, onclick: () => filter(name) }, name));
  const cell = (from, to) => {
    const link = byId.get(`${from}->${to}`);
    if (!link) return el("td", { class: from === to && "self" });
    const title = `${from} → ${to}: ${condition(link)} since ${new Date(link.since_ms).toLocaleString()}${link.error ? `\n${link.error}` : ""}`;
    return el("td", { class: LOOKS[link.look][1], title, "data-link": link.id }, LOOKS[link.look][0]);
  };
  const more = workers > names.length ? `${number(names.length)} of ${count(workers, "worker")}, those with most trouble. Filter by a worker's name to see its peers.` : "";
  return el("table", { class: "matrix", id: "matrix" },
    el("caption", { class: "soft" }, `Rows send, columns receive. ${more}`),
    el("thead", {}, el("tr", {}, el("td", { class: "self" }), names.map((it) => heading(it, "col")))),
    el("tbody", {}, names.map((from) => el("tr", {}, heading(from, "row"), names.map((to) => cell(from, to))))));
}
