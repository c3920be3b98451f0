// The current records of a change stream.

import { follow } from "./api.js";
import { soon } from "./dom.js";

/** Records by kind and key, kept up to date by a stream. */
export class Records {
  #kinds = new Map();
  #changed;

  /** `onChange` is called before the next frame after something has changed. */
  constructor(onChange) {
    this.#changed = soon(() => this.isComplete && onChange());
    this.isComplete = false;
  }

  /** Follows the records that a filter selects, until `signal` is aborted. */
  follow(filter, signal) {
    const body = { snapshot: true, resync: true, filter };
    return follow("watch", body, (step) => this.apply(step), signal);
  }

  /** Applies an event of the stream. */
  apply(step) {
    if (step.type === "resync") {
      this.#kinds.clear();
      this.isComplete = false;
    }
    if (step.type === "snapshot_end") this.isComplete = true;
    for (const change of step.changes) {
      const key = change.key ?? `base64:${change.key_base64}`;
      const records = this.of(change.kind);
      if (change.op === "put") records.set(key, { ...change, key });
      else records.delete(key);
    }
    if (step.type === "snapshot_end" || step.changes.length) this.#changed();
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
