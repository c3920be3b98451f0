// Follows each partition that a worker has lost until it has a new owner. Pure.
//
// A partition that was being released looks the same whether its owner has released it or has died. It counts as lost if its
// worker was lost at that revision, or lost other partitions with it.

/**
 * @typedef {object} Loss Partitions that one worker lost at one revision.
 * @property {string} owner
 * @property {number} timeMs
 * @property {number} count
 * @property {number} waiting How many of them have not had an owner since.
 * @property {number} assignedMs When the last of them got a new owner. 0: none has.
 *
 * @typedef {Pick<Loss, "count" | "waiting" | "assignedMs">} Group
 * @typedef {{ owner: string, revision: number, timeMs: number, releasing: Group, held: Group }} Departure
 */

/** The oldest departures beyond this number are dropped, so that an open page does not grow. */
const DEPARTURES_MAX = 20_000;

export class Losses {
  /** @type {Departure[]} Oldest first. */
  #departures = [];
  /** @type {Map<string, Group>} By the partitions that have had no owner since their departure. */
  #waiting = new Map();
  #lostWorkers;

  /** @param {Map<number, string[]>} lostWorkers The workers whose sessions ended, by revision. It may grow later. */
  constructor(lostWorkers) {
    this.#lostWorkers = lostWorkers;
  }

  /** @param {import("./replay.js").Step} step Changes of partitions. */
  apply({ revision, time_ms: timeMs, changes }) {
    /** @type {Map<string, Departure>} */
    const departures = new Map();
    for (const { key, previous, value } of changes) {
      const isDeleted = !value || value.state === "deleted";
      if (previous?.owner && !isDeleted && value.session !== previous.session) {
        const { owner } = previous;
        if (!departures.has(owner)) departures.set(owner, { owner, revision, timeMs, releasing: emptyGroup(), held: emptyGroup() });
        const group = departures.get(owner)[previous.state === "assigned" ? "held" : "releasing"];
        group.count += 1;
        group.waiting += 1;
        this.#waiting.set(key, group);
      }

      const group = this.#waiting.get(key);
      if (group && (isDeleted || value.owner)) {
        this.#waiting.delete(key);
        group.waiting -= 1;
        if (!isDeleted) group.assignedMs = timeMs;
      }
    }
    this.#departures.push(...departures.values());
    this.#departures.splice(0, this.#departures.length - DEPARTURES_MAX);
  }

  /** @returns {Loss[]} Oldest first. */
  all() {
    const isLoss = (/** @type {Departure} */ { owner, revision, held }) => held.count > 0 || this.#lostWorkers.get(revision)?.includes(owner);
    return this.#departures.filter(isLoss).map(({ owner, timeMs, releasing, held }) => ({
      owner,
      timeMs,
      count: releasing.count + held.count,
      waiting: releasing.waiting + held.waiting,
      assignedMs: Math.max(releasing.assignedMs, held.assignedMs),
    }));
  }
}

/** @type {() => Group} */
const emptyGroup = () => ({ count: 0, waiting: 0, assignedMs: 0 });
