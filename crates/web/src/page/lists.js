// Tables of workers, sessions, locks and past changes.

import { partitionsAddress } from "./addresses.js";
import { callCoordinator, callList, follow, poll, retry } from "./api.js";
import { clock, el, number, pairs, percent, soon, unitNames } from "./dom.js";
import { holdTable } from "./explanation.js";
import { expandable, explainWorker } from "./panel.js";
import { Records } from "./records.js";
import { keyText, readAll, valueText } from "./store.js";
import { Table } from "./table.js";

/** How many revisions back the history starts, and how many changes it shows. */
const REVISIONS = 1_000;
const CHANGES = 2_000;
/** The prefix of `quorate lock` and the libraries, and the one in the examples of `quorate-client`. */
const LOCK_PREFIXES = ["lock/", "locks/"];

export async function workers(place, signal, access) {
  const preview = (row) => el("button", { title: "Preview the loss of this worker", onclick: () => explainWorker(row.name) }, row.name);
  const owned = (row) => el("a", { href: partitionsAddress({ worker: row.name }) }, number(row.partitions));
  const table = new Table([
    { name: "Worker", value: (row) => row.name, cell: access.readsAny("networks") ? preview : null },
    { name: "State", value: (row) => row.state, cell: (row) => el("span", { class: row.state === "active" ? "good" : "warn" }, row.state) },
    { name: "Partitions", value: (row) => row.partitions, cell: access.readsAny("networks") ? owned : null, isNumber: true },
    { name: "Load", value: (row) => row.load_ppm, cell: (row) => percent(row.load_ppm), isNumber: true },
    { name: "Usage", value: (row) => pairs(row.observed?.usage), isOptional: true },
    { name: "Address", value: (row) => row.address },
    { name: "Capacity", value: (row) => pairs(row.capacity), isOptional: true },
    { name: "Units", value: (row) => unitNames(row.units), isOptional: true },
    { name: "Components", value: (row) => row.components?.join(" "), isOptional: true },
    { name: "Labels", value: (row) => pairs(row.labels), isOptional: true },
  ], { key: (row) => row.name, version: (row) => `${row.state} ${row.partitions}`, empty: "No workers. Start one with `quorate worker run --name NAME --components FILE`." });
  const cordoned = el("p", { class: "warn", id: "cordons" });
  const legend = el("p", { class: "soft" }, "A load of 100% is a worker's fair share among the workers that can run the same partitions.");
  const holds = holdTable();
  place.append(el("h1", {}, "Workers"), table.element, legend, cordoned, holds.element);
  const ofNetworks = (path, body) => access.readsAny("networks") && callList(path, body, signal);
  await poll(async () => {
    const [list, cordons, loads, held] = await Promise.all([
      callList("worker/list", {}, signal), callList("ownership/cordons", {}, signal),
      ofNetworks("ownership/loads", { workers_only: true }), ofNetworks("ownership/holds", {}),
    ]);
    const observed = new Map((loads.workers ?? []).map((it) => [it.of, it]));
    table.update(list.workers.map((row) => ({ ...row, observed: observed.get(row.name) })));
    cordoned.textContent = cordons.workers.length ? `Cordoned: ${cordons.workers.join(", ")}` : "";
    holds.update(held.holds ?? []);
  }, signal);
}

export async function sessions(place, signal) {
  const table = new Table([
    { name: "Session", value: (row) => row.id }, { name: "Label", value: (row) => row.label },
    { name: "TTL", value: (row) => row.ttl_ms, cell: (row) => `${row.ttl_ms / 1_000} s`, isNumber: true },
  ], { key: (row) => row.id, version: () => 0, empty: "No sessions." });
  place.append(el("h1", {}, "Sessions"), table.element);
  const records = new Records(() => table.update(records.values("session")));
  await records.follow({ kinds: ["session"] }, signal);
}

/** A lock is a queue of entries `NAME/SESSION/NUMBER`, or `NAME/LEASE` for etcd's clients. The oldest holds it. */
export async function locks(place, signal, access) {
  const table = new Table([
    { name: "Lock", value: (row) => row.name },
    { name: "Holder", value: (row) => row.holder },
    { name: "Session", value: (row) => row.session },
    { name: "Waiting", value: (row) => row.waiting, isNumber: true },
  ], { key: (row) => row.name, version: (row) => `${row.session} ${row.waiting}`, empty: "No lock is held." });
  place.append(el("h1", {}, "Locks"), table.element);
  await poll(async () => {
    const found = await Promise.all(lockScopes(access).map((scope) => readAll("entry", scope, signal)));
    const queues = Map.groupBy(found.flat().filter((it) => it.session), (it) => keyText(it).replace(/^lock\/|(\/\d+\.\d+)?\/[^/]*$/g, ""));
    const sessions = queues.size && access.readsAll("members") ? (await callList("session/list", {}, signal)).sessions : [];
    const holders = new Map(sessions.map(({ id, account, label }) => [id, [account, label].filter((it) => it).join(": ")]));
    table.update([...queues].map(([name, queue]) => {
      const [{ session }] = queue.sort((one, other) => one.created - other.created);
      return { name, session, holder: holders.get(session), waiting: queue.length - 1 };
    }));
  }, signal);
}

export const lockScopes = (access) => LOCK_PREFIXES.flatMap((prefix) => access.keyScopes(prefix));

export async function history(place, signal) {
  const table = new Table([
    { name: "Revision", value: (row) => row.revision, isNumber: true },
    { name: "Time", value: (row) => clock(row.time_ms) },
    { name: "Change", value: (row) => row.what }, { name: "Kind", value: (row) => row.kind },
    { name: "Key", value: (row) => row.key, cell: (row) => expandable("Key", row.key) },
    { name: "Value", value: (row) => row.value, cell: (row) => expandable(row.key, row.value), isProse: true },
    { name: "By", value: (row) => row.by, isProse: true },
  ], { empty: "No changes." });
  const follows = el("input", { type: "checkbox", checked: true, onchange: () => show() });
  table.search.after(el("label", {}, follows, " Follow"));
  const extent = el("p", { class: "soft" },
    `This page begins ${number(REVISIONS)} revisions back, and keeps the newest ${number(CHANGES)} changes. `,
    el("code", {}, "quorate history"), " lists older ones. Both need a quorum.");
  place.append(el("h1", {}, "History"), extent, table.element);
  const rows = [];
  const show = soon(() => follows.checked && table.update(rows));
  const { revision, oldest_revision: oldest } = await retry(() => callCoordinator("cluster/status", {}, signal), signal);
  const from = Math.max(oldest, revision - REVISIONS, 1);
  await follow("watch", { from_revision: Math.min(from, revision + 1), resync: true }, (step) => {
    const by = [step.account, step.label, step.reason].filter((it) => it).join(": ");
    const changes = step.type === "changes" ? step.changes.slice(0, CHANGES) : [];
    rows.unshift(...changes.map((change) => {
      const held = valueText(change);
      return {
        revision: step.revision, time_ms: step.time_ms, kind: change.kind, by,
        key: keyText(change),
        what: change.op === "delete" ? "deleted" : change.created ? "created" : "changed",
        value: typeof held === "string" ? held : JSON.stringify(held),
      };
    }));
    rows.length = Math.min(rows.length, CHANGES);
    if (changes.length) show();
  }, signal);
}
