// One network. A dataflow network has its health, graph, dead letters, partitions and connections. A shard set has its own view.

import { partitionLink } from "./addresses.js";
import { call, poll, retry } from "./api.js";
import { listNetworks } from "./census.js";
import { DeadLetters, readFailures } from "./dead-letters.js";
import { diagnose } from "./diagnosis.js";
import { badge, compact, count, el, naturalOrder, number, soon, update } from "./dom.js";
import { Drawing } from "./drawing.js";
import { PagedList } from "./pager.js";
import { explainProcess } from "./panel.js";
import { showPartitions } from "./partitions.js";
import { pathTable } from "./paths.js";
import { Records } from "./records.js";
import { shardSet } from "./set.js";

/** Networks with more processes are drawn by partition, and those with more partitions are not drawn. */
const BOXES_MAX = 2_000;
const KINDS = ["network", "partition", "throughput"];

/**
 * @param {string} name
 * @param {HTMLElement} place
 * @param {AbortSignal} signal
 * @param {import("./access.js").Access} access
 */
export async function network(name, place, signal, access) {
  const title = place.appendChild(el("div", { class: "title" }, el("h1", {}, name)));
  const { sets } = await waitForNetwork(name, title, signal);
  if (sets.length === 0) return dataflow(name, { title, place }, signal, access);

  update(title, [el("h1", {}, name), el("span", { class: "soft" }, sets[0].named ? "Named shard set" : "Shard set")]);
  return shardSet(name, place, signal, access);
}

/**
 * @param {string} name
 * @param {HTMLElement} title Says meanwhile that the network does not exist.
 * @param {AbortSignal} signal
 */
async function waitForNetwork(name, title, signal) {
  const exists = new AbortController();
  let found = { sets: [], networks: [] };
  await poll(async () => {
    found = await listNetworks(name, signal);
    if (found.sets.length + found.networks.length > 0) exists.abort();
    else update(title, missing(name));
  }, AbortSignal.any([signal, exists.signal]));
  signal.throwIfAborted();
  return found;
}

/** @type {(name: string) => HTMLElement[]} */
const missing = (name) => [el("h1", {}, name), el("span", { class: "soft" }, "There is no shard set or network with this name.")];

/**
 * @param {string} name
 * @param {{ title: HTMLElement, place: HTMLElement }} page
 * @param {AbortSignal} signal
 * @param {import("./access.js").Access} access
 */
async function dataflow(name, { title, place }, signal, access) {
  const findings = new PagedList(findingItem, { id: "findings", size: 6, style: "findings" });
  const drawing = new Drawing((id) => choose(id), signal);
  const tooLarge = el("p", { class: "soft", hidden: true }, `The graph is not drawn above ${count(BOXES_MAX, "partition")}.`);
  const letters = new DeadLetters(name, signal);
  const partitionSections = el("div");
  const paths = pathTable();
  const content = el("div", { hidden: true }, findings.element, drawing.element, tooLarge, letters.element, partitionSections, paths.element);
  place.append(content);

  const show = soon(() => records.isComplete && failures && render());
  const records = new Records(show);
  let failures = null;
  let health = null;
  let drawn = null;

  const choose = (id) => {
    if (health.processes.has(id)) explainProcess(health.processes.get(id), access);
    else location.assign(partitionLink(id).href);
  };

  const render = () => {
    const spec = records.of("network").get(name)?.value;
    const partitions = records.values("partition");
    content.hidden = !spec && !partitions.length;
    if (content.hidden) {
      drawn = null;
      update(title, missing(name));
      return;
    }
    health = diagnose({
      partitions, routes: records.values("route"), throughput: records.values("throughput"),
      paths: records.values("path"), ...failures,
    });
    update(title, summary(name, health, partitions));
    findings.update(health.findings);
    paths.update(records.values("path").sort((one, other) => naturalOrder(one.connection, other.connection)));

    const isGrouped = health.processes.size > BOXES_MAX;
    tooLarge.hidden = partitions.length <= BOXES_MAX;
    drawing.element.hidden = !spec || !tooLarge.hidden;
    if (drawing.element.hidden) return;
    const wanted = `${spec.generation} ${isGrouped ? partitions.length : ""}`;
    if (drawn !== wanted) draw(wanted, isGrouped);
    drawing.paint(isGrouped ? grouped(partitions, health) : health.processes);
  };
  const draw = async (wanted, isGrouped) => {
    drawn = wanted;
    try {
      const layout = await retry(() => call("network/draw", { name, partitions: isGrouped }, signal), signal);
      if (drawn === wanted) drawing.draw(layout);
      show();
    } catch (error) {
      if (!signal.aborted) content.prepend(el("p", { class: "bad", role: "alert" }, error.message));
    }
  };

  await Promise.all([
    records.follow({ kinds: [...KINDS, "route", "path"], network: name }, signal),
    showPartitions(name, partitionSections, signal, access),
    poll(async () => {
      failures = await readFailures(name, signal);
      show();
      await letters.update(failures);
    }, signal),
  ]);
}

function summary(name, { status, rate, backlog, lag, failures, processes }, partitions) {
  const total = (value, label) => el("span", { class: "total" }, el("strong", {}, value), ` ${label}`);
  return [
    el("h1", {}, name), badge(status),
    ...(rate === null ? [el("span", { class: "soft" }, "No throughput reported yet")] : [total(compact(rate), "msg/s input"), total(number(backlog), "backlog")]),
    ...lag.map(([unit, amount]) => total(number(amount), `${unit} behind`)),
    total(number(failures), "failed"),
    el("span", { class: "soft size" }, `${count(processes.size, "process")} in ${count(partitions.length, "partition")}`),
  ];
}

/** @type {(finding: any) => HTMLElement} */
const findingItem = ({ level, label, subject, cause }) => el("li", { class: level }, el("strong", {}, `${label}: ${subject}`), " ", el("span", {}, cause));

/** Partitions in the form of processes, each with the worst finding about any of its own. */
function grouped(partitions, { processes, findings }) {
  return new Map(partitions.map((partition) => {
    const own = new Set(partition.processes.map((id) => processes.get(id)?.finding));
    return [partition.id, { partition, finding: findings.find((it) => own.has(it)), edges: new Map(), blockedBy: [], failures: 0 }];
  }));
}
