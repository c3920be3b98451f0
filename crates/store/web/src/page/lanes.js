// Draws owners over time: a lane for each worker, as high as the number of its partitions, and a red one for those without an owner.

import { clock, count, el, number, svg, update } from "./dom.js";
import { NO_OWNER } from "./ownership.js";
import { Pager } from "./pager.js";
import { FAILOVER_MS } from "./replay.js";

/**
 * @typedef {import("./ownership.js").Lane} Lane
 * @typedef {import("./losses.js").Loss} Loss
 * @typedef {{ startMs: number, endMs: number, countMax: number }} Scale
 */

const WORKERS_PER_PAGE = 8;
/** The coordinates of a lane, which is stretched to the page's width. */
const WIDTH = 1_000;
const HEIGHT = 24;
/** A single partition among thousands must still be visible. */
const HEIGHT_MIN = 3;
/** The share of the time axis before the first change, which shows the state that it ended. */
const LEAD = 0.12;
/** How many losses have a line in the caption. */
const CAPTION_LINES = 4;

export class Lanes {
  #actions;
  #redraw = () => {};
  #pager = new Pager(WORKERS_PER_PAGE, () => this.#redraw());
  #lanes = el("div");
  #caption = el("figcaption");

  /** @param {{ nameOf: (worker: string) => HTMLElement, onCount?: (owner: string) => void }} actions A lane's name, and what a click on its number does. */
  constructor(actions) {
    this.#actions = actions;
    this.element = el("figure", { class: "lanes" }, this.#caption, this.#lanes, this.#pager.element);
  }

  /**
   * @param {import("./ownership.js").Ownership} ownership
   * @param {{ openedMs: number, nowMs: number }} period The time for which the page has followed it.
   */
  draw(ownership, period) {
    this.#redraw = () => this.draw(ownership, period);
    const lanes = ownership.lanes();
    const [unowned, ...workers] = lanes;

    // The changes have the cluster's clock, which may be ahead of the browser's.
    const endMs = Math.max(period.nowMs, ownership.lastChangeMs ?? 0) + 1;
    const firstMs = ownership.firstChangeMs ?? endMs;
    const startMs = Math.min(period.openedMs, firstMs - LEAD * (endMs - firstMs));
    const countMax = workers.reduce((most, lane) => Math.max(most, peak(lane)), 1);
    const scale = ownership.isComplete ? { startMs, endMs, countMax } : null;

    const rows = [...this.#pager.select(workers), unowned].map((lane) => this.#row(lane, scale));
    update(this.#lanes, scale ? [...rows, axis(scale)] : rows);
    update(this.#caption, describeFailover(workers));
  }

  /**
   * @param {Lane} lane
   * @param {Scale | null} scale Null: the past is unknown.
   */
  #row(lane, scale) {
    const { owner, present } = lane;
    const { nameOf, onCount } = this.#actions;
    const name = owner === NO_OWNER ? el("span", {}, "no owner") : nameOf(owner);
    const title = `List the partitions ${owner ? `of ${owner}` : "without an owner"}`;
    const amount = onCount ? el("button", { title, onclick: () => onCount(owner) }, number(present)) : el("span", {}, number(present));
    // The chart has its own element, so that a redraw does not take the focus from the buttons.
    return el("div", { class: "lane", "data-owner": owner, "data-patch": true },
      el("div", { class: "name" }, name),
      el("div", { class: "track" }, scale && chart(lane, scale)),
      el("div", { class: owner === NO_OWNER && present > 0 ? "amount bad" : "amount" }, amount));
  }
}

/** @type {(lane: Lane) => number} */
const peak = (lane) => lane.points.reduce((most, point) => Math.max(most, point.count), lane.initial);

/**
 * @param {Lane} lane
 * @param {Scale} scale
 */
function chart(lane, { startMs, endMs, countMax }) {
  const toX = (timeMs) => ((WIDTH * (timeMs - startMs)) / (endMs - startMs)).toFixed(1);
  const toY = (amount) => (amount > 0 ? HEIGHT - Math.max(HEIGHT_MIN, HEIGHT * Math.min(1, amount / countMax)) : HEIGHT + 2).toFixed(1);
  const steps = lane.points.map((point) => `H${toX(point.timeMs)}V${toY(point.count)}`);
  const outline = `M0 ${toY(0)}V${toY(lane.initial)}${steps.join("")}H${WIDTH}V${toY(0)}`;
  const loss = ({ timeMs, count: lost }) => svg("path", { class: "loss", d: `M${toX(timeMs)} 0V${HEIGHT}` },
    svg("title", {}, `${clock(timeMs)}: lost ${count(lost, "partition")}`));

  const label = `${lane.initial} at the start, at most ${peak(lane)}, ${lane.present} at the end`;
  return svg("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img", "aria-label": label },
    svg("path", { class: lane.owner === NO_OWNER ? "unowned" : "owned", d: outline }), lane.losses.map(loss));
}

/** @param {Scale} scale */
function axis({ startMs, endMs }) {
  const times = [startMs, (startMs + endMs) / 2, endMs].map((timeMs) => el("span", {}, clock(timeMs)));
  return el("div", { class: "lane" }, el("div", { class: "axis soft" }, times));
}

/**
 * A line for each worker of the last failover, and for each earlier loss whose partitions still have no owner.
 * @param {Lane[]} workers The one with the last loss first.
 */
function describeFailover(workers) {
  const lastMs = workers[0]?.losses.at(-1)?.timeMs;
  const isCurrent = (/** @type {Loss} */ loss, /** @type {number} */ at, /** @type {Loss[]} */ own) =>
    loss.waiting > 0 || (at === own.length - 1 && lastMs - loss.timeMs <= FAILOVER_MS);
  const losses = workers.flatMap((lane) => lane.losses.filter(isCurrent)).sort((one, other) => one.timeMs - other.timeMs);
  const lines = losses.slice(-CAPTION_LINES).map(describeLoss);

  const earlier = losses.slice(0, -CAPTION_LINES);
  if (earlier.length === 0) return lines;
  const sum = (/** @type {"count" | "waiting"} */ field) => earlier.reduce((total, loss) => total + loss[field], 0);
  const owners = new Set(earlier.map((loss) => loss.owner)).size;
  const since = `From ${clock(earlier[0].timeMs)} on, ${count(owners, "worker")} lost ${count(sum("count"), "partition")}. `;
  return [el("p", {}, since, sum("waiting") > 0 ? stillWaiting(sum("waiting")) : null), ...lines];
}

/** @param {Loss} loss */
function describeLoss({ owner, timeMs, count: lost, waiting, assignedMs }) {
  const recovery = assignedMs > 0 ? `The last new owner was chosen ${((assignedMs - timeMs) / 1_000).toFixed(2)} s later.` : "They have been deleted.";
  return el("p", {}, `At ${clock(timeMs)}, `, el("strong", {}, owner), ` lost ${count(lost, "partition")}. `, waiting > 0 ? stillWaiting(waiting) : recovery);
}

/** @type {(waiting: number) => HTMLElement} */
const stillWaiting = (waiting) => el("span", { class: "bad" }, `Not all have a new owner: ${number(waiting)} still ${waiting === 1 ? "waits" : "wait"}.`);
