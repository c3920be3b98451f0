// How many partitions each worker has owned over time. Pure.
//
// It knows the present numbers and the changes that led to them, and computes the past backward from those.

import { naturalOrder } from "./dom.js";
import { Losses } from "./losses.js";

/**
 * @typedef {object} Lane
 * @property {string} owner A worker, or `NO_OWNER`.
 * @property {number} initial Its partitions before the first point.
 * @property {number} present
 * @property {{ timeMs: number, count: number }[]} points The count from each time on, oldest first.
 * @property {import("./losses.js").Loss[]} losses When it lost partitions that it had not released, oldest first.
 */

export const NO_OWNER = "";
/** The oldest revisions beyond this number are dropped, so that an open page does not grow. */
const REVISIONS_MAX = 20_000;

export class Ownership {
  #counts;
  #countedAt;
  /** @type {{ timeMs: number, gains: Map<string, number> }[]} */
  #revisions = [];
  #losses;

  /**
   * @param {Map<string, number>} counts Partitions by owner.
   * @param {number} revision The revision of `counts`.
   * @param {Map<number, string[]>} lostWorkers See `Losses`.
   */
  constructor(counts, revision, lostWorkers) {
    this.#losses = new Losses(lostWorkers);
    this.#counts = new Map([[NO_OWNER, 0], ...counts]);
    this.#countedAt = revision;
    /** Whether all changes up to that revision have arrived. Until then the past is unknown. */
    this.isComplete = false;
  }

  /** @returns {number | undefined} */
  get firstChangeMs() {
    return this.#revisions[0]?.timeMs;
  }

  /** @returns {number | undefined} */
  get lastChangeMs() {
    return this.#revisions.at(-1)?.timeMs;
  }

  /** @param {import("./replay.js").Step} step */
  apply(step) {
    const { revision, time_ms: timeMs, changes } = step;
    this.#losses.apply(step);
    this.isComplete ||= revision >= this.#countedAt;
    const gains = new Map();
    for (const { kind, previous, value } of changes) {
      if (kind !== "partition" || ownerOf(previous) === ownerOf(value)) continue;
      if (previous) add(gains, ownerOf(previous), -1);
      if (value) add(gains, ownerOf(value), 1);
    }
    if (gains.size === 0) return;

    for (const [owner, gain] of gains) add(this.#counts, owner, revision > this.#countedAt ? gain : 0);
    this.#revisions.push({ timeMs, gains });
    if (this.#revisions.length > REVISIONS_MAX) this.#revisions.shift();
  }

  /** @returns {Lane[]} `NO_OWNER` first, then the workers by their last loss, by whether they have changed, and by name. */
  lanes() {
    const lanes = new Map([...this.#counts].map(([owner, count]) => [owner, { owner, initial: count, present: count, points: [], losses: [] }]));
    for (const { timeMs, gains } of this.isComplete ? this.#revisions.toReversed() : []) {
      for (const [owner, gain] of gains) {
        const lane = lanes.get(owner);
        lane.points.push({ timeMs, count: lane.initial });
        lane.initial -= gain;
      }
    }
    for (const loss of this.isComplete ? this.#losses.all() : []) lanes.get(loss.owner)?.losses.push(loss);
    for (const lane of lanes.values()) lane.points.reverse();

    const lastLossMs = (lane) => lane.losses.at(-1)?.timeMs ?? 0;
    const [unowned, ...workers] = lanes.values();
    workers.sort((one, other) => lastLossMs(other) - lastLossMs(one)
      || Math.sign(other.points.length) - Math.sign(one.points.length)
      || naturalOrder(one.owner, other.owner));
    return [unowned, ...workers];
  }
}

/** @type {(partition: any) => string | null} Null if the partition does not exist. */
export const ownerOf = (partition) => (partition ? partition.owner ?? NO_OWNER : null);

/** @type {(counts: Map<string, number>, owner: string, amount: number) => void} */
function add(counts, owner, amount) {
  counts.set(owner, (counts.get(owner) ?? 0) + amount);
}
