// The current records of a change stream. A stream cannot start without a quorum, so they are then read from lists.

import { callList, retry } from "./api.js";
import { hasQuorum, onContact } from "./contact.js";
import { soon } from "./dom.js";
import { readAll } from "./store.js";
import { watch } from "./streams.js";

/** @typedef {{ kinds: string[], network?: string }} Filter */

/** The kinds that are not stored, with their lists and the field that has a row's key. */
const VIEWS = {
  route: { path: "partition/list-routes", field: "routes", key: "partition" },
  path: { path: "connection/list-paths", field: "paths", key: "connection" },
  grant: { path: "resource/list-grants", field: "grants", key: "id" },
};

/** Records by kind and key, kept up to date by a stream. */
export class Records {
  #kinds = new Map();
  /** The snapshot that is arriving. The old records stay until it is complete. */
  #snapshot = { revision: 0, records: [] };
  #changed;

  /** `onChange` is called before the next frame after something has changed. */
  constructor(onChange) {
    this.#changed = soon(onChange);
    this.isComplete = false;
  }

  /**
   * Follows the records that a filter selects, until `signal` is aborted.
   * @param {Filter} filter
   * @param {AbortSignal} signal
   */
  async follow(filter, signal) {
    const body = { snapshot: true, resync: true, filter };
    await Promise.all([watch(body, (step) => this.#apply(step), signal), this.#readWithoutQuorum(filter, signal)]);
  }

  /**
   * @param {Filter} filter
   * @param {AbortSignal} signal
   */
  async #readWithoutQuorum({ kinds, network }, signal) {
    await quorumLost(signal);
    if (this.isComplete) return;
    const lists = await retry(() => Promise.all(kinds.map((kind) => list(kind, network, signal))), signal);
    if (!this.isComplete) this.#replace(lists.flat());
  }

  /** @param {{ type: string, revision: number, changes: any[] }} step An event of the stream. */
  #apply({ type, revision, changes }) {
    if (type === "changes") {
      for (const change of changes) this.#store(change);
      this.#changed();
    }
    if (!type.startsWith("snapshot")) return;

    // A snapshot starts again after a lost connection.
    if (revision !== this.#snapshot.revision) this.#snapshot = { revision, records: [] };
    this.#snapshot.records.push(...changes);
    if (type === "snapshot_end") this.#replace(this.#snapshot.records.splice(0));
  }

  /** @param {any[]} records */
  #replace(records) {
    this.#kinds.clear();
    for (const record of records) this.#store(record);
    this.isComplete = true;
    this.#changed();
  }

  /** @param {{ kind: string, key: string, op?: string }} change */
  #store(change) {
    if (change.op === "delete") this.of(change.kind).delete(change.key);
    else this.of(change.kind).set(change.key, change);
  }

  /** The records of a kind, by key. */
  of(kind) {
    if (!this.#kinds.has(kind)) this.#kinds.set(kind, new Map());
    return this.#kinds.get(kind);
  }

  /** The values of the records of a kind. */
  values(kind) {
    return [...this.of(kind).values()].map((record) => record.value);
  }
}

/**
 * Resolves when there is no quorum, or `signal` is aborted.
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
function quorumLost(signal) {
  return new Promise((resolve) => {
    const check = () => {
      if (signal.aborted || !hasQuorum()) resolve();
    };
    onContact(check, signal);
    signal.addEventListener("abort", check);
    check();
  });
}

/**
 * The records of a kind, in the form that a stream gives them.
 * @param {string} kind
 * @param {string | undefined} network
 * @param {AbortSignal} signal
 */
async function list(kind, network, signal) {
  const view = VIEWS[kind];
  if (view) {
    const response = await callList(view.path, { network }, signal);
    return response[view.field].map((value) => ({ kind, key: value[view.key], value }));
  }
  if (kind === "network") return readAll(kind, { name: network, isPrefix: false }, signal);
  return readAll(kind, { name: network ? `${network}/` : "", isPrefix: true }, signal);
}
