// Calls and polls that continue after a lost connection, and local reads while there is no quorum.

import { failOver, hasQuorum, report } from "./contact.js";
import { askForToken, readToken } from "./sign-in.js";

/** The first and the longest backoff between attempts to reach a coordinator. */
export const PAUSE_MS = [250, 4_000];
/** Time limit of a call. */
export const CALL_MS = 15_000;
/** Items in one page of a list. */
const PAGE_SIZE = 2_000;
/** The shortest pause between polls. A slow poll is followed by a longer one, to limit the load of an open tab. */
const POLL_MS = 1_500;
const POLL_PAUSE_FACTOR = 4;

/** Relative, since a proxy may serve the UI below any path. */
const API = new URL("../v1/", import.meta.url);

/** @type {(ms: number) => Promise<void>} */
export const wait = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** An error response. */
export class Refused extends Error {
  constructor(status, details) {
    super(details.error ?? `HTTP status ${status}`);
    this.status = status;
    this.reason = details.reason;
    this.field = details.field;
    this.oldest = details.oldest;
  }
}

/** Whether a retry would fail again. */
export const isPermanent = (error) => error instanceof Refused && [400, 403, 404, 501].includes(error.status);

/**
 * Sends a request. If the coordinator asks for a token, it never returns: the page is loaded again.
 * @param {string} path
 * @param {object} body
 * @param {AbortSignal} signal
 */
export async function send(path, body, signal) {
  const headers = new Headers({ "Content-Type": "application/json" });
  const token = readToken();
  if (token) headers.set("Authorization", `Bearer ${token}`);
  const answer = await fetch(new URL(path, API), { method: "POST", headers, body: JSON.stringify(body), signal });
  if (answer.ok) return answer;
  const details = await answer.json().catch(() => ({}));
  if (answer.status === 401) await askForToken(details.error);
  throw new Refused(answer.status, details);
}

/**
 * Reads the cluster's state. Without a quorum, that is the coordinator's own copy.
 * @param {string} path
 * @param {object} body
 * @param {AbortSignal} signal
 */
export const call = (path, body, signal) =>
  callCoordinator(path, hasQuorum() ? body : { ...body, read: { consistency: "local" } }, signal);

/**
 * Makes a call as it is given, for requests that have no read options.
 * @param {string} path
 * @param {object} [body]
 * @param {AbortSignal} [signal]
 */
export async function callCoordinator(path, body = {}, signal) {
  const answer = await send(path, body, AbortSignal.any([AbortSignal.timeout(CALL_MS), ...(signal ? [signal] : [])]));
  return answer.json();
}

/** Reads a list in pages at one revision, and joins them. If it cannot finish, `retry` and `poll` restart it. */
export async function callList(path, body, signal) {
  const page = (token) => call(path, { ...body, page_size: PAGE_SIZE, page_token: token }, signal);
  const list = await page("");
  for (let next = list; next.next_page_token; ) {
    next = await page(next.next_page_token);
    for (const [name, items] of Object.entries(next)) if (Array.isArray(items)) list[name].push(...items);
  }
  return list;
}

/** An error handler that returns `fallback` if the record has just been deleted. */
export const orIfMissing = (fallback) => (error) => (error.status === 404 ? fallback : Promise.reject(error));

/** Runs `work` until it succeeds or fails permanently, and returns its result. */
export async function retry(work, signal) {
  const source = {};
  try {
    for (let pause = PAUSE_MS[0]; ; pause = Math.min(pause * 2, PAUSE_MS[1])) {
      await visible(signal);
      signal.throwIfAborted();
      try {
        return await work();
      } catch (error) {
        // A list whose page token has expired starts again.
        if (signal.aborted || (isPermanent(error) && error.reason !== "COMPACTED")) throw error;
        console.warn(error);
        await backOff(source, error, pause);
      }
    }
  } finally {
    report(source);
  }
}

/** Runs `work` repeatedly while the tab is visible, until `signal` is aborted. */
export async function poll(work, signal) {
  while (!signal.aborted) {
    const tookMs = await retry(async () => {
      const began = performance.now();
      await work();
      return performance.now() - began;
    }, signal);
    if (!signal.aborted) await wait(Math.max(POLL_MS, POLL_PAUSE_FACTOR * tookMs));
  }
}

export async function backOff(source, error, pause) {
  const isReachable = error instanceof Refused;
  report(source, { isReachable, message: isReachable ? error.message : "the coordinator is unreachable" });
  await failOver();
  await wait(pause);
}

/**
 * Resolves when the tab is visible, or `signal` is aborted.
 * @param {AbortSignal} signal
 * @returns {Promise<void> | null}
 */
export function visible(signal) {
  if (!document.hidden) return null;
  return new Promise((resolve) => {
    const look = () => {
      if (document.hidden && !signal.aborted) return;
      document.removeEventListener("visibilitychange", look);
      signal.removeEventListener("abort", look);
      resolve();
    };
    document.addEventListener("visibilitychange", look);
    signal.addEventListener("abort", look);
  });
}
