// Streams that continue after a lost connection.
//
// Over HTTP/1, all windows of a browser share six connections to a coordinator, and an open stream occupies one. So a stream
// there is read only until it has caught up, and is resumed a second later. Over HTTP/2 it stays open.

import { CALL_MS, PAUSE_MS, Refused, backOff, callCoordinator, isPermanent, send, visible, wait } from "./api.js";
import { report } from "./contact.js";

/** @typedef {{ type: string, id?: string, data?: any }} ServerEvent */

/** A connection that is silent for this long is lost: streams report progress every second. */
const SILENT_MS = 8_000;
/** Over HTTP/1, the pause after a stream has caught up. */
const CATCH_UP_PAUSE_MS = 1_000;
/** Over HTTP/1, how soon after its last change a watch reports that it has caught up. The coordinator allows no less. */
const PROGRESS_MS = 100;

const [pageLoad] = /** @type {PerformanceNavigationTiming[]} */ (performance.getEntriesByType("navigation"));
const IS_MULTIPLEXED = ["h2", "h3"].includes(pageLoad?.nextHopProtocol);

/**
 * Calls `onEvent` with each event of a watch, until `signal` is aborted.
 * @param {object} request
 * @param {(event: any) => void} onEvent
 * @param {AbortSignal} signal
 */
export function watch(request, onEvent, signal) {
  /** @type {{ token: string, revision: number } | null} All changes up to here have arrived. */
  let position = null;

  return repeat(async (open, connection) => {
    const goal = IS_MULTIPLEXED ? Infinity : (await callCoordinator("cluster/status", {}, connection)).revision;
    if (position?.revision === goal) return;

    const start = position ? { resume: position.token, snapshot: undefined, from_revision: undefined } : {};
    const progress = IS_MULTIPLEXED ? {} : { progress_interval_ms: PROGRESS_MS };
    for await (const { id, data } of open("watch", { ...request, ...start, ...progress })) {
      if (id) position = { token: id, revision: data.revision };
      onEvent(data);
      if (id && data.revision >= goal) return;
    }
  }, signal);
}

/**
 * Calls `onMembers` every second with the health of all coordinators, until `signal` is aborted.
 * @param {(members: any[]) => void} onMembers
 * @param {AbortSignal} signal
 */
export function followVitals(onMembers, signal) {
  return repeat(async (open) => {
    for await (const { data } of open("cluster/vitals", {})) {
      onMembers(data.members);
      if (!IS_MULTIPLEXED) return;
    }
  }, signal);
}

/**
 * Runs `read` again and again while the tab is visible, until `signal` is aborted or an error is permanent.
 * @param {(open: (path: string, body: object) => AsyncIterable<ServerEvent>, connection: AbortSignal) => Promise<void>} read
 *   Returns when it has caught up. What it opens is closed then.
 * @param {AbortSignal} signal
 */
async function repeat(read, signal) {
  const source = {};
  let pause = PAUSE_MS[0];
  const succeed = () => {
    report(source);
    pause = PAUSE_MS[0];
  };
  signal.addEventListener("abort", succeed);

  while (!signal.aborted) {
    await visible(signal);
    const connection = new AbortController();
    const close = () => connection.abort();
    const ended = AbortSignal.any([signal, connection.signal]);
    document.addEventListener("visibilitychange", close, { signal: connection.signal });
    try {
      await read((path, body) => openStream(path, body, { signal: ended, onSilence: close, onEvent: succeed }), ended).finally(close);
      succeed();
      if (!signal.aborted) await wait(CATCH_UP_PAUSE_MS);
    } catch (error) {
      if (signal.aborted || document.hidden) continue;
      if (isPermanent(error) || error.reason === "COMPACTED") {
        report(source);
        throw error;
      }
      await backOff(source, error, pause);
      pause = Math.min(pause * 2, PAUSE_MS[1]);
    }
  }
}

/**
 * The events of a stream. It ends only with an error.
 * @param {string} path
 * @param {object} body
 * @param {{ signal: AbortSignal, onSilence: () => void, onEvent: () => void }} connection
 * @returns {AsyncGenerator<ServerEvent>}
 */
async function* openStream(path, body, { signal, onSilence, onEvent }) {
  const silence = setTimeout(onSilence, CALL_MS);
  const answer = await send(path, body, signal).finally(() => clearTimeout(silence));
  for await (const event of parseEvents(answer.body, onSilence)) {
    if (event.type === "error") throw new Refused(event.data.status, event.data);
    onEvent();
    yield event;
  }
  throw new Error("the stream ended");
}

/**
 * Reads server-sent events.
 * @param {ReadableStream} body
 * @param {() => void} onSilence Called when there is none for too long.
 * @returns {AsyncGenerator<ServerEvent>}
 */
async function* parseEvents(body, onSilence) {
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  /** @type {string[]} */
  let pieces = [];
  for (;;) {
    const silence = setTimeout(onSilence, SILENT_MS);
    const { value, done } = await reader.read().finally(() => clearTimeout(silence));
    if (done) return;
    // A large event arrives in many chunks, which are joined only once.
    const isEnd = value.includes("\n\n") || (value.startsWith("\n") && pieces.at(-1)?.endsWith("\n"));
    pieces.push(value);
    if (!isEnd) continue;
    const blocks = pieces.join("").split("\n\n");
    pieces = [blocks.pop()];
    yield* blocks.map(parseEvent);
  }
}

/** @param {string} block */
function parseEvent(block) {
  /** @type {ServerEvent} */
  const event = { type: "message" };
  for (const line of block.split("\n")) {
    const colon = line.indexOf(": ");
    const name = line.slice(0, colon);
    const text = line.slice(colon + 2);
    if (name === "id") event.id = text;
    if (name === "event") event.type = text;
    if (name === "data") event.data = JSON.parse(text);
  }
  return event;
}
