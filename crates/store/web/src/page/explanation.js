// Why a partition is on its worker and not on another, and what holds it back.

import { partitionLink, workerLink } from "./addresses.js";
import { call } from "./api.js";
import { bytes, el, number, percent, sentence, update } from "./dom.js";
import { optionalTable } from "./table.js";

/**
 * @typedef {{ text: string, until_ms: number, left_ms: number }} Reason
 * @typedef {{ worker: string, blocked: { text: string } | null, load_ppm: number, traffic: number }} Alternative
 *
 * @typedef {object} Explained The response of `partition/explain`.
 * @property {Reason} reason
 * @property {string} worker The owner, or during a move the next one.
 * @property {string} leaving The owner during a move.
 * @property {number} traffic
 * @property {number} load_ppm
 * @property {Alternative[]} others
 */

/** @type {(hold: Reason) => string} */
const timeLeft = (hold) => (hold.until_ms ? `at most ${number(Math.ceil(hold.left_ms / 1_000))} s` : "");

/** What the ownership policies do to partitions, and until when. */
export const holdTable = () => optionalTable("Holds", [
  { name: "Partition", value: (hold) => hold.partition, cell: (hold) => partitionLink(hold.partition) },
  { name: "Cause", value: (hold) => hold.policy },
  { name: "Time left", value: timeLeft, isOptional: true },
  { name: "Effect", value: (hold) => hold.text, isProse: true },
], { hasTools: false, pageSize: 20 });

/** The same as `quorate partition explain`: the coordinator's reason, and then the other workers of the set or network. */
export class Explanation {
  #partition;
  #access;
  #reason = el("div");
  #others = optionalTable("Candidate workers", [
    { name: "Worker", value: (other) => other.worker, cell: (other) => workerLink(other.worker, this.#access) },
    { name: "Details", value: describeOther, isProse: true },
  ], { hasTools: false, pageSize: 8 });
  #note = el("p", { class: "soft", hidden: true }, "Traffic counts once more for each rack or zone boundary that it crosses.");
  element = el("div", { id: "explanation" }, this.#reason, this.#others.element, this.#note);

  /**
   * @param {string} partition
   * @param {import("./access.js").Access} access
   */
  constructor(partition, access) {
    this.#partition = partition;
    this.#access = access;
  }

  /** @param {AbortSignal} signal */
  async refresh(signal) {
    if (!this.#access.readsAny("workers")) {
      update(this.#reason, [el("p", { class: "soft" }, 'The reasons for this placement need the permission "read workers".')]);
      return;
    }
    /** @type {Explained} */
    const explained = await call("partition/explain", { partition: this.#partition }, signal);
    const { reason, worker, leaving, traffic, load_ppm: load, others } = explained;
    const hasTraffic = traffic !== 0 || others.some((other) => other.traffic !== 0);

    const question = leaving ? "Why is it moving?" : "Why is it here?";
    const parts = [
      el("h2", {}, worker || leaving ? question : "Why does it have no owner?"),
      el("p", { id: "reason" }, sentence(reason.text), reason.until_ms ? el("span", { class: "soft" }, ` Time left: ${timeLeft(reason)}.`) : null),
    ];
    if (worker && !leaving) {
      const ownTraffic = hasTraffic ? `, and this partition has ${byteRate(traffic)} of cross-worker traffic` : "";
      parts.push(el("p", { class: "soft" }, `The load of ${worker} is ${percent(load)} of its fair share${ownTraffic}.`));
    }
    update(this.#reason, parts);
    this.#others.update(others);
    this.#note.hidden = !hasTraffic;
  }
}

/** @type {(value: number) => string} */
const byteRate = (value) => `${bytes(Math.abs(value))}/s`;

/**
 * Only facts. Why the partition does not move there is for the coordinator to say.
 * @param {Alternative} alternative
 */
function describeOther({ blocked, load_ppm: load, traffic }) {
  if (blocked) return blocked.text;
  const change = traffic === 0 ? "" : `, and it would ${traffic > 0 ? "add" : "save"} ${byteRate(traffic)} of cross-worker traffic`;
  return `it has room; its load would be ${percent(load)} of its fair share${change}`;
}
