// The side panel: a process's figures, the reasons for a placement, the effect of losing a worker, and long lists and values.

import { partitionLink } from "./addresses.js";
import { call } from "./api.js";
import { clock, compact, count, el, facts, number, percent, share } from "./dom.js";
import { Explanation } from "./explanation.js";
import { Table, fixedTable } from "./table.js";

/** Longer values are truncated, and shown in full on a click. */
const SHORT = 200;

const panel = document.getElementById("panel");
let asked = new AbortController();
let opener = null;

/** Closes the panel and restores the focus. */
export function closePanel() {
  asked.abort();
  panel.hidden = true;
  panel.replaceChildren();
  opener?.focus?.();
  opener = null;
}

addEventListener("keydown", (event) => {
  if (event.key === "Escape" && !panel.hidden) closePanel();
});

/** Opens the panel with the elements that `fill` returns. They are not updated, so it says when they were read. */
async function open(title, fill) {
  asked.abort();
  asked = new AbortController();
  const { signal } = asked;
  if (panel.hidden) opener = document.activeElement;
  const place = el("div", {}, el("p", { class: "soft" }, "Loading…"));
  const close = el("button", { onclick: closePanel }, "Close");
  panel.replaceChildren(close, el("h1", {}, shorten(title)), place);
  panel.hidden = false;
  close.focus();
  try {
    const found = await fill(signal);
    const age = el("p", { class: "soft" }, `As of ${clock(Date.now())}. This panel is not updated.`);
    if (!signal.aborted) place.replaceChildren(age, ...found.filter((it) => it));
  } catch (error) {
    if (!signal.aborted) place.replaceChildren(el("p", { class: "bad", role: "alert" }, error.message));
  }
}

/**
 * The figures of a process, and the placement of its partition.
 * @param {any} process A process of the result of `diagnose`.
 * @param {import("./access.js").Access} access
 */
export function explainProcess(process, access) {
  return open(`Process ${process.id}`, async (signal) => {
    const explanation = new Explanation(process.partition.id, access);
    await explanation.refresh(signal);
    return [...processFacts(process), explanation.element];
  });
}

function processFacts({ partition, finding, isMeasured, rate, backlog, busy, instances, failures, blockedBy }) {
  const measured = isMeasured && { Rate: `${compact(rate)} msg/s`, Backlog: count(backlog, "message"), Busy: share(busy), Instances: number(instances) };
  return [
    finding && el("p", { class: finding.level }, `${finding.label}: ${finding.cause}`),
    facts({ Partition: partitionLink(partition.id), ...measured, Failed: count(failures, "message"), "Backpressure from": blockedBy.join(", ") }),
  ];
}

/** What would happen if a worker were lost. */
export function explainWorker(name) {
  return open(`Worker ${name}`, async (signal) => {
    const { plan } = await call("worker/what-if-lost", { name }, signal);
    const moves = plan.waves.flatMap((wave) => wave.moves);
    const after = plan.after?.workers ?? [];
    const partition = { name: "Partition", value: (row) => row.partition };
    return [
      el("h2", {}, "What if it is lost?"),
      el("p", {}, moves.length || plan.rejected.length
        ? `${count(moves.length, "partition")} would move to other workers, and ${plan.rejected.length} would be unassigned.`
        : "Nothing would move: it owns no partition."),
      moves.length > 0 && fixedTable([partition, { name: "Moves to", value: (move) => move.to }], moves),
      plan.rejected.length > 0 && el("div", {}, el("h2", {}, "Unassigned"),
        fixedTable([partition, { name: "Reason", value: (row) => row.blocked?.text, isProse: true }], plan.rejected)),
      after.length > 0 && el("div", {}, el("h2", {}, "Resulting loads"), fixedTable([
        { name: "Worker", value: (row) => row.worker },
        { name: "Partitions", value: (row) => row.partitions, isNumber: true },
        { name: "Load", value: (row) => row.load_ppm, cell: (row) => percent(row.load_ppm), isNumber: true },
      ], after)),
    ];
  });
}

/**
 * Shows rows that are too many for the page.
 * @param {string} title
 * @param {import("./table.js").Column[]} columns
 * @param {object[]} rows
 */
export function showTable(title, columns, rows) {
  const table = new Table(columns, { query: null, pageSize: 20 });
  table.update(rows);
  return open(title, async () => [table.element]);
}

/** A short text as it is, and a long one as a button that shows all of it. */
export function expandable(title, text) {
  if (text.length <= SHORT) return text;
  // The handler reads the element, so that `update` replaces the button when only the hidden part has changed.
  const onclick = ({ currentTarget }) => open(title, async () => [el("pre", {}, currentTarget.value)]);
  return el("button", { title: "Show all", value: text, onclick }, shorten(text));
}

export const shorten = (text) => (text.length <= SHORT ? text : `${text.slice(0, SHORT)}…`);
