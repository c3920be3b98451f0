// The table of workers, with their cordons and the holds of all partitions.

import { partitionsAddress, workerLink } from "./addresses.js";
import { callList, poll } from "./api.js";
import { amounts, el, number, pairs, percent, unitNames } from "./dom.js";
import { holdTable } from "./explanation.js";
import { Table } from "./table.js";

/** @type {(state: string) => import("./dom.js").Level} */
export const workerLevel = (state) => (state === "active" ? "good" : "warn");

/** @type {import("./main.js").View} */
export async function workers(place, signal, access) {
  const owned = (/** @type {any} */ row) => el("a", { href: partitionsAddress({ worker: row.name }) }, number(row.partitions));
  const table = new Table([
    { name: "Worker", value: (row) => row.name, cell: (row) => workerLink(row.name, access) },
    { name: "State", value: (row) => row.state, cell: (row) => el("span", { class: workerLevel(row.state) }, row.state) },
    { name: "Partitions", value: (row) => row.partitions, cell: access.readsAny("networks") ? owned : null, isNumber: true },
    { name: "Load", value: (row) => row.load_ppm, cell: (row) => percent(row.load_ppm), isNumber: true },
    { name: "Usage", value: (row) => amounts(row.usage), isOptional: true },
    { name: "Address", value: (row) => row.address },
    { name: "Capacity", value: (row) => amounts(row.capacity), isOptional: true },
    { name: "Units", value: (row) => unitNames(row.units), isOptional: true },
    { name: "Components", value: (row) => row.components?.join(" "), isOptional: true },
    { name: "Labels", value: (row) => pairs(row.labels), isOptional: true },
  ], { key: (row) => row.name, version: (row) => `${row.state} ${row.partitions}`, empty: "No workers. Start one with `quorate worker run --name NAME --components FILE`." });
  const cordoned = el("p", { class: "warn", id: "cordons" });
  const legend = el("p", { class: "soft" }, "A load of 100% is a worker's fair share among the workers that can run the same partitions.");
  const holds = holdTable();
  place.append(el("h1", {}, "Workers"), table.element, legend, cordoned, holds.element);

  /** @type {(path: string, body: object) => Promise<any>} */
  const ofNetworks = async (path, body) => (access.readsAny("networks") ? callList(path, body, signal) : {});
  await poll(async () => {
    const [list, cordons, loads, held] = await Promise.all([
      callList("worker/list", {}, signal), callList("ownership/cordons", {}, signal),
      ofNetworks("ownership/loads", { workers_only: true }), ofNetworks("ownership/holds", {}),
    ]);
    const usages = new Map((loads.workers ?? []).map((/** @type {any} */ load) => [load.of, load.usage]));
    table.update(list.workers.map((/** @type {any} */ row) => ({ ...row, usage: usages.get(row.name) })));
    cordoned.textContent = cordons.workers.length ? `Cordoned: ${cordons.workers.join(", ")}` : "";
    holds.update(held.holds ?? []);
  }, signal);
}
