// Counts the partitions of each network by state.

import { callList, orIfMissing } from "./api.js";

/**
 * @typedef {Record<string, number>} Counts Partitions by the state of their routes.
 * @typedef {{ name: string, isShardSet: boolean, workers: number, counts: Counts }} NetworkCensus
 */

/** @type {Record<string, import("./dom.js").Level>} The states of a route, in the order in which they are shown. */
export const STATES = { serving: "good", loading: "warn", releasing: "warn", unowned: "bad", failed: "bad" };

/**
 * The coordinator counts a shard set's states. It has no such summary for a dataflow network, so those routes are read.
 * @param {string} only The name of a network, or empty for all that the account may read.
 * @param {AbortSignal} signal
 * @returns {Promise<NetworkCensus[]>}
 */
export async function readCensus(only, signal) {
  const { sets, networks } = await listNetworks(only, signal);
  const census = sets.map(ofShardSet);
  for (const { name } of networks) {
    const { routes } = await callList("partition/list-routes", { network: name }, signal).catch(orIfMissing({ routes: [] }));
    const owners = new Set(routes.flatMap((route) => route.owner?.worker ?? []));
    const counts = countsOf((state) => routes.filter((route) => route.state === state).length);
    census.push({ name, isShardSet: false, workers: owners.size, counts });
  }
  return census;
}

/**
 * The summaries of shard `sets`, and of dataflow `networks`.
 * @param {string} only The name of a network, or empty for all.
 * @param {AbortSignal} signal
 */
export async function listNetworks(only, signal) {
  const [{ networks }, { shard_sets: sets }] = await Promise.all([
    callList("network/list", {}, signal),
    callList("partition/list-shard-sets", {}, signal).catch(orIfMissing({ shard_sets: [] })),
  ]);
  const isWanted = ({ name }) => !only || name === only;
  return { sets: sets.filter(isWanted), networks: networks.filter(isWanted) };
}

/** @type {(set: any) => NetworkCensus} */
export const ofShardSet = (set) => ({ name: set.name, isShardSet: true, workers: set.workers, counts: countsOf((state) => set[state]) });

/** @type {(census: NetworkCensus[]) => Counts} */
export const totalCounts = (census) => countsOf((state) => census.reduce((sum, { counts }) => sum + counts[state], 0));

/** @type {(counts: Counts) => number} */
export const total = (counts) => Object.values(counts).reduce((sum, amount) => sum + amount, 0);

/** @type {(countOf: (state: string) => number) => Counts} */
const countsOf = (countOf) => Object.fromEntries(Object.keys(STATES).map((state) => [state, countOf(state)]));
