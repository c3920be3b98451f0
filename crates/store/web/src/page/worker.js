// One worker: what it offers and owns, or once it is down, what became of its partitions.

import { partitionLink, partitionsAddress, workerLink } from "./addresses.js";
import { callList, orIfMissing, poll } from "./api.js";
import { amounts, badge, clock, count, el, facts, naturalOrder, pairs, percent, unitNames, update } from "./dom.js";
import { showMaintenance } from "./maintenance.js";
import { explainWorker } from "./panel.js";
import { stateLabel } from "./states.js";
import { optionalTable } from "./table.js";
import { workerLevel } from "./workers.js";

/**
 * @typedef {import("./access.js").Access} Access
 * @typedef {{ partition: string, state: string, token: number, owner: { worker: string } | null }} Route
 * @typedef {{ former: Route, present?: Route }} Succession No `present` route: the partition was deleted.
 */

/**
 * @param {string} name
 * @param {HTMLElement} place
 * @param {AbortSignal} signal
 * @param {Access} access
 */
export async function worker(name, place, signal, access) {
  const title = el("div", { class: "title" }, el("h1", {}, name));
  const details = el("div", { id: "facts" });
  const preview = el("button", { id: "preview", hidden: true, onclick: () => explainWorker(name) }, "Preview the loss of this worker");
  const loss = el("p", { id: "loss" });
  const former = formerTable(access);
  const notice = el("div");
  place.append(title, notice, details, preview, loss, former.element);

  const refresh = async () => {
    const [{ workers }, cordons] = await Promise.all([callList("worker/list", {}, signal), callList("ownership/cordons", {}, signal)]);
    const found = workers.find((/** @type {{ name: string }} */ listed) => listed.name === name);
    const isDown = found?.state === "down";
    const { text, rows } = isDown && access.readsAny("networks") ? await readLoss(name, signal) : { text: "", rows: [] };

    const state = found ? badge({ level: workerLevel(found.state), label: found.state }) : el("span", { class: "soft" }, "This worker does not exist.");
    update(title, [el("h1", {}, name), state]);
    update(details, found ? [describe(found, cordons.workers.includes(name), access)] : []);
    preview.hidden = !found || isDown || !access.readsAny("networks");
    loss.textContent = text;
    former.update(rows);
  };
  await Promise.all([poll(refresh, signal), showMaintenance(notice, signal, access)]);
}

/**
 * @param {any} worker A row of `worker/list`.
 * @param {boolean} isCordoned
 * @param {Access} access
 */
function describe(worker, isCordoned, access) {
  const owned = count(worker.partitions, "partition");
  const isUp = worker.state !== "down";
  return facts({
    Address: worker.address,
    Owns: isUp && (access.readsAny("networks") ? el("a", { href: partitionsAddress({ worker: worker.name }) }, owned) : owned),
    Load: isUp && `${percent(worker.load_ppm)} of its fair share`,
    Cordoned: isCordoned && "yes, so it gets no new partitions",
    Capacity: amounts(worker.capacity),
    Units: unitNames(worker.units),
    Components: worker.components?.join(" "),
    Labels: pairs(worker.labels),
    Session: worker.session,
  });
}

/** @param {Access} access */
const formerTable = (access) => optionalTable("Former partitions", [
  { name: "Partition", value: ({ former }) => former.partition, cell: ({ former }) => partitionLink(former.partition) },
  { name: "Former token", value: ({ former }) => former.token },
  { name: "State", value: ({ present }) => present?.state ?? "deleted", cell: ({ present }) => (present ? stateLabel(present.state) : "deleted") },
  { name: "New owner", value: ({ present }) => present?.owner?.worker, cell: ({ present }) => (present?.owner ? workerLink(present.owner.worker, access) : "") },
  { name: "New token", value: ({ present }) => present?.owner && present.token },
], { pageSize: 25 });

/**
 * @param {string} name A worker that is down.
 * @param {AbortSignal} signal
 * @returns {Promise<{ text: string, rows: Succession[] }>}
 */
async function readLoss(name, signal) {
  try {
    /** @type {{ routes: Route[], former_routes: Route[], lost_ms: number } | null} */
    const found = await callList("partition/list-routes", { former_owner: name }, signal).catch(orIfMissing(null));
    if (!found?.lost_ms) return { text: "", rows: [] };

    const present = new Map(found.routes.map((route) => [route.partition, route]));
    const rows = found.former_routes.map((former) => ({ former, present: present.get(former.partition) }));
    rows.sort((one, other) => naturalOrder(one.former.partition, other.former.partition));
    return { text: `Its session ended at ${clock(found.lost_ms)}, when it owned ${count(rows.length, "partition")}.`, rows };
  } catch (error) {
    if (error.reason !== "COMPACTED") throw error;
    return { text: `Its former partitions are not known: ${error.message}.`, rows: [] };
  }
}
