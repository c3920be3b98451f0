// The side panel: a process's figures, the reasons for a placement, the effect of losing a worker, and long values.

import { call } from "./api.js";
import { bytes, compact, count, el, facts, number, pairs, percent, share } from "./dom.js";
import { fixedTable, optionalTable } from "./table.js";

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

/** Opens the panel with the elements that `fill` returns. */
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
    if (!signal.aborted) place.replaceChildren(...found.filter((it) => it));
  } catch (error) {
    if (!signal.aborted) place.replaceChildren(el("p", { class: "bad", role: "alert" }, error.message));
  }
}

/** Why a partition is on its worker and not on another. `process` is the one that was clicked, if any. */
export function explainPartition(partition, access, process, observed, route) {
  return open(process ? `Process ${process.id}` : `Partition ${partition.id}`, async (signal) => [
    ...(process ? processFacts(process) : []),
    ...(access.readsAny("workers")
      ? placement(await call("partition/explain", { partition: partition.id }, signal))
      : [el("p", { class: "soft" }, 'The reasons for this placement need the permission "read workers".')]),
    await readHolds(partition.id, signal),
    el("h2", {}, `Partition ${partition.id}`),
    facts({
      State: partition.state, Status: route?.state, "Last error": route?.error,
      Worker: partition.owner, Address: route?.owner?.address, Epoch: partition.epoch, Token: partition.token,
      Resources: pairs(partition.demand),
      "Observed load": observed !== undefined && percent(observed),
      "Required labels": pairs(partition.requires), "Anti-affinity": partition.apart.join(" "),
      Processes: partition.processes.join(", "),
    }),
  ]);
}

async function readHolds(partition, signal) {
  const table = holdTable();
  table.update((await call("ownership/holds", { partition }, signal)).holds);
  return table.element;
}

/** What the ownership policies do to partitions, and until when. */
export const holdTable = () => optionalTable("Holds", [
  { name: "Partition", value: (hold) => hold.partition },
  { name: "Policy", value: (hold) => hold.policy },
  { name: "Time left", value: (hold) => (hold.until_ms ? `at most ${number(Math.ceil(hold.left_ms / 1_000))} s` : ""), isOptional: true },
  { name: "Effect", value: (hold) => hold.text, isProse: true },
], { hasTools: false, pageSize: 20 });

function processFacts({ finding, isMeasured, rate, backlog, busy, instances, failures, blockedBy }) {
  const measured = isMeasured && { Rate: `${compact(rate)} msg/s`, Backlog: count(backlog, "message"), Busy: share(busy), Instances: number(instances) };
  return [
    finding && el("p", { class: finding.level }, `${finding.label}: ${finding.cause}`),
    facts({ ...measured, Failed: count(failures, "message"), "Backpressure from": blockedBy.join(", ") }),
  ];
}

function placement({ worker, leaving, traffic, load_ppm: load, fair_ppm: fair, others }) {
  const here = worker
    ? ["It runs on ", el("strong", {}, worker), `, with ${byteRate(traffic)} of cross-worker traffic. `
      + `The worker's load is ${percent(load)}; its fair share is ${percent(fair)}.`]
    : ["No worker owns it."];
  return [
    el("h2", {}, "Why is it here?"), el("p", {}, ...here),
    leaving && el("p", { class: "warn" }, `It is moving: ${leaving} still owns it.`),
    el("h2", {}, "Why not elsewhere?"),
    others.length ? fixedTable([
      { name: "Worker", value: (other) => other.worker },
      { name: "Reason", value: (other) => verdict(other, !worker || load > fair), isProse: true },
    ], others) : el("p", {}, "There is no other worker."),
    el("p", { class: "soft" }, "Traffic counts once more for each rack or zone boundary that it crosses."),
  ];
}

const byteRate = (value) => `${bytes(Math.abs(value))}/s`;

/** The same reasons as in `quorate partition explain`. */
function verdict({ blocked, load_ppm: load, over_ppm: over, traffic }, isWanting) {
  if (blocked) return blocked.text;
  if (over > 0) return `its load would be ${percent(load)}, above the balancer's limit of ${percent(load - over)}`;
  if (traffic > 0) return `would add ${byteRate(traffic)} of cross-worker traffic`;
  if (traffic === 0 && isWanting) return "it fits, but a hold, a failed load, a cooldown or the tolerance of balancing takes precedence";
  if (traffic === 0) return "no gain: cross-worker traffic would stay the same";
  return `would save ${byteRate(traffic)} of cross-worker traffic, but even loads, the cost of a move, a cooldown or a pause in balancing take precedence`;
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

/** A short text as it is, and a long one as a button that shows all of it. */
export function expandable(title, text) {
  if (text.length <= SHORT) return text;
  // The handler reads the element, so that `update` replaces the button when only the hidden part has changed.
  const onclick = ({ currentTarget }) => open(title, async () => [el("pre", {}, currentTarget.value)]);
  return el("button", { title: "Show all", value: text, onclick }, shorten(text));
}

export const shorten = (text) => (text.length <= SHORT ? text : `${text.slice(0, SHORT)}…`);
