// How much of a pool is granted. A full pool is not unhealthy, so its bar has no colour.

import { el } from "./dom.js";

/** @typedef {{ capacity: Record<string, number>, granted: Record<string, number> }} Pool */

/**
 * The granted share of the pool's scarcest resource, from 0 to 1.
 * @param {Pool} pool
 */
export function fullest({ capacity, granted }) {
  const shares = Object.entries(capacity).map(([resource, amount]) => (granted[resource] ?? 0) / Math.max(1, amount));
  return Math.min(1, Math.max(0, ...shares));
}

/** @param {Pool} pool */
export function usageBar(pool) {
  const used = el("span", { class: "soft" });
  used.style.flexBasis = `${100 * fullest(pool)}%`;
  return el("div", { class: "bar", "aria-hidden": "true" }, used);
}
