// Networks: the list, and one of them as a drawing with its partitions on their workers.

import { call } from "./api.js";
import { count, el, percent } from "./dom.js";
import { Drawing, color } from "./drawing.js";
import { explainPartition, explainWorker } from "./panel.js";
import { Records } from "./records.js";
import { Table } from "./table.js";

/** Networks with more processes are drawn by their partitions, and those with more partitions are not drawn. */
const BOXES_MAX = 2_000;
/** How many workers are shown as boxes. */
const WORKERS_MAX = 100;
/** How many partitions of a worker are. */
const CHIPS_MAX = 200;

export async function networks(place, signal) {
  const table = new Table([
    { name: "Network", value: (row) => row.name, cell: (row) => el("a", { href: `#/network/${encodeURIComponent(row.name)}` }, row.name) },
    { name: "Processes", value: (row) => row.processes, isNumber: true },
    { name: "Partitions", value: (row) => row.partitions, isNumber: true },
    { name: "Strategy", value: (row) => row.strategy },
  ], { key: (row) => row.name, version: (row) => row.generation, empty: "There are no networks: `quorate network apply FILE` makes one." });
  place.append(el("h1", {}, "Networks"), table.element);
  const records = new Records(() => table.update([...records.of("network").values()].map(({ key, value }) => (
    { name: key, processes: value.processes.length, partitions: value.partitions, strategy: value.strategy, generation: value.generation }))));
  await records.follow({ kinds: ["network"] }, signal);
}

export async function network(name, place, signal) {
  const head = el("p", { class: "soft" });
  const boxes = el("div", { class: "workers", id: "workers" });
  const drawing = new Drawing((id) => choose(id));
  place.append(el("h1", {}, name), head, boxes, drawing.element, el("p", { class: "soft" },
    "Colors are partitions; lines are as wide as their traffic, and dashed from one partition to another. "
    + "Red are processes that are busy, and connections that are broken or full. Click anything to ask why it is where it is."));

  const all = new Map();
  const records = new Records(() => show());
  let drawn = null;
  let isGrouped = false;

  const partitions = () => records.values("partition");
  const load = (id) => records.of("load").get(id)?.value.load_ppm ?? 0;
  const measured = () => new Map(records.values("throughput").flatMap((part) => part.processes.map((it) => [it.process, it])));
  const choose = (id) => {
    const found = partitions().find((it) => it.id === id || it.processes.includes(id));
    if (found) explainPartition(found);
  };

  const show = () => {
    const found = records.of("network").get(name)?.value;
    const parts = partitions().sort((one, other) => index(one) - index(other));
    if (!found && !parts.length) {
      head.textContent = "There is no such network.";
      boxes.replaceChildren();
      drawing.clear();
      return;
    }
    const processes = parts.reduce((sum, part) => sum + part.processes.length, 0);
    const owned = parts.filter((it) => it.owner).length;
    head.textContent = `${count(processes, "process")} in ${count(parts.length, "partition")}`
      + (owned < parts.length ? `, ${parts.length - owned} without a worker` : "");
    showWorkers(boxes, all, parts, load);
    isGrouped = processes > BOXES_MAX;
    drawing.element.hidden = !found || (isGrouped && parts.length > BOXES_MAX);
    if (drawing.element.hidden) return;
    const wanted = isGrouped ? `partitions ${parts.length} ${found.generation}` : `processes ${found.generation}`;
    if (drawn !== wanted) {
      drawn = wanted;
      draw();
    }
    paint(parts);
  };
  const draw = async () => {
    try {
      drawing.draw(await call("network/draw", { name, partitions: isGrouped }, signal));
      paint(partitions());
    } catch (error) {
      if (!signal.aborted) head.textContent = error.message;
    }
  };
  const paint = (parts) => {
    const places = new Map(parts.flatMap((part) => [[part.id, part], ...part.processes.map((id) => [id, part])]));
    const status = new Map(records.values("connection_status").map((it) => [it.id, it.state]));
    drawing.paint(places, load, (from, to) => status.get(`${from.id}->${to.id}`), measured());
  };

  const workers = new Records(() => {
    all.clear();
    workers.values("worker").forEach((worker) => all.set(worker.name, worker.state));
    if (records.isComplete) show();
  });
  const { networks: known } = await call("network/list", {}, signal);
  // What is not drawn needs less.
  const isDrawn = (known.find((it) => it.name === name)?.partitions ?? 0) <= BOXES_MAX;
  const kinds = ["partition", "load", ...(isDrawn ? ["network", "connection_status", "throughput"] : [])];
  await Promise.all([
    records.follow({ kinds, network: name }, signal),
    workers.follow({ kinds: ["worker"] }, signal),
  ]);
}

const index = (partition) => Number(partition.id.slice(partition.id.lastIndexOf("/") + 1));

/** Workers as boxes, with their partitions in them. One that has just come is marked. */
function showWorkers(place, all, parts, load) {
  const before = new Map([...place.querySelectorAll(".chip")].map((chip) => [chip.dataset.id, chip.dataset.owner]));
  const owned = Map.groupBy(parts, (part) => part.owner ?? "");
  const names = [...new Set([...all.keys(), ...owned.keys()])].sort();
  const wanted = names.filter((name) => name && (owned.has(name) || all.size <= WORKERS_MAX));
  const [shown, more] = [wanted.slice(0, WORKERS_MAX), wanted.length - WORKERS_MAX];
  const chip = (part) => {
    const was = before.get(part.id);
    const element = el("button", {
      class: `chip${was !== undefined && was !== (part.owner ?? "") ? " moved" : ""}`,
      title: `${part.id}: ${count(part.processes.length, "process")}, load ${percent(load(part.id))}`,
      onclick: () => explainPartition(part),
    }, String(index(part)));
    element.dataset.id = part.id;
    element.dataset.owner = part.owner ?? "";
    element.style.backgroundColor = color(index(part));
    return element;
  };
  const box = (name, label) => {
    const state = all.get(name);
    const element = el("div", { class: `worker${state === "active" || !name ? "" : " down"}` },
      name ? el("button", { title: "What if it goes?", onclick: () => explainWorker(name) }, label) : el("strong", { class: "bad" }, label),
      state && state !== "active" ? el("span", { class: "warn" }, ` ${state}`) : null,
      el("div", { class: "chips" }, (owned.get(name) ?? []).slice(0, CHIPS_MAX).map(chip)));
    element.dataset.worker = name;
    return element;
  };
  place.replaceChildren(...shown.map((name) => box(name, name)), ...(owned.has("") ? [box("", "without a worker")] : []),
    ...(more > 0 ? [el("p", {}, "and ", el("a", { href: "#/workers" }, count(more, "more worker")))] : []));
}
