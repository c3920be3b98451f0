// One shard set: what its shards need, what they wait for, who owns them, and their connections.

import { call, orIfMissing, poll } from "./api.js";
import { el, facts, number, pairs, update } from "./dom.js";
import { holdTable } from "./explanation.js";
import { showPartitions } from "./partitions.js";
import { pathTable } from "./paths.js";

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
  const holds = firstPage(holdTable(), { path: "ownership/holds", field: "holds", command: "quorate partition holds" }, name);
  const paths = firstPage(pathTable(), { path: "connection/list-paths", field: "paths", command: "quorate connection list" }, name);
  place.append(details, partitions, holds.element, paths.element);

  const refresh = async () => {
    const [set] = await Promise.all([readSet(name, signal), holds.refresh(signal), paths.refresh(signal)]);
    update(details, set ? [describe(set)] : []);
  };
  return Promise.all([poll(refresh, signal), showPartitions(name, partitions, signal, access)]);
}

const describe = (set) => facts({
  "Each shard needs": pairs(set.needs),
  "Required labels": pairs(set.requires),
  Pool: set.pool,
  Tenant: set.tenant,
  "Sends to": set.sends_to.join(", "),
});

/**
 * A table with the first rows of a list, which says so if there are more.
 * @param {{ element: HTMLElement, update: (rows: object[]) => void }} table
 * @param {{ path: string, field: string, command: string }} list
 * @param {string} network
 */
function firstPage(table, { path, field, command }, network) {
  const more = el("p", { class: "soft", hidden: true },
    `These are the first ${number(FIRST)}. `, el("code", {}, `${command} --network ${network}`), " lists all.");
  const refresh = async (/** @type {AbortSignal} */ signal) => {
    const page = await call(path, { network, page_size: FIRST }, signal).catch(orIfMissing({}));
    table.update(page[field] ?? []);
    more.hidden = !page.next_page_token;
  };
  return { element: el("div", {}, table.element, more), refresh };
}
