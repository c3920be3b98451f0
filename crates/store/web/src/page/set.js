// One shard set: what its shards need, what they wait for, who owns them, and their connections.

import { networkLink, setOrPartitionLink } from "./addresses.js";
import { call, callList, orIfMissing, poll } from "./api.js";
import { amounts, el, facts, number, pairs, update } from "./dom.js";
import { holdTable } from "./explanation.js";
import { showMaintenance } from "./maintenance.js";
import { showPartitions } from "./partitions.js";
import { pathTable } from "./paths.js";

/** @typedef {{ name: string, needs: Record<string, number>, requires: object, pool: string, tenant: string, sends_to: string[] }} ShardSet */

/** How many holds and connections are read. Two sets can have millions of connections. */
const FIRST = 500;

/**
 * Null if the set does not exist.
 * @param {string} name
 * @param {AbortSignal} signal
 */
export async function readSet(name, signal) {
  const found = await call("partition/get-shard-set", { name, without_states: true }, signal).catch(orIfMissing({}));
  return found.shard_set ?? null;
}

/**
 * @param {string} name
 * @param {HTMLElement} place
 * @param {AbortSignal} signal
 * @param {import("./access.js").Access} access
 */
export function shardSet(name, place, signal, access) {
  const details = el("div", { id: "facts" });
  const partitions = el("div");
  const holds = firstPage(holdTable(), { path: "ownership/holds", field: "holds", command: `quorate partition holds --network ${name}` }, { network: name });
  const paths = firstPage(pathTable(), { path: "connection/list-paths", field: "paths", command: `quorate connection list --network ${name}` }, { network: name });
  const notice = el("div");
  place.append(notice, details, partitions, holds.element, paths.element);

  const refresh = async () => {
    const [{ shard_sets: sets }] = await Promise.all([callList("partition/list-shard-sets", {}, signal), holds.refresh(signal), paths.refresh(signal)]);
    const set = sets.find((/** @type {ShardSet} */ listed) => listed.name === name);
    update(details, [set ? describe(set, sets, access) : el("p", { class: "soft" }, "This set has been deleted.")]);
  };
  return Promise.all([poll(refresh, signal), showMaintenance(notice, signal, access), showPartitions(name, partitions, signal, access)]);
}

/** @type {(pool: string, access: import("./access.js").Access) => HTMLElement | string} */
export const poolLink = (pool, access) => (access.reads("pools", pool) ? el("a", { href: `#/pools?${new URLSearchParams({ pool })}` }, pool) : pool);

/**
 * @param {ShardSet} set
 * @param {ShardSet[]} sets All that the account may read.
 * @param {import("./access.js").Access} access
 */
function describe(set, sets, access) {
  const senders = sets.filter((other) => other.sends_to.some((receiver) => receiver.split("/")[0] === set.name));
  const list = (/** @type {HTMLElement[]} */ links) => links.length > 0 && links.flatMap((link) => [", ", link]).slice(1);
  return facts({
    "Each shard needs": amounts(set.needs),
    "Required labels": pairs(set.requires),
    Pool: set.pool && poolLink(set.pool, access),
    Tenant: set.tenant,
    "Sends to": list(set.sends_to.map(setOrPartitionLink)),
    "Receives from": list(senders.map((sender) => networkLink(sender.name))),
  });
}

/**
 * A table with the first rows of a list, which says so if there are more.
 * @param {{ element: HTMLElement, update: (rows: object[]) => void }} table
 * @param {{ path: string, field: string, command: string }} list
 * @param {{ network: string } | { partition: string }} scope
 */
export function firstPage(table, { path, field, command }, scope) {
  const more = el("p", { class: "soft", hidden: true }, `These are the first ${number(FIRST)}. `, el("code", {}, command), " lists all.");
  const refresh = async (/** @type {AbortSignal} */ signal) => {
    const page = await call(path, { ...scope, page_size: FIRST }, signal).catch(orIfMissing({}));
    table.update(page[field] ?? []);
    more.hidden = !page.next_page_token;
  };
  return { element: el("div", {}, table.element, more), refresh };
}
