// Why a partition is on its worker and not on another, and what holds it back.

import { partitionLink } from "./addresses.js";
import { call } from "./api.js";
import { bytes, el, number, percent } from "./dom.js";
import { fixedTable, optionalTable } from "./table.js";

/** What the ownership policies do to partitions, and until when. */
export const holdTable = () => optionalTable("Holds", [
  { name: "Partition", value: (hold) => hold.partition, cell: (hold) => partitionLink(hold.partition) },
  { name: "Policy", value: (hold) => hold.policy },
  { name: "Time left", value: (hold) => (hold.until_ms ? `at most ${number(Math.ceil(hold.left_ms / 1_000))} s` : ""), isOptional: true },
  { name: "Effect", value: (hold) => hold.text, isProse: true },
], { hasTools: false, pageSize: 20 });

/**
 * The same as `quorate partition explain`.
 * @param {string} partition
 * @param {import("./access.js").Access} access
 * @param {AbortSignal} signal
 * @param {any} [route] The partition's route, if the caller has it.
 * @returns {Promise<HTMLElement[]>}
 */
export async function readExplanation(partition, access, signal, route) {
  if (!access.readsAny("workers")) return [el("p", { class: "soft" }, 'The reasons for this placement need the permission "read workers".')];

  const { worker, leaving, traffic, load_ppm: load, fair_ppm: fair, others } = await call("partition/explain", { partition }, signal);
  const hasTraffic = traffic !== 0 || others.some((other) => other.traffic !== 0);
  // The balancer's limits do not apply to a partition without an owner.
  const reason = (other) => (worker ? verdict(other, { isWanting: load > fair, hasTraffic }) : other.blocked?.text ?? "it fits");
  const alternatives = fixedTable([
    { name: "Worker", value: (other) => other.worker },
    { name: "Reason", value: reason, isProse: true },
  ], others);
  const elsewhere = others.length > 0 ? alternatives : el("p", {}, "There is no other worker.");
  if (!worker) return [el("h2", {}, "Why has it no owner?"), route && failure(route), elsewhere].filter(Boolean);

  return [
    el("h2", {}, "Why is it here?"),
    el("p", {}, "It runs on ", el("strong", {}, worker), hasTraffic ? `, with ${byteRate(traffic)} of cross-worker traffic. ` : ". ",
      `The worker's load is ${percent(load)} of its fair share.`),
    leaving && el("p", { class: "warn" }, `It is moving: ${leaving} still owns it.`),
    el("h2", {}, "Why not elsewhere?"),
    elsewhere,
    hasTraffic && el("p", { class: "soft" }, "Traffic counts once more for each rack or zone boundary that it crosses."),
  ].filter(Boolean);
}

/** Says that the partition's last owner gave it back, if it did. */
function failure({ state, failed_on: worker, error }) {
  return state === "failed" && el("p", { class: "bad" }, `Its last owner, ${worker}, gave it back. That worker reported: ${error}`);
}

const byteRate = (value) => `${bytes(Math.abs(value))}/s`;

/**
 * @param {any} alternative
 * @param {{ isWanting: boolean, hasTraffic: boolean }} partition `isWanting`: its owner is above its fair share.
 */
function verdict({ blocked, load_ppm: load, over_ppm: over, traffic }, { isWanting, hasTraffic }) {
  if (blocked) return blocked.text;
  if (over > 0) return `its load would be ${percent(load)}, above the balancer's limit of ${percent(load - over)}`;
  if (traffic > 0) return `would add ${byteRate(traffic)} of cross-worker traffic`;
  if (traffic === 0 && isWanting) return "it fits, but a hold, a failed load, a cooldown or the tolerance of balancing takes precedence";
  if (traffic === 0) return hasTraffic ? "no gain: cross-worker traffic would stay the same" : "no gain: its owner has no more than its fair share";
  return `would save ${byteRate(traffic)} of cross-worker traffic, but even loads, the cost of a move, a cooldown or a pause in balancing take precedence`;
}
