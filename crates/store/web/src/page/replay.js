// Replays the cluster's history of changes, and chooses how far back to go. All of it needs a quorum.
//
// The history of a large cluster has a change for every grant, and can only be read forward. So its partitions are
// replayed only from the last failover on, unless the user asks for more.

import { callCoordinator, retry } from "./api.js";
import { watch } from "./streams.js";

/**
 * @typedef {object} Step An event of a watch.
 * @property {number} revision
 * @property {any[]} changes Empty if the step only reports progress.
 * @property {number} [time_ms]
 * @property {any[]} [notices]
 * @property {string} [account]
 * @property {string} [label]
 * @property {string} [reason]
 */

/** The start of a replay that leaves nothing out. */
export const WHOLE_HISTORY = 1;
/** Up to this many partitions, a replay also covers the last `REVISIONS`. */
const FEW_PARTITIONS = 1_000;
const REVISIONS = 20_000;
/** Workers that go within this time of the last one belong to the same failover. */
export const FAILOVER_MS = 60_000;
const DEPARTURES = ["worker_lost", "worker_left", "worker_draining"];

/**
 * Calls `onStep` once for each revision from `from` on, until `signal` is aborted.
 * @param {number} from
 * @param {object} filter
 * @param {(step: Step) => void} onStep
 * @param {AbortSignal} signal
 */
export function replay(from, filter, onStep, signal) {
  let revision = -1;
  return watch({ from_revision: from, with_previous: true, filter }, (step) => {
    // A stream that was cut within a message repeats that message.
    if (step.changes.length > 0 && step.revision <= revision) return;
    revision = Math.max(revision, step.revision);
    onStep(step);
  }, signal);
}

/**
 * Runs a replay, and starts it again at the oldest retained revision whenever its position has been compacted.
 * @param {number} from
 * @param {(from: number) => Promise<void>} work
 */
export async function withinHistory(from, work) {
  for (let start = from; ; ) {
    try {
      return await work(start);
    } catch (error) {
      if (!error.oldest) throw error;
      start = error.oldest;
    }
  }
}

/**
 * All retained notices about some kinds of records, up to the present `revision`.
 * @param {string[]} kinds
 * @param {AbortSignal} signal
 */
export async function readNotices(kinds, signal) {
  const { revision } = await retry(() => callCoordinator("cluster/status", {}, signal), signal);
  const notices = [];
  if (kinds.length === 0) return { notices, revision };

  const done = new AbortController();
  const collect = (/** @type {Step} */ step) => {
    if (step.revision <= revision) notices.push(...(step.notices ?? []));
    if (step.revision >= revision) done.abort();
  };
  await withinHistory(WHOLE_HISTORY, (from) => replay(from, { kinds }, collect, AbortSignal.any([signal, done.signal])));
  signal.throwIfAborted();
  return { notices, revision };
}

/**
 * The revision from which the changes of partitions are replayed.
 * @param {{ notices: any[], revision: number }} past The result of `readNotices`, with those of workers.
 * @param {number} partitions
 */
export function chooseStart({ notices, revision }, partitions) {
  const departures = notices.filter((notice) => DEPARTURES.includes(notice.type));
  const lastMs = Date.parse(departures.at(-1)?.time);
  const failover = departures.find((notice) => lastMs - Date.parse(notice.time) <= FAILOVER_MS);
  const recent = partitions > FEW_PARTITIONS ? revision + 1 : Math.max(WHOLE_HISTORY, revision - REVISIONS);
  return Math.min(recent, failover?.revision ?? Infinity);
}
