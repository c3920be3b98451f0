// The overview's key figures, one tile for each kind of thing that can go wrong.

import { partitionsAddress } from "./addresses.js";
import { STATES, total, totalCounts } from "./census.js";
import { hasQuorum, staleness } from "./contact.js";
import { count, el, number } from "./dom.js";
import { tolerance } from "./health.js";
import { presentStates, stateBar } from "./states.js";
import { fullest, usageBar } from "./usage.js";

/**
 * @typedef {import("./health.js").Observations} Observations
 * @typedef {{ level?: import("./dom.js").Level, figure: string, details: (Node | string)[] }} Content
 */

/** Each tile with the observation that it needs. `content` is called only once that is there. */
const TILES = [
  { title: "Fault tolerance", needs: "members", content: faultTolerance },
  { title: "Partitions", href: "#/partitions", needs: "census", content: partitions },
  { title: "Pools", href: "#/pools", needs: "pools", content: pools },
  { title: "Links", href: "#/links", needs: "links", content: links },
  { title: "Workers", href: "#/workers", needs: "workers", content: workers },
];
/** @type {Content} */
const LOADING = { level: "soft", figure: "…", details: ["loading"] };

/**
 * @param {Observations} observations
 * @param {string[]} readable The observations that the account may read.
 */
export function tiles(observations, readable) {
  return TILES.filter(({ needs }) => readable.includes(needs)).map(({ title, href, needs, content }) => {
    const { level, figure, details } = observations[needs] ? content(observations) : LOADING;
    return el("div", { class: "tile", id: `tile-${needs}`, "data-patch": true },
      el("h2", {}, href ? el("a", { href }, title) : title),
      el("div", { class: `figure ${level ?? ""}` }, figure),
      el("div", { class: "soft" }, details));
  });
}

/** @type {(observations: Observations) => Content} */
function faultTolerance(observations) {
  const counted = tolerance(observations);
  if (!counted) return LOADING;
  const { voters, running, quorum, failures } = counted;
  const details = [`${running} of ${count(voters, "voter")} available`];
  if (running < quorum) return { level: "bad", figure: "No quorum", details: [...details, `, ${quorum} needed`] };
  if (!hasQuorum()) return { level: "bad", figure: staleness().title, details };
  if (failures > 0) return { level: running < voters ? "warn" : "good", figure: `${count(failures, "failure")} tolerated`, details };
  // A single coordinator is a choice, and no fault.
  return { level: voters > 1 ? "warn" : undefined, figure: "No failure tolerated", details };
}

/** @type {(observations: Observations) => Content} */
function partitions({ census }) {
  const counts = totalCounts(census);
  if (total(counts) === 0) return { level: "soft", figure: "None", details: [] };
  const others = presentStates(counts).filter((state) => state !== "serving");
  const link = (state) => el("div", {}, el("a", { class: STATES[state], href: partitionsAddress({ state }) }, `${number(counts[state])} ${state}`));
  return {
    level: STATES[others.at(-1) ?? "serving"],
    figure: `${number(counts.serving)} serving`,
    details: [`of ${count(total(counts), "partition")}`, stateBar(counts), ...others.map(link)],
  };
}

/** @type {(observations: Observations) => Content} */
function pools({ pools: all }) {
  if (all.length === 0) return { level: "soft", figure: "None", details: [] };
  const inUse = all.filter((pool) => pool.grants > 0).length;
  const waiting = all.reduce((sum, pool) => sum + pool.waiting, 0);
  const [busiest] = all.toSorted((one, other) => fullest(other) - fullest(one));
  return {
    figure: `${count(inUse, "pool")} in use`,
    details: [
      `${busiest.name} is ${Math.round(100 * fullest(busiest))}% granted`,
      usageBar(busiest),
      el("div", { class: waiting > 0 && "warn" }, `${count(waiting, "request")} waiting`),
    ],
  };
}

/** @type {(observations: Observations) => Content} */
function links({ links: all }) {
  if (all.length === 0) return { level: "soft", figure: "None", details: [] };
  const having = (state) => all.filter((link) => link.state === state).length;
  const details = [`${number(having("up"))} of ${count(all.length, "link")} up`];
  return { level: having("broken") > 0 ? "bad" : "good", figure: `${number(having("broken"))} broken`, details };
}

/** @type {(observations: Observations) => Content} */
function workers({ workers: all }) {
  if (all.length === 0) return { level: "soft", figure: "None", details: [] };
  const byState = Map.groupBy(all, (worker) => worker.state);
  const others = [...byState].filter(([state]) => state !== "active");
  return {
    level: byState.has("down") ? "warn" : "good",
    figure: `${number(byState.get("active")?.length ?? 0)} active`,
    details: [`of ${count(all.length, "worker")}`, ...others.map(([state, own]) => el("div", { class: "warn" }, `${number(own.length)} ${state}`))],
  };
}
