// The partitions of the cluster or of one network: their owners over time, and their list.

import { el } from "./dom.js";
import { NO_OWNER } from "./ownership.js";
import { RouteList } from "./routes.js";
import { Timeline } from "./timeline.js";

/** @type {import("./main.js").View} */
export function partitions(place, signal, access) {
  place.append(el("h1", {}, "Partitions"));
  return showPartitions("", place, signal, access);
}

/**
 * Appends both sections, and keeps them current.
 * @param {string} network Empty: all.
 * @param {HTMLElement} place
 * @param {AbortSignal} signal
 * @param {import("./access.js").Access} access
 */
export function showPartitions(network, place, signal, access) {
  const list = new RouteList(network, signal);
  const timeline = new Timeline({ network }, access, (owner) => list.select({ worker: owner, state: owner === NO_OWNER ? "unowned" : "" }));
  place.append(timeline.element, el("h2", {}, "Partitions by state"), list.element);
  return timeline.follow(signal);
}
