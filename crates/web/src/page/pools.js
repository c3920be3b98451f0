// Pools: what each tenant uses and waits for, and the allocations.

import { clock, el, pairs } from "./dom.js";
import { Records } from "./records.js";
import { Table } from "./table.js";
import { fullest, usageBar } from "./usage.js";

const time = (ms) => (ms ? clock(ms) : "");
const lists = (units) => Object.entries(units ?? {}).map(([name, all]) => `${name}=[${all.join(",")}]`).join(" ");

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

export async function pools(place, signal) {
  const poolTable = new Table([
    { name: "Pool", value: (row) => row.name },
    { name: "In use", value: fullest, cell: usageBar },
    { name: "Capacity", value: (row) => pairs(row.capacity) },
    { name: "Granted", value: (row) => pairs(row.granted) },
    { name: "Units", value: (row) => row.units, isProse: true, isOptional: true },
  ], { key: (row) => row.name, version: (row) => pairs(row.granted), empty: "No pools. Create one with `quorate pool create NAME --capacity cpu=8`." });
  const tenantTable = new Table([
    { name: "Pool", value: (row) => row.pool }, { name: "Tenant", value: (row) => row.name },
    { name: "Weight", value: (row) => row.weight ?? 1, isNumber: true },
    { name: "Guarantee", value: (row) => pairs(row.guarantee ?? {}) }, { name: "Limit", value: (row) => pairs(row.limit ?? {}) },
    { name: "Granted", value: (row) => pairs(row.granted) }, { name: "Waiting", value: (row) => row.waiting, isNumber: true },
    { name: "Waiting since", value: (row) => row.since, cell: (row) => time(row.since) },
  ], { key: (row) => `${row.pool}/${row.name}`, version: (row) => `${pairs(row.granted)} ${row.waiting}`, empty: "No tenants." });
  const allocationTable = new Table([
    { name: "Allocation", value: (row) => row.id }, { name: "Tenant", value: (row) => row.tenant },
    { name: "State", value: (row) => row.state, cell: (row) => el("span", { class: row.state === "granted" ? "good" : "warn" }, row.state) },
    { name: "Amount", value: (row) => pairs(row.amount) },
    { name: "Units", value: (row) => lists(row.units), isProse: true, isOptional: true }, { name: "Holder", value: (row) => row.owner },
    { name: "Held by", value: (row) => [row.holder_account, row.holder_worker ?? row.holder_label].filter((it) => it).join(": ") },
    { name: "Job", value: (row) => (row.program ? `${row.user}@${row.host} ${row.program}` : "") },
  ], { key: (row) => row.id, version: (row) => row.state, empty: "No allocations." });
  place.append(el("h1", {}, "Pools"), poolTable.element, el("h2", {}, "Tenants"), tenantTable.element, el("h2", {}, "Allocations"), allocationTable.element);
  const records = new Records(() => {
    const all = records.values("pool");
    const allocations = records.values("grant");
    const granted = totals(allocations, (it) => it.pool);
    const units = (pool) => lists(records.of("pool_units").get(pool)?.value.units);
    poolTable.update(all.map((pool) => ({ ...pool, granted: granted.get(pool.name)?.granted ?? {}, units: units(pool.name) })));
    tenantTable.update(tenants(all, allocations));
    allocationTable.update(allocations);
  });
  await records.follow({ kinds: ["pool", "pool_units", "grant"] }, signal);
}
