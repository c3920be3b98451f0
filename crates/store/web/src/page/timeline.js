// Follows who owns the partitions of a cluster, a network or one partition, and keeps their picture current.

import { workerLink } from "./addresses.js";
import { call, callList, orIfMissing, retry } from "./api.js";
import { hasQuorum, staleness } from "./contact.js";
import { el, update } from "./dom.js";
import { Lanes } from "./lanes.js";
import { NO_OWNER, Ownership, ownerOf } from "./ownership.js";
import { WHOLE_HISTORY, chooseStart, readNotices, replay, withinHistory } from "./replay.js";

/** @typedef {{ network?: string, partition?: string }} Scope Neither: all that the account may read. */

const REDRAW_MS = 1_000;
/** The partitions of a larger shard set are counted by its workers, instead of being read. */
const READ_MAX = 1_000;

export class Timeline {
  #scope;
  #access;
  #lanes;
  /** @type {Ownership | null} */
  #ownership = null;
  /** @type {Map<number, string[]>} The workers whose sessions ended, by revision. */
  #lostWorkers = new Map();
  #openedMs = Date.now();
  #from = WHOLE_HISTORY;
  /** Aborted when the user asks for the whole history. */
  #recentOnly = new AbortController();
  #note = el("div", { class: "tools soft" });

