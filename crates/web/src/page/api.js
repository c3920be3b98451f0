// Calls, polls and streams that continue after a lost connection, and local reads while there is no quorum.

import { failOver, hasQuorum, report } from "./contact.js";
import { el } from "./dom.js";

/** The first and the longest backoff between attempts to reach a coordinator. */
const PAUSE_MS = [250, 4_000];
/** A connection that is silent for this long is lost: streams report progress every second. */
const SILENT_MS = 8_000;
/** Time limit of a call. */
const CALL_MS = 15_000;
/** Items in one page of a list. */
const PAGE_SIZE = 2_000;
/** The shortest pause between polls. A slow poll is followed by a longer one, to limit the load of an open tab. */
const POLL_MS = 1_500;
const POLL_PAUSE_FACTOR = 4;

/** Relative, since a proxy may serve the UI below any path. */
const API = new URL("../v1/", import.meta.url);
/** Includes the path: one origin may serve several clusters. */
const TOKEN = `quorate-token ${API.pathname}`;

export const hasToken = () => sessionStorage.getItem(TOKEN) !== null;

export function signOut() {
  sessionStorage.removeItem(TOKEN);
  location.reload();
}

const wait = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** An error response. */
class Refused extends Error {
  constructor(status, details) {
    super(details.error ?? `HTTP status ${status}`);
    this.status = status;
    this.reason = details.reason;
    this.field = details.field;
    this.oldest = details.oldest;
  }
}

/** Whether a retry would fail again. */
const isPermanent = (error) => error instanceof Refused && [400, 403, 404, 501].includes(error.status);

async function send(path, body, signal) {
  const headers = { "Content-Type": "application/json" };
  const token = sessionStorage.getItem(TOKEN);
  if (token) headers.Authorization = `Bearer ${token}`;
  const answer = await fetch(new URL(path, API), { method: "POST", headers, body: JSON.stringify(body), signal });
  if (answer.ok) return answer;
  const details = await answer.json().catch(() => ({}));
  // The user may have entered a token while this call was in flight.
  if (answer.status === 401 && token === sessionStorage.getItem(TOKEN)) await askForToken(details.error);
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

/** Makes a call as it is given, for requests that have no read options. */
export async function callCoordinator(path, body = {}, signal) {
  for (;;) {
    try {
      return await (await send(path, body, AbortSignal.any([AbortSignal.timeout(CALL_MS), ...(signal ? [signal] : [])]))).json();
    } catch (error) {
      if (!(error instanceof Refused) || error.status !== 401) throw error;
    }
  }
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

async function backOff(source, error, pause) {
  const isReachable = error instanceof Refused;
  report(source, { isReachable, message: isReachable ? error.message : "the coordinator is unreachable" });
  await failOver();
  await wait(pause);
}

let asking = null;

/** Asks for a token, once for all pending calls. */
function askForToken(why) {
  asking ??= new Promise((resolve) => {
    const field = el("input", { type: "password", autocomplete: "off", required: true, pattern: "\\s*[!-~]+\\s*", "aria-label": "Token" });
    const form = el("form", {
      onsubmit: (event) => {
        event.preventDefault();
        sessionStorage.setItem(TOKEN, field.value.trim());
        dialog.close();
      },
    }, el("h1", {}, "Sign in"), hasToken() ? el("p", { class: "bad" }, why ?? "") : null,
    el("p", {}, "Enter a token. ", el("code", {}, "quorate account token NAME"), " creates one. It is kept until you close this tab."),
    el("p", {}, field), el("button", {}, "Sign in"));
    const dialog = el("dialog", { onclose: () => {
      dialog.remove();
      asking = null;
      resolve();
    } }, form);
    document.body.append(dialog);
    dialog.showModal();
  });
  return asking;
}

/**
 * Calls `onEvent` with each event of a stream, until `signal` is aborted. After a lost connection the stream resumes, or
 * restarts if it has no event ids. It is closed while the tab is hidden.
 */
export async function follow(path, body, onEvent, signal) {
  const source = {};
  signal.addEventListener("abort", () => report(source));
  let resume = null;
  let pause = PAUSE_MS[0];
  while (!signal.aborted) {
    await visible(signal);
    let failure = new Error("the stream ended");
    const connection = new AbortController();
    const end = () => connection.abort();
    const hidden = () => document.hidden && end();
    signal.addEventListener("abort", end);
    document.addEventListener("visibilitychange", hidden);
    try {
      const start = resume ? { resume, snapshot: null, from_revision: null } : {};
      const silence = setTimeout(end, CALL_MS);
      const answer = await send(path, { ...body, ...start }, connection.signal).finally(() => clearTimeout(silence));
      for await (const event of events(answer.body, end)) {
        if (event.type === "error") throw new Refused(0, event.data);
        report(source);
        pause = PAUSE_MS[0];
        resume = event.id ?? resume;
        onEvent(event.data);
      }
    } catch (error) {
      if (signal.aborted) return;
      if (isPermanent(error) || error.reason === "COMPACTED") {
        report(source);
        throw error;
      }
      if (error instanceof Refused && error.status === 401) continue;
      failure = error;
    } finally {
      signal.removeEventListener("abort", end);
      document.removeEventListener("visibilitychange", hidden);
    }
    if (signal.aborted || document.hidden) continue;
    await backOff(source, failure, pause);
    pause = Math.min(pause * 2, PAUSE_MS[1]);
  }
}

function visible(signal) {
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

/** Reads server-sent events. Calls `end` when there is none for too long. */
async function* events(body, end) {
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  let pieces = [];
  for (;;) {
    const silence = setTimeout(end, SILENT_MS);
    const { value, done } = await reader.read().finally(() => clearTimeout(silence));
    if (done) return;
    // A large event arrives in many chunks, which are joined only once.
    const isEnd = value.includes("\n\n") || (value.startsWith("\n") && pieces.at(-1)?.endsWith("\n"));
    pieces.push(value);
    if (!isEnd) continue;
    const blocks = pieces.join("").split("\n\n");
    pieces = [blocks.pop()];
    for (const block of blocks) {
      const event = { type: "message" };
      for (const line of block.split("\n")) {
        const colon = line.indexOf(": ");
        const [name, text] = [line.slice(0, colon), line.slice(colon + 2)];
        if (name === "id") event.id = text;
        if (name === "event") event.type = text;
        if (name === "data") event.data = JSON.parse(text);
      }
      yield event;
    }
  }
}
