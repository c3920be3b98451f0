// The list of partitions, with counts by state, a filter and a search by key.
//
// It reads only as many routes as it shows, unless the user asks for all, or filters by something that the coordinator cannot.

import { partitionLink, readQuery, writeQuery } from "./addresses.js";
import { call, orIfMissing, poll } from "./api.js";
import { STATES, readCensus, total, totalCounts } from "./census.js";
import { reportStopped } from "./contact.js";
import { count, el, naturalOrder, number, unitNames, update } from "./dom.js";
import { stateLabel } from "./states.js";
import { Table, matcher } from "./table.js";

/**
 * @typedef {{ state: string, worker: string, filter: string, key: string }} Query An empty field selects everything.
 * @typedef {import("./census.js").NetworkCensus} NetworkCensus
 */

/** How many partitions are read until the user asks for all. */
const FIRST = 500;
/** A search starts when the typing has paused for this long. */
const TYPING_MS = 200;

/** @type {(route: any) => string} */
export const standbyNames = (route) => route.standbys.map(({ worker, ready }) => (ready ? worker : `${worker} (catching up)`)).join(", ");

/** @type {(query: Record<string, string>) => Query} The address also has the filters of other lists. */
const ownFilters = ({ state = "", worker = "", filter = "", key = "" }) => ({ state, worker, filter, key });

/** @type {import("./table.js").Column[]} */
const COLUMNS = [
  { name: "Partition", value: (route) => route.partition, cell: (route) => partitionLink(route.partition) },
  { name: "State", value: (route) => route.state, cell: (route) => stateLabel(route.state) },
  { name: "Owner", value: (route) => route.owner?.worker },
  { name: "Token", value: (route) => route.owner && route.token },
  { name: "Address", value: (route) => route.owner?.address, isOptional: true },
  { name: "Units", value: (route) => unitNames(route.units), isOptional: true },
  { name: "Standbys", value: standbyNames, isOptional: true },
  { name: "Keys still in", value: (route) => (route.served_by === route.partition ? "" : route.served_by), isOptional: true },
  { name: "Moving to", value: (route) => route.moving_to, isOptional: true },
  { name: "Reason", value: (route) => route.reason, isProse: true, isOptional: true },
  { name: "Error", value: (route) => route.error, isProse: true, isOptional: true },
];