  /**
   * @param {Scope} scope
   * @param {import("./access.js").Access} access
   * @param {(owner: string) => void} [onCount] What a click on the number of a lane does.
   */
  constructor(scope, access, onCount) {
    this.#scope = scope;
    this.#access = access;
    this.#lanes = new Lanes({ nameOf: (worker) => workerLink(worker, access), onCount });
    this.element = el("div", { id: "timeline" }, el("h2", {}, "Owners over time"), this.#lanes.element, this.#note);
  }

  /**
   * Runs until `signal` is aborted.
   * @param {AbortSignal} signal
   */
  async follow(signal) {
    const timer = setInterval(() => document.hidden || this.#draw(), REDRAW_MS);
    signal.addEventListener("abort", () => clearInterval(timer));
    await Promise.all([this.#followOwners(signal), this.#access.readsAll("workers") && this.#followWorkers(signal)]);
  }

  /** @param {AbortSignal} signal */
  #followWorkers(signal) {
    return withinHistory(WHOLE_HISTORY, (from) => replay(from, { kinds: ["worker"] }, ({ revision, notices = [] }) => {
      const lost = notices.filter((notice) => notice.type === "worker_lost");
      if (lost.length > 0) this.#lostWorkers.set(revision, lost.map((notice) => notice.subject));
    }, signal));
  }

  /** @param {AbortSignal} signal */
  async #followOwners(signal) {
    const { partitions, revision } = await this.#count(signal);
    if (!this.#scope.partition) {
      const past = await readNotices(this.#access.readsAll("workers") ? ["worker"] : [], signal);
      // No change after the count may be missed.
      this.#from = Math.min(chooseStart(past, partitions), revision + 1);
    }
    await this.#replay(AbortSignal.any([signal, this.#recentOnly.signal]), signal);
    if (signal.aborted) return;

    this.#from = WHOLE_HISTORY;
    await this.#count(signal);
    await this.#replay(signal, signal);
  }

  /**
   * @param {AbortSignal} until Ends the stream.
   * @param {AbortSignal} signal
   */
  #replay(until, signal) {
    let hasStarted = false;
    return withinHistory(this.#from, async (from) => {
      // After a gap in the changes, the counts may be wrong.
      if (hasStarted) await this.#count(signal);
      await replay(from, { kinds: ["partition"], ...this.#scope }, (step) => {
        hasStarted = true;
        const wasComplete = this.#ownership.isComplete;
        this.#ownership.apply(step);
        if (this.#ownership.isComplete && !wasComplete) this.#draw();
      }, until);
    });
  }

  /**
   * Starts again with the present owners, and returns the number of partitions and its revision.
   * @param {AbortSignal} signal
   */
  async #count(signal) {
    const { counts, revision } = await retry(() => countOwners(this.#scope, this.#access, signal), signal);
    this.#ownership = new Ownership(counts, revision, this.#lostWorkers);
    this.#draw();
    return { partitions: [...counts.values()].reduce((sum, amount) => sum + amount, 0), revision };
  }

  #draw() {
    if (!this.#ownership) return;
    // Time stands still where the knowledge ends.
    this.#lanes.draw(this.#ownership, { openedMs: this.#openedMs, nowMs: staleness()?.sinceMs ?? Date.now() });

    if (!this.#ownership.isComplete) {
      update(this.#note, [el("span", {}, hasQuorum() ? "Loading the history…" : "The history cannot be read without a quorum.")]);
    } else if (this.#from > WHOLE_HISTORY) {
      const button = el("button", { onclick: () => this.#recentOnly.abort() }, "Load the whole history");
      update(this.#note, [el("span", {}, "Earlier changes are not loaded."), button]);
    } else {
      update(this.#note, []);
    }
  }
}

/**
 * @param {Scope} scope
 * @param {import("./access.js").Access} access
 * @param {AbortSignal} signal
 * @returns {Promise<{ counts: Map<string, number>, revision: number }>} Partitions by owner.
 */
async function countOwners({ network, partition }, access, signal) {
  if (partition) {
    const { records, revision } = await call("store/range", { selector: { kind: "partition", key: partition } }, signal);
    return { counts: new Map(records.map((record) => [ownerOf(record.value), 1])), revision };
  }
  if (access.readsAll("workers") && (network ? await isLargeSet(network, signal) : access.readsAll("networks"))) return countByWorkers(network, signal);

  const { partitions, revision } = await callList("partition/list", { network }, signal).catch(orIfMissing({ partitions: [], revision: 0 }));
  const byOwner = [...Map.groupBy(partitions, ownerOf)];
  return { counts: new Map(byOwner.map(([owner, owned]) => [owner, owned.length])), revision };
}

/** @type {(selector: object, signal: AbortSignal) => Promise<number>} */
const countRecords = async (selector, signal) => (await call("store/range", { selector, count_only: true }, signal)).count;

/** @type {(name: string, signal: AbortSignal) => Promise<boolean>} */
const isLargeSet = async (name, signal) =>
  await countRecords({ kind: "set", key: name }, signal) > 0 && await countRecords({ kind: "partition", prefix: `${name}/` }, signal) > READ_MAX;

/**
 * The workers that own shards of a set. Such a worker owns nothing else.
 * @param {string} set
 * @param {{ owners: any[], revision: number }} all
 * @param {AbortSignal} signal
 */
async function ownersIn(set, { owners, revision }, signal) {
  const found = [];
  // The name alone does not decide: `carts.eu.a` may serve `carts` or `carts.eu`.
  for (const worker of owners.filter(({ name }) => name.startsWith(`${set}.`))) {
    const { routes } = await call("partition/list-routes", { network: set, worker: worker.name, at_revision: revision, page_size: 1 }, signal);
    if (routes.length > 0) found.push(worker);
  }
  return found;
}

/**
 * Counts partitions without reading them.
 * @param {string | undefined} set Empty: all partitions.
 * @param {AbortSignal} signal
 */
async function countByWorkers(set, signal) {
  const countAll = () => countRecords({ kind: "partition", prefix: set ? `${set}/` : "" }, signal);
  for (;;) {
    const all = await countAll();
    const { workers, revision } = await callList("worker/list", { without_loads: true }, signal);
    // The two calls read different revisions, so they fit together only if no partition came or went.
    if (all !== await countAll()) continue;

    let owners = workers.filter((worker) => worker.partitions > 0);
    if (set) owners = await ownersIn(set, { owners, revision }, signal);
    const owned = owners.reduce((sum, worker) => sum + worker.partitions, 0);
    return { counts: new Map([[NO_OWNER, all - owned], ...owners.map((worker) => [worker.name, worker.partitions])]), revision };
  }
}
