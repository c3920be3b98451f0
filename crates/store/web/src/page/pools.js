// Pools: what each tenant uses, the queue of waiting requests, and the allocations.

import { partitionLink, queryField } from "./addresses.js";
import { callList, orIfMissing, poll } from "./api.js";
import { amounts, clock, el, jobText, naturalOrder, unitNames } from "./dom.js";
import { Records } from "./records.js";
import { Table, optionalTable } from "./table.js";
import { fullest, usageBar } from "./usage.js";

const time = (ms) => (ms ? clock(ms) : "");

/** @type {import("./table.js").Column[]} Who holds an allocation, or has requested it. */
const HOLDER_COLUMNS = [
  { name: "Holder", value: (row) => row.owner, cell: (row) => (row.owner.includes("/") ? partitionLink(row.owner) : `session ${row.owner}`) },
  { name: "Client", value: (row) => [row.holder_account, row.holder_worker ?? row.holder_label].filter(Boolean).join(": "), isOptional: true },
  { name: "Job", value: jobText, isOptional: true },
];

/** Adds allocations up, under the key that `keyOf` gives each. */
function totals(allocations, keyOf) {
  const all = new Map();
  for (const allocation of allocations) {
    const sum = all.get(keyOf(allocation)) ?? { pool: allocation.pool, name: allocation.tenant, granted: {}, waiting: 0, since: 0 };
    all.set(keyOf(allocation), sum);
    if (allocation.state === "waiting") {
      sum.waiting += 1;
      sum.since = Math.min(sum.since || Infinity, allocation.waiting_since_ms ?? 0);
    } else {
      for (const [name, value] of Object.entries(allocation.amount)) sum.granted[name] = (sum.granted[name] ?? 0) + value;
    }
  }
  return all;
}

/** The declared tenants and those with allocations, with their totals. */
function tenants(pools, allocations) {
  const all = totals(allocations, (it) => `${it.pool}/${it.tenant}`);
  for (const pool of pools) {
    for (const [name, tenant] of Object.entries(pool.tenants)) {
      const key = `${pool.name}/${name}`;
      all.set(key, { pool: pool.name, name, granted: {}, waiting: 0, since: 0, ...all.get(key), ...tenant });
    }
  }
  return [...all.values()];
}

const queueTable = () => optionalTable("Queue", [
  { name: "Position", value: (row) => row.wait.position || "", isNumber: true },
  { name: "Allocation", value: (row) => row.id },
  { name: "Tenant", value: (row) => row.tenant },
  { name: "Amount", value: (row) => amounts(row.amount) },
  ...HOLDER_COLUMNS,
  { name: "Since", value: (row) => row.waiting_since_ms, cell: (row) => time(row.waiting_since_ms) },
  { name: "Reason", value: (row) => row.wait.message, isProse: true },
], { key: (row) => row.id, version: (row) => row.wait.position, query: "queue", pageSize: 25 });

/**
 * The waiting requests of a pool, each with its `wait`. Each tenant has a queue of its own.
 * @param {string} pool
 * @param {AbortSignal} signal
 */
async function readQueue(pool, signal) {
  /** @type {{ grants: any[], waits: any[] }} */
  const { grants, waits } = await callList("resource/list-grants", { pool, with_waits: true }, signal).catch(orIfMissing({ grants: [], waits: [] }));
  const byId = new Map(waits.map((wait) => [wait.allocation, wait]));
  const waiting = grants.filter((grant) => byId.has(grant.id)).map((grant) => ({ ...grant, wait: byId.get(grant.id) }));
  // The position 0 is that of a request that is not queued yet.
  const rank = (/** @type {any} */ row) => row.wait.position || Number.MAX_SAFE_INTEGER;
  return waiting.sort((one, other) => naturalOrder(one.tenant, other.tenant) || rank(one) - rank(other));
}

/** @type {import("./main.js").View} */
export async function pools(place, signal) {
  const poolTable = new Table([
    { name: "Pool", value: (row) => row.name },
    { name: "In use", value: fullest, cell: usageBar },
    { name: "Capacity", value: (row) => amounts(row.capacity) },
    { name: "Granted", value: (row) => amounts(row.granted) },
    { name: "Units", value: (row) => row.units, isProse: true, isOptional: true },
  ], { key: (row) => row.name, version: (row) => amounts(row.granted), hasTools: false, empty: "No pools. Create one with `quorate pool create NAME --capacity cpu=8`." });
  const tenantTable = new Table([
    { name: "Pool", value: (row) => row.pool }, { name: "Tenant", value: (row) => row.name },
    { name: "Weight", value: (row) => row.weight ?? 1, isNumber: true },
    { name: "Guarantee", value: (row) => amounts(row.guarantee) }, { name: "Limit", value: (row) => amounts(row.limit) },
    { name: "Granted", value: (row) => amounts(row.granted) }, { name: "Waiting", value: (row) => row.waiting, isNumber: true },
    { name: "Waiting since", value: (row) => row.since, cell: (row) => time(row.since) },
  ], { key: (row) => `${row.pool}/${row.name}`, version: (row) => `${amounts(row.granted)} ${row.waiting}`, query: "tenants", empty: "No tenants." });
  const allocationTable = new Table([
    { name: "Allocation", value: (row) => row.id }, { name: "Tenant", value: (row) => row.tenant },
    { name: "State", value: (row) => row.state, cell: (row) => el("span", { class: row.state === "granted" ? "good" : "warn" }, row.state) },
    { name: "Amount", value: (row) => amounts(row.amount) },
    { name: "Units", value: (row) => unitNames(row.units), isProse: true, isOptional: true },
    ...HOLDER_COLUMNS,
  ], { key: (row) => row.id, version: (row) => row.state, query: "allocations", empty: "No allocations." });
  const queue = queueTable();
  const chosen = queryField("pool", "Pool", () => render());
  place.append(el("h1", {}, "Pools"), el("div", { class: "tools" }, chosen), poolTable.element, queue.element,
    el("h2", {}, "Tenants"), tenantTable.element, el("h2", {}, "Allocations"), allocationTable.element);

  /** @type {any[]} */
  let waiting = [];
  const render = () => {
    const isChosen = (/** @type {string} */ pool) => pool.includes(chosen.value.trim());
    const all = records.values("pool").filter((pool) => isChosen(pool.name));
    const allocations = records.values("grant").filter((grant) => isChosen(grant.pool));
    const granted = totals(allocations, (it) => it.pool);
    const units = (pool) => unitNames(records.of("pool_units").get(pool)?.value.units);
    poolTable.update(all.map((pool) => ({ ...pool, granted: granted.get(pool.name)?.granted ?? {}, units: units(pool.name) })));
    queue.update(waiting.filter((request) => isChosen(request.pool)));
    tenantTable.update(tenants(all, allocations));
    allocationTable.update(allocations);
  };
  const records = new Records(render);

  // A stream has no positions or reasons.
  const refreshQueue = async () => {
    /** @type {{ pools: { name: string, waiting: number }[] }} */
    const listed = await callList("resource/list-pools", {}, signal);
    const queues = await Promise.all(listed.pools.filter((pool) => pool.waiting > 0).map((pool) => readQueue(pool.name, signal)));
    waiting = queues.flat();
    if (records.isComplete) render();
  };
  await Promise.all([records.follow({ kinds: ["pool", "pool_units", "grant"] }, signal), poll(refreshQueue, signal)]);
}