export class RouteList {
  #network;
  #signal;
  /** @type {Query} */
  #query = ownFilters(readQuery());
  #limit = FIRST;
  #reading = new AbortController();
  #table = new Table(COLUMNS, {
    key: (route) => route.partition, version: (route) => `${route.state} ${route.token}`, empty: "", hasTools: false, pageSize: 25,
  });
  #states = new Map(["", ...Object.keys(STATES)].map((state) => [state, this.#stateButton(state)]));
  #keyField = this.#field("key", "Find a shard by key or name");
  #workerButton = el("button", { title: "Show the partitions of all workers", onclick: () => this.select({ worker: "" }) });
  #extent = el("div", { class: "tools", id: "extent", role: "status" }, el("span", { class: "soft" }, "Loading…"));

  /**
   * @param {string} network Empty: all.
   * @param {AbortSignal} signal
   */
  constructor(network, signal) {
    this.#network = network;
    this.#signal = signal;
    this.element = el("div", { id: "routes" },
      el("div", { class: "tools states", id: "states", role: "group", "aria-label": "Partitions by state" }, [...this.#states.values()]),
      el("div", { class: "tools" }, this.#field("filter", "Filter by id, owner or error"), this.#keyField, this.#workerButton),
      this.#extent, this.#table.element);
    this.select({});
  }

  /** @param {Partial<Query>} change */
  select(change) {
    // The address may already be that of another view.
    if (this.#signal.aborted) return;
    Object.assign(this.#query, change);
    writeQuery(this.#query);
    for (const [state, button] of this.#states) button.setAttribute("aria-pressed", String(state === this.#query.state));
    this.#workerButton.hidden = !this.#query.worker;
    this.#workerButton.textContent = `Owner ${this.#query.worker} ✕`;
    this.#table.rewind();
    this.#read(FIRST);
  }

  /** @param {string} state Empty: all. */
  #stateButton(state) {
    return el("button", { "data-state": state, onclick: () => this.select({ state }) }, el("strong", {}, "–"), ` ${state || "in all"}`);
  }

  /**
   * @param {"filter" | "key"} name
   * @param {string} label
   */
  #field(name, label) {
    let timer = 0;
    const oninput = ({ target }) => {
      clearTimeout(timer);
      timer = setTimeout(() => this.select({ [name]: target.value }), TYPING_MS);
    };
    return el("input", { type: "search", name, value: this.#query[name], placeholder: label, "aria-label": label, oninput });
  }

  /** @param {number} limit */
  async #read(limit) {
    this.#limit = limit;
    this.#reading.abort();
    this.#reading = new AbortController();
    const signal = AbortSignal.any([this.#signal, this.#reading.signal]);
    try {
      await poll(() => this.#refresh(signal), signal);
    } catch (error) {
      reportStopped(error, signal);
    }
  }

  /** @param {AbortSignal} signal */
  async #refresh(signal) {
    const query = this.#query;
    const census = await readCensus(this.#network, signal);
    const counts = totalCounts(census);
    const { routes, hasMore } = query.key ? await findKey(census, query.key, signal) : await scan(census, query, this.#limit, signal);
    signal.throwIfAborted();

    for (const [state, button] of this.#states) {
      button.firstChild.textContent = number(state ? counts[state] : total(counts));
      button.firstChild.className = counts[state] > 0 ? STATES[state] : "";
    }
    this.#keyField.hidden = !query.key && !census.some((network) => network.isShardSet);
    // In numerical order, a partial list would seem to have gaps.
    if (!hasMore) routes.sort((one, other) => naturalOrder(one.partition, other.partition));
    this.#table.update(routes);

    const extent = [el("span", { class: "soft" }, describeExtent(query, counts, { shown: routes.length, hasMore }))];
    if (hasMore) extent.push(el("button", { onclick: () => this.#read(Infinity) }, "Load all"));
    update(this.#extent, extent);
  }
}

/**
 * The route of a key in each shard set. In a named set, a key is the name of a shard. Otherwise the coordinator hashes it.
 * @param {NetworkCensus[]} census
 * @param {string} key
 * @param {AbortSignal} signal
 */
async function findKey(census, key, signal) {
  const routes = [];
  // Not every key is a valid name.
  const orNone = (error) => ([400, 404].includes(error.status) ? { routes: [] } : Promise.reject(error));
  for (const { name } of census.filter((network) => network.isShardSet)) {
    const found = await call("partition/list-routes", { network: name, key }, signal).catch(orNone);
    routes.push(...found.routes);
  }
  return { routes, hasMore: false };
}

/**
 * The first `limit` routes that match. It skips the networks that have no partition in the wanted state.
 * @param {NetworkCensus[]} census
 * @param {Query} query
 * @param {number} limit
 * @param {AbortSignal} signal
 */
async function scan(census, { state, worker, filter }, limit, signal) {
  const matchesText = matcher(COLUMNS, filter);
  const isWanted = (route) => (!state || route.state === state) && matchesText(route);
  const routes = [];
  for (const { name, counts } of census) {
    if (state && counts[state] === 0) continue;
    // Holds take a pass over the cluster.
    const needsReasons = state !== "serving" && counts.serving < total(counts);
    let token = "";
    do {
      // One more than the limit shows whether the list is complete.
      const request = { network: name, worker: worker || undefined, with_holds: needsReasons, page_size: FIRST + 1, page_token: token };
      const page = await call("partition/list-routes", request, signal).catch(orIfMissing({ routes: [] }));
      routes.push(...withReasons(page).filter(isWanted));
      if (routes.length > limit) return { routes: routes.slice(0, limit), hasMore: true };
      token = page.next_page_token;
    } while (token);
  }
  return { routes, hasMore: false };
}

/**
 * The routes of a page. Those that are not served have the coordinator's `reason`, which is their first hold.
 * @param {{ routes: any[], holds?: any[] }} page
 */
function withReasons({ routes, holds = [] }) {
  const byPartition = Map.groupBy(holds, (hold) => hold.partition);
  return routes.map((route) => (route.state === "serving" ? route : { ...route, reason: byPartition.get(route.partition)?.[0].text }));
}

/**
 * Says which partitions the table has.
 * @param {Query} query
 * @param {import("./census.js").Counts} counts
 * @param {{ shown: number, hasMore: boolean }} result
 */
function describeExtent({ state, worker, filter, key }, counts, { shown, hasMore }) {
  if (total(counts) === 0) return "No partitions. Create some with `quorate shards create NAME COUNT`, or `quorate shards add SET NAME`.";
  if (key && shown === 0) return `No shard has the name “${key}”.`;
  if (key) return `The shard of the key “${key}”${shown > 1 ? " in each shard set" : ""}, regardless of the filters.`;
  if (!hasMore) return state || worker || filter ? `${number(shown)} of ${count(total(counts), "partition")} match.` : `${count(shown, "partition")}.`;

  const all = worker || filter ? "the matching" : number(state ? counts[state] : total(counts));
  return `${number(shown)} of ${all} partitions are loaded: the first in alphabetical order.`;
}
