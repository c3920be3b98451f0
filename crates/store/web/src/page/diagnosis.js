// Decides whether a network is healthy, and which process is at fault if it is not. Pure.

import { compact, count, number, share } from "./dom.js";

/** From this busy share on, a process has no spare capacity. */
const SATURATED = 0.9;
/** Workers do not report changes of a backlog below this, so a smaller one means nothing. */
const BACKLOG_MIN = 10;

/** Findings from the most to the least severe, by the names of workers' problems where they have one. */
const KINDS = {
  given_back: ["bad", "Cannot be served"],
  unassigned: ["bad", "No worker"],
  process_stuck: ["bad", "Stuck"],
  source_failing: ["bad", "Source failing"],
  link_failing: ["bad", "Link failing"],
  state_corrupt: ["bad", "Corrupt state"],
  paused: ["warn", "Paused"],
  suspended: ["warn", "Being changed"],
  source_lagging: ["warn", "Falling behind"],
  bottleneck: ["warn", "Bottleneck"],
  dead_letter_overflow: ["warn", "Dropping failures"],
  dead_letters_growing: ["warn", "Failing"],
  dead_letters: ["warn", "Dead letters"],
  other: ["warn", "Warning"],
  moving: ["warn", "Moving"],
  loading: ["warn", "Not served yet"],
};
const ORDER = Object.keys(KINDS);

/**
 * `partitions`, `routes`, `throughput` and `paths` are the network's records and views. `problems` has
 * `{ kind, process, cause }`; `deadLetters` and `discarded` map processes to counts. `lag` has the
 * `{ amount, unit }` of each source, and `orders` the names of the keys that suspend the network.
 *
 * Returns the figures of `processes` by id, the `findings` with the worst first, the overall `status`, and totals.
 */
export function diagnose({ partitions, routes, throughput, paths, problems, deadLetters, discarded, lag, orders }) {
  const reports = new Map(throughput.flatMap((it) => it.processes.map((report) => [report.process, report])));
  const processes = new Map(partitions.filter((it) => it.state !== "deleted").flatMap((partition) => partition.processes.map((id) => {
    // The shards of a process share its dead-letter queue.
    const whole = id.replace(/--shard-\d+-of-\d+$/, "");
    const failures = (deadLetters.get(whole) ?? 0) + (discarded.get(whole) ?? 0);
    return [id, { id, partition, failures, ...figures(partition.owner ? reports.get(id) : undefined) }];
  })));
  const measured = [...processes.values()].filter((it) => it.isMeasured);
  const isFailing = (id) => problems.some((it) => it.kind === "dead_letters_growing" && it.process === id);
  const findings = [
    ...placementFindings(partitions, routes, paths),
    ...(orders.includes("pause") ? [finding("paused", [], "sources, timers and callers wait for `quorate network resume NAME`", "the network")] : []),
    ...(orders.includes("lock") ? [finding("suspended", [], "sources are held until the change is complete", "the network")] : []),
    ...problems.map(({ kind, process, cause }) => finding(Object.hasOwn(KINDS, kind) ? kind : "other", [process], cause)),
    ...[...discarded].map(([id, amount]) => finding("dead_letter_overflow", [id], `${count(amount, "failed message")} discarded: the dead-letter queue was full`)),
    ...[...deadLetters].filter(([id]) => !isFailing(id)).map(([id, amount]) => finding("dead_letters", [id], `${count(amount, "message")} in the dead-letter queue`)),
  ];
  const slowest = bottleneck(measured);
  // A stuck process explains a backlog better.
  if (slowest && !findings.some((it) => it.level === "bad" && it.processes.includes(slowest.id))) {
    const cause = `${share(slowest.busy)} busy at ${compact(slowest.rate)} msg/s, with a backlog of ${number(slowest.backlog)}`;
    findings.push(finding("bottleneck", [slowest.id], cause));
  }
  findings.sort((one, other) => ORDER.indexOf(one.kind) - ORDER.indexOf(other.kind));
  for (const found of findings) {
    for (const process of found.processes.map((id) => processes.get(id))) if (process) process.finding ??= found;
  }
  const receivers = new Set(measured.flatMap((it) => [...it.edges.keys()]));
  const ifMeasured = (value) => (measured.length ? value : null);
  return {
    processes, findings,
    status: findings[0] ?? { level: "good", label: measured.length ? "Healthy" : "Assigned" },
    rate: ifMeasured(sum(measured.filter((it) => !receivers.has(it.id)).map((it) => it.rate))),
    backlog: ifMeasured(sum(measured.map((it) => it.backlog))),
    lag: [...Map.groupBy(lag, (it) => it.unit)].map(([unit, all]) => [unit, sum(all.map((it) => it.amount))]),
    failures: sum([...deadLetters.values(), ...discarded.values()]),
  };
}

