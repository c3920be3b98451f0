// One network: its health, its graph, its partitions on their workers, and its dead letters.

import { call, ifUnknownKind, poll, retry } from "./api.js";
import { DeadLetters, readFailures } from "./dead-letters.js";
import { diagnose } from "./diagnosis.js";
import { badge, compact, count, el, number, percent, soon, update } from "./dom.js";
import { Drawing } from "./drawing.js";
import { explainPartition, explainWorker } from "./panel.js";
import { Records } from "./records.js";
import { pathTable, routeTable } from "./routes.js";

/** Networks with more processes are drawn by partition, and those with more partitions are not drawn. */
const BOXES_MAX = 2_000;
/** The most workers, partitions per worker and findings that are shown. */
const WORKERS_MAX = 100;
const CHIPS_MAX = 200;
const FINDINGS_MAX = 6;
const KINDS = ["network", "partition", "load", "throughput"];

const partitionIndex = ({ id }) => Number(id.slice(id.lastIndexOf("/") + 1));

export async function network(name, place, signal, access) {
  const title = el("div", { class: "title" }, el("h1", {}, name));
  const findings = el("ul", { class: "findings", id: "findings" });
  const boxes = el("div", { class: "workers", id: "workers" });
  const drawing = new Drawing((id) => choose(id), signal);
  const letters = new DeadLetters(name, signal);
  const routes = routeTable();
  const paths = pathTable();
  const content = el("div", { hidden: true }, findings, drawing.element, letters.element, el("h2", {}, "Partitions by worker"), boxes,
    routes.element, paths.element);
  place.append(title, content);

  const show = soon(() => records.isComplete && failures && render());
  const [records, workers] = [new Records(show), new Records(show)];
  let [failures, health, drawn] = [null, null, null];

  const load = (id) => records.of("load").get(id)?.value.load_ppm ?? 0;
  const route = (id) => records.of("route").get(id)?.value;
  // Looked up at the click: an element outlives the record that it was made from.
  const explain = (id, process) => explainPartition(
    records.of("partition").get(id).value, access, process, records.of("load").get(id)?.value.load_ppm, route(id));
  const choose = (id) => {
    const process = health.processes.get(id);
    if (process || records.of("partition").has(id)) explain(process?.partition.id ?? id, process);
  };

  const render = () => {
    const spec = records.of("network").get(name)?.value;
    const partitions = records.values("partition").sort((one, other) => partitionIndex(one) - partitionIndex(other));
    content.hidden = !spec && !partitions.length;
    if (content.hidden) {
      drawn = null;
      update(title, [el("h1", {}, name), el("span", { class: "soft" }, "This network does not exist.")]);
      return;
    }
    health = diagnose({
      partitions, routes: records.values("route"), throughput: records.values("throughput"),
      paths: records.values("path"), ...failures,
    });
    update(title, summary(name, health, partitions));
    update(findings, findingItems(health.findings));
    showWorkers(boxes, workers.values("worker"), partitions, { load, route, explain, access });
    routes.update(records.values("route"));
    paths.update(records.values("path"));
    const isGrouped = health.processes.size > BOXES_MAX;
    // A shard set has no connections or throughput to draw.
    const isShardSet = partitions.some((it) => route(it.id)?.shard_count);
    drawing.element.hidden = !spec || isShardSet || (isGrouped && partitions.length > BOXES_MAX);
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

  const follow = (kinds) => records.follow({ kinds, network: name }, signal);
  await Promise.all([
    follow([...KINDS, "route", "path"]).catch(ifUnknownKind(() => follow(KINDS))),
    access.readsAll("workers") && workers.follow({ kinds: ["worker"] }, signal),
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

function findingItems(findings) {
  const item = ({ level, label, subject, cause }) => el("li", { class: level },
    el("strong", {}, `${label}: ${subject}`), el("span", {}, cause));
  const more = findings.length - FINDINGS_MAX;
  return [...findings.slice(0, FINDINGS_MAX).map(item), ...(more > 0 ? [el("li", { class: "soft" }, `and ${number(more)} more`)] : [])];
}

/** Partitions in the form of processes, each with the worst finding about any of its own. */
function grouped(partitions, { processes, findings }) {
  return new Map(partitions.map((partition) => {
    const own = new Set(partition.processes.map((id) => processes.get(id)?.finding));
    return [partition.id, { partition, finding: findings.find((it) => own.has(it)), edges: new Map(), blockedBy: [], failures: 0 }];
  }));
}

/** Workers as boxes with their partitions. A partition that has just moved is animated. */
function showWorkers(place, workers, partitions, { load, route, explain, access }) {
  const states = new Map(workers.map((it) => [it.name, it.state]));
  const before = new Map([...place.querySelectorAll(".chip")].map((chip) => [chip.dataset.id, chip.dataset.owner]));
  const server = (partition) => route(partition.id)?.owner?.worker ?? partition.owner ?? "";
  const owned = Map.groupBy(partitions, server);
  const followed = Map.groupBy(partitions.flatMap(({ id }) => (route(id)?.standbys ?? []).map((it) => ({ id, ...it }))), (it) => it.worker);
  const names = [...new Set([...(states.size <= WORKERS_MAX ? states.keys() : []), ...owned.keys(), ...followed.keys()])].filter((it) => it).sort();
  const chip = (partition) => {
    const owner = server(partition);
    const { state = "serving", error } = route(partition.id) ?? {};
    const remarks = [state === "serving" ? null : state, error].filter((it) => it);
    const element = el("button", {
      class: `chip${state === "serving" ? "" : ` ${state}`}${(before.get(partition.id) ?? owner) === owner ? "" : " moved"}`,
      title: [`${partition.id}: ${count(partition.processes.length, "process")}, load ${percent(load(partition.id))}`, ...remarks].join("\n"),
      "data-id": partition.id, "data-owner": owner, onclick: () => explain(partition.id),
    }, String(partitionIndex(partition)));
    return element;
  };
  const standby = ({ id, ready }) => el("button", {
    class: `standby${ready ? "" : " behind"}`, title: `standby of ${id}: ${ready ? "ready" : "catching up"}`, onclick: () => explain(id),
  }, String(partitionIndex({ id })));
  const heading = (name) => {
    if (!name) return el("strong", { class: "bad" }, "Unassigned");
    const mayPreview = access.readsAny("workers") && access.readsAny("networks");
    return mayPreview ? el("button", { title: "Preview the loss of this worker", onclick: () => explainWorker(name) }, name) : el("strong", {}, name);
  };
  const box = (name) => {
    const state = states.get(name) ?? "active";
    return el("div", { class: `worker${state === "active" ? "" : " down"}`, "data-worker": name },
      heading(name), state === "active" ? null : el("span", { class: "warn" }, ` ${state}`),
      el("div", { class: "chips" }, (owned.get(name) ?? []).slice(0, CHIPS_MAX).map(chip)),
      followed.has(name) ? el("div", { class: "chips soft" }, "standby of", followed.get(name).slice(0, CHIPS_MAX).map(standby)) : null);
  };
  const more = names.length - WORKERS_MAX;
  update(place, [...[...names.slice(0, WORKERS_MAX), ...(owned.has("") ? [""] : [])].map(box),
    ...(more > 0 ? [el("p", {}, `and ${count(more, "more worker")}`)] : [])]);
}
