// Whether the data on the page is live, and failover to another coordinator when it is not. Must not know the API.

/** How long the data may be stale before the UI fails over. */
const GIVE_UP_MS = 3_000;

const WITHOUT_QUORUM = "Workers that reach no leader stop serving when their session's TTL has passed, whatever is shown below. "
  + "Start the coordinators that are down, or repair the network between them.";

/**
 * @typedef {object} Failure Why a poll or stream fails.
 * @property {string} message
 * @property {boolean} isReachable False if the UI should fail over.
 * @property {string} [title] For a failure that is not a lost connection. Its `message` is then a whole sentence.
 *
 * @typedef {object} Coordinator What the coordinator of this page says about itself.
 * @property {number} id
 * @property {number} revision
 * @property {boolean} hasLeader
 * @property {string | null} stall Why it gets no new log entries, although it has a leader.
 *
 * @typedef {object} Staleness
 * @property {string} title
 * @property {string} cause
 * @property {number} sinceMs When this page noticed it.
 */

const changes = new EventTarget();
/** @type {Map<object, Failure>} By source: one that works must not hide another that does not. */
const failures = new Map();
/** @type {Coordinator | null} */
let coordinator = null;
/** @type {number | null} */
let staleSinceMs = null;
let hasSeenQuorum = false;
/** @type {string[]} The origins of the other coordinators' UIs. */
let others = [];

/** Whether linearizable reads and watches can succeed. Otherwise only local reads do. */
export const hasQuorum = () => coordinator === null || (coordinator.hasLeader && !coordinator.stall);

/**
 * Calls `listener` whenever `staleness` or `hasQuorum` may have changed.
 * @param {() => void} listener
 * @param {AbortSignal} [signal]
 */
export const onContact = (listener, signal) => changes.addEventListener("change", listener, { signal });

/** @returns {Staleness | null} Why the page shows only the last known state, or null while it is live. */
export function staleness() {
  const stale = (title, cause) => ({ title, cause, sinceMs: staleSinceMs });
  const failure = unreachable() ?? (hasQuorum() ? [...failures.values()][0] : null);
  if (failure?.title) return stale(failure.title, failure.message);
  if (failure) return stale("Connection lost", `Retrying: ${failure.message}.`);
  if (hasQuorum()) return null;

  const { id, revision, stall } = coordinator;
  if (stall) return stale("Replication stalled", `Member ${id} stays at revision ${revision}: ${stall}.`);
  return stale("No quorum", `Member ${id} has no leader, and stays at revision ${revision}. ${WITHOUT_QUORUM}`);
}

/** @param {Coordinator} reported */
export function setCoordinator(reported) {
  coordinator = reported;
  hasSeenQuorum ||= hasQuorum();
  notify();
}

/**
 * Records the failure of a poll or stream, or without one that it works or has ended.
 * @param {object} source
 * @param {Failure} [failure]
 */
export function report(source, failure) {
  if (failure) failures.set(source, failure);
  else if (!failures.delete(source)) return;
  notify();
}

/**
 * Marks the page as stale because a part of it has stopped updating, until `signal` is aborted.
 * @param {Error} error
 * @param {AbortSignal} signal
 */
export function reportStopped(error, signal) {
  if (signal.aborted) return;
  report(signal, { title: "Not updating", message: `The page has stopped reading: ${error.message}.`, isReachable: true });
  signal.addEventListener("abort", () => report(signal));
}

/** The URLs of the current view on the other coordinators. */
export const otherPages = () => others.map((page) => `${page}/${location.hash}`);

/**
 * Records the coordinators' origins. Behind a proxy or tunnel they are ignored: the browser may not reach them.
 * @param {string[]} pages
 */
export function setPages(pages) {
  const known = pages.filter((page) => page);
  const isLikeOwn = ({ protocol, port }) => protocol === location.protocol && port === location.port;
  const isDirect = location.pathname === "/" && known.some((page) => isLikeOwn(new URL(page)));
  others = isDirect ? known.filter((page) => page !== location.origin) : [];
}

/** Switches to the UI of a reachable coordinator, once this one has been unreachable or without a quorum for long enough. */
export async function failOver() {
  if (staleSinceMs === null || Date.now() - staleSinceMs < GIVE_UP_MS) return;
  // A page that never had a quorum stays. Otherwise the members of a minority would pass it on to each other forever.
  const hasLostQuorum = hasSeenQuorum && !hasQuorum();
  if (!hasLostQuorum && !unreachable()) return;

  for (const page of others) {
    try {
      await fetch(`${page}/ready`, { mode: "no-cors", signal: AbortSignal.timeout(1_000) });
      location.replace(`${page}/${location.hash}`);
      return;
    } catch {
      // Try the next one.
    }
  }
}

const unreachable = () => [...failures.values()].find((failure) => !failure.isReachable);

function notify() {
  const isStale = failures.size > 0 || !hasQuorum();
  staleSinceMs = isStale ? staleSinceMs ?? Date.now() : null;
  changes.dispatchEvent(new Event("change"));
}