const sum = (values) => values.reduce((total, value) => total + value, 0);

/** `subject` names what a finding is about; `processes` are marked in the graph. */
function finding(kind, processes, cause, subject = processes[0]) {
  const [level, label] = KINDS[kind];
  return { kind, level, label, processes, subject, cause };
}

function figures(report) {
  if (!report) return { isMeasured: false, edges: new Map(), blockedBy: [] };
  const perSecond = (amount) => (1_000 * amount) / Math.max(1, report.interval_ms);
  const edge = (it) => [it.to, { rate: perSecond(it.messages), byteRate: perSecond(it.bytes), inFlight: it.unfinished, isFull: it.is_full }];
  return {
    isMeasured: true,
    instances: report.instances,
    rate: perSecond(report.handled),
    busy: Math.min(1, perSecond(report.busy_us) / 1_000_000 / Math.max(1, report.instances)),
    backlog: report.waiting,
    edges: new Map(report.sent.map(edge)),
    blockedBy: report.sent.filter((it) => it.is_full).map((it) => it.to),
  };
}

/**
 * The process that limits the network. Backpressure also queues messages at the processes before it, so one that is
 * blocked counts only if it is saturated itself.
 */
function bottleneck(processes) {
  const hasBackpressure = processes.some((it) => it.blockedBy.length);
  const isSaturated = (it) => it.busy >= SATURATED && (hasBackpressure || it.backlog > BACKLOG_MIN);
  const isBehind = (it) => !it.blockedBy.length && it.backlog > Math.max(BACKLOG_MIN, hasBackpressure ? 0 : it.rate);
  return processes.filter((it) => isSaturated(it) || isBehind(it))
    .sort((one, other) => isSaturated(other) - isSaturated(one) || other.backlog - one.backlog)[0];
}

function placementFindings(partitions, routes, paths) {
  const reported = new Map(routes.map((it) => [it.partition, it]));
  const having = (state) => partitions.filter((it) => reported.get(it.id)?.state === state);
  const failed = having("failed");
  const about = (kind, found, cause) => (found.length
    ? [finding(kind, found.flatMap((it) => it.processes), cause, found.length === 1 ? `partition ${found[0].id}` : count(found.length, "partition"))]
    : []);
  const broken = paths.filter((it) => ["broken", "failed"].includes(it.state));
  return [
    ...about("given_back", failed, reported.get(failed[0]?.id)?.error ?? "given back by the last owner"),
    ...about("loading", having("loading"), "being loaded by the owner"),
    ...about("unassigned", partitions.filter((it) => it.state === "unassigned" && (reported.get(it.id)?.state ?? "unowned") === "unowned"), "not assigned to any worker"),
    ...about("moving", partitions.filter((it) => ["releasing", "deleted"].includes(it.state)), "waiting to be released by the current worker"),
    ...broken.map((it) => finding("link_failing", [], it.error ?? it.state, `connection ${it.connection}`)),
  ];
}
