// Shows the states of partitions: one, or many as a bar or a table by network.

import { networkLink } from "./addresses.js";
import { STATES, total } from "./census.js";
import { el, number } from "./dom.js";

/** @typedef {import("./census.js").Counts} Counts */

/** @type {(state: string) => HTMLElement} */
export const stateLabel = (state) => el("span", { class: STATES[state] }, state);

/** @type {(counts: Counts) => string[]} The states that at least one partition has. */
export const presentStates = (counts) => Object.keys(STATES).filter((state) => counts[state] > 0);

/**
 * A bar with a segment for each state. It only repeats numbers that are shown next to it.
 * @param {Counts} counts
 */
export function stateBar(counts) {
  const bar = el("div", { class: "bar", "aria-hidden": "true" });
  for (const state of presentStates(counts)) {
    const segment = bar.appendChild(el("span", { class: STATES[state] }));
    segment.style.flexGrow = counts[state];
  }
  return bar;
}

/** @type {(state: string) => import("./table.js").Column} */
const stateColumn = (state) => ({
  name: state[0].toUpperCase() + state.slice(1),
  value: ({ counts }) => counts[state],
  cell: ({ counts }) => el("span", { class: counts[state] > 0 ? STATES[state] : "soft" }, number(counts[state])),
  isNumber: true,
  isOptional: state !== "serving",
});

/** @type {import("./table.js").Column[]} For rows of the census. */
export const CENSUS_COLUMNS = [
  { name: "Name", value: (row) => row.name, cell: (row) => networkLink(row.name) },
  { name: "States", value: servingShare, cell: (row) => stateBar(row.counts) },
  ...Object.keys(STATES).map(stateColumn),
  { name: "Workers", value: (row) => row.workers, isNumber: true },
];

/** @type {(census: import("./census.js").NetworkCensus[]) => object[]} */
export const worstFirst = (census) => census.toSorted((one, other) => servingShare(one) - servingShare(other));

/** @param {{ counts: Counts }} network */
function servingShare({ counts }) {
  return total(counts) > 0 ? counts.serving / total(counts) : 1;
}
