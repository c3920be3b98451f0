// The overview, which answers "is anything wrong?". Each part loads on its own, so that a slow one delays no other.

import { call, callCoordinator, callList, poll } from "./api.js";
import { readCensus } from "./census.js";
import { onContact, setPages, staleness } from "./contact.js";
import { Coordinators } from "./coordinators.js";
import { badge, clock, count, el, soon, update } from "./dom.js";
import { Events } from "./events.js";
import { findProblems } from "./health.js";
import { isInMaintenance } from "./maintenance.js";
import { PagedList } from "./pager.js";
import { showTable } from "./panel.js";
import { Records } from "./records.js";
import { CENSUS_COLUMNS, worstFirst } from "./states.js";
import { followVitals } from "./streams.js";
import { optionalTable } from "./table.js";
import { tiles } from "./tiles.js";

/** @typedef {import("./health.js").Observations} Observations */

/** @type {import("./main.js").View} */
export async function overview(place, signal, access) {
  const verdict = el("span", { id: "verdict", role: "status" });
  const figures = el("div", { class: "tiles" });
  const problems = new PagedList(problemItem, { id: "problems", size: 6, style: "findings" });
  const networks = optionalTable("Partitions by network", CENSUS_COLUMNS, { hasTools: false, pageSize: 10 });
  const coordinators = new Coordinators();
  const events = access.readsEverything() ? new Events() : null;
  const sections = el("div", { class: "columns" }, networks.element, access.readsAll("members") ? coordinators.element : null);
  place.append(el("div", { class: "title" }, el("h1", {}, "Overview"), verdict), figures, problems.element, sections, events?.element ?? "");

  /** @type {Observations} */
  const observations = {};
  const readable = readableParts(access);
  const render = soon(() => {
    const found = findProblems(observations);
    update(verdict, [badge(judge(found, observations, readable))]);
    update(figures, tiles(observations, readable));
    problems.update(found);
    networks.update(worstFirst(observations.census ?? []));
  });
  const observe = (/** @type {Observations} */ part) => {
    Object.assign(observations, part);
    if (part.vitals) coordinators.update(part.vitals);
    render();
  };
  onContact(render, signal);
  render();
  await Promise.all([...observeCluster(readable, observe, signal), events?.follow(signal)]);
}

/**
 * The fields of `Observations` that an account may read.
 * @param {import("./access.js").Access} access
 */
function readableParts(access) {
  const parts = [];
  if (access.readsAll("members")) parts.push("members", "vitals", "alerts");
  if (access.readsAny("networks")) parts.push("census");
  if (access.readsAny("pools")) parts.push("pools");
  if (access.readsAll("workers")) parts.push("workers", "links");
  if (access.reads("settings", "maintenance")) parts.push("maintenance");
  return parts;
}

/**
 * The leader's count of the members that run.
 * @param {AbortSignal} signal
 */
const readReplication = (signal) => callCoordinator("cluster/replication", { with_tolerance: true }, signal);

/**
 * Starts the polls and streams.
 * @param {string[]} readable
 * @param {(part: Observations) => void} observe
 * @param {AbortSignal} signal
 * @returns {Promise<void>[]}
 */
function observeCluster(readable, observe, signal) {
  const tasks = [];
  const kinds = [];
  if (readable.includes("members")) {
    kinds.push("alert");
    tasks.push(poll(async () => observe({ members: (await call("cluster/members", {}, signal)).members }), signal));
    tasks.push(poll(async () => observe({ replication: await readReplication(signal) }), signal));
    tasks.push(followVitals((members) => {
      setPages(members.map((member) => member.page));
      observe({ vitals: members });
    }, signal));
  }
  if (readable.includes("census")) tasks.push(poll(async () => observe({ census: await readCensus("", signal) }), signal));
  if (readable.includes("pools")) tasks.push(poll(async () => observe({ pools: (await callList("resource/list-pools", {}, signal)).pools }), signal));
  if (readable.includes("maintenance")) tasks.push(poll(async () => observe({ maintenance: await isInMaintenance(signal) }), signal));
  if (readable.includes("workers")) kinds.push("worker", "link");

  const records = new Records(() => observe({
    alerts: records.values("alert"),
    workers: records.values("worker"),
    links: records.values("link").filter((link) => link.from.worker !== link.to.worker),
  }));
  if (kinds.length > 0) tasks.push(records.follow({ kinds }, signal));
  return tasks;
}

/**
 * The answer in a few words. It never calls a cluster healthy on partial or stale data.
 * @param {import("./health.js").Problem[]} problems
 * @param {Observations} observations
 * @param {string[]} readable
 */
function judge(problems, observations, readable) {
  const stale = staleness();
  if (stale) return { level: "bad", label: stale.title };
  if (problems.length > 0) return { level: problems[0].level, label: count(problems.length, "problem") };
  if (readable.some((part) => observations[part] === undefined)) return { level: "soft", label: "Checking…" };
  if (!readable.includes("alerts")) return { level: "soft", label: "Your account may not read alerts" };
  return { level: "good", label: "No problems" };
}

/** @param {import("./health.js").Problem} problem */
function problemItem({ level, title, detail, href, since, alerts }) {
  const onclick = () => showTable(title, [
    { name: "Subject", value: (alert) => alert.subject },
    { name: "Message", value: (alert) => alert.message, isProse: true },
    { name: "Since", value: (alert) => alert.since, cell: (alert) => clock(alert.since) },
  ], alerts);
  const heading = alerts ? el("button", { title: "List them", onclick }, title) : title;
  return el("li", { class: level },
    el("strong", {}, href ? el("a", { href }, heading) : heading), " ",
    el("span", {}, since ? `${detail} (since ${clock(since)})` : detail));
}
