// Decides whether anything is wrong with the cluster. Pure.

import { partitionsAddress, workerAddress } from "./addresses.js";
import { totalCounts } from "./census.js";
import { count, number } from "./dom.js";

/**
 * @typedef {object} Observations A part is absent while it loads, or if the account may not read it.
 * @property {any[]} [members] The membership.
 * @property {any[]} [vitals]
 * @property {any} [replication] It has the leader's count of the members that run.
 * @property {any[]} [alerts]
 * @property {import("./census.js").NetworkCensus[]} [census]
 * @property {any[]} [pools]
 * @property {any[]} [workers]
 * @property {any[]} [links] Between different workers.
 * @property {boolean} [maintenance]
 *
 * @typedef {{ level: "bad" | "warn", title: string, detail: string, href?: string, since?: string, alerts?: any[] }} Problem
 */

/** How many names a problem lists. Its link leads to all. */
const NAMES = 3;

/** @type {Problem} */
export const MAINTENANCE = {
  level: "warn",
  title: "Maintenance is on",
  detail: 'No partition moves for balance until you run "quorate maintenance off". Failovers and drains continue.',
};

/**
 * How many more voters may fail, as the leader counts them. Without a leader, the voters that respond are counted.
 * Null until the members are known.
 * @param {Observations} observations
 */
export function tolerance({ members, vitals, replication }) {
  if (!members || !vitals) return null;
  const voters = members.filter((member) => member.voter);
  const responding = vitals.filter((member) => member.answers).map((member) => member.member_id);
  const runningIds = replication?.tolerance?.running ?? responding;
  const running = voters.filter((voter) => runningIds.includes(voter.id)).length;
  const quorum = Math.floor(voters.length / 2) + 1;
  return { voters: voters.length, running, quorum, failures: Math.max(0, running - quorum) };
}

/**
 * What is wrong now, the worst first. Alerts are raised only after a delay, so the records are judged too.
 * @param {Observations} observations
 * @returns {Problem[]}
 */
export function findProblems(observations) {
  const { census = [], workers = [], links = [], alerts = [] } = observations;
  const alerted = alertedSubjects(alerts, "worker_down");
  const down = workers.filter((worker) => worker.state === "down" && !alerted.has(worker.name));
  const broken = links.filter((link) => link.state === "broken");
  const lacking = new Set(census.filter((network) => network.counts.unowned > 0).map((network) => network.name));
  const isCounted = (/** @type {any} */ alert) => alert.check === "partition_unowned" && lacking.has(networkOf(alert));
  const problems = [
    ...memberProblems(observations),
    ...partitionProblems(census, alerts.filter(isCounted)),
    ...about(down.map((worker) => worker.name), "worker", "down", { level: "warn", href: "#/workers" }),
    ...about(broken.map((link) => `${link.from.worker} → ${link.to.worker}`), "link", "broken", { level: "bad", href: "#/links" }),
    ...(observations.maintenance ? [MAINTENANCE] : []),
    ...alertProblems(alerts.filter((alert) => !isCounted(alert))),
  ];
  return [...problems.filter((problem) => problem.level === "bad"), ...problems.filter((problem) => problem.level === "warn")];
}

/** @type {(observations: Observations) => Problem[]} */
function memberProblems(observations) {
  const counted = tolerance(observations);
  if (!counted) return [];
  const isMajority = counted.running >= counted.quorum;
  const alerted = alertedSubjects(isMajority ? observations.alerts ?? [] : [], "member_unheard");
  const unreachable = observations.vitals.filter((member) => !member.answers && !alerted.has(String(member.member_id)));
  const names = unreachable.map((member) => `member ${member.member_id} at ${member.client_address}`);
  return about(names, "coordinator", "unreachable", { level: isMajority ? "warn" : "bad" });
}

/** @type {(alert: { subject: string }) => string} The subject is a partition, or a whole set. */
const networkOf = (alert) => alert.subject.split("/")[0];

/**
 * @param {import("./census.js").NetworkCensus[]} census
 * @param {any[]} unownedAlerts They are about partitions that the census counts, and add an example of the reason to each set.
 * @returns {Problem[]}
 */
function partitionProblems(census, unownedAlerts) {
  const counts = totalCounts(census);
  /** @type {(state: string, what: string, alerts?: any[]) => Problem} */
  const problem = (state, what, alerts = []) => {
    const affected = census.filter((network) => network.counts[state] > 0);
    const byNetwork = Map.groupBy(alerts, networkOf);
    const names = affected.map((network) => {
      const [alert] = byNetwork.get(network.name) ?? [];
      return `${number(network.counts[state])} in ${network.name}${alert ? ` (${alert.subject}: ${alert.message})` : ""}`;
    });
    return { level: "bad", title: `${count(counts[state], "partition")} ${what}`, detail: someOf(names), href: partitionsAddress({ state }) };
  };
  const problems = [];
  if (counts.unowned > 0) problems.push(problem("unowned", "without an owner", unownedAlerts));
  if (counts.failed > 0) problems.push(problem("failed", "failed"));
  return problems;
}

/** @type {(alerts: any[], check: string) => Set<string>} */
const alertedSubjects = (alerts, check) => new Set(alerts.filter((alert) => alert.check === check).map((alert) => alert.subject));

/**
 * Many alerts of one check are one problem, so that they do not bury the others.
 * @param {any[]} alerts
 * @returns {Problem[]}
 */
function alertProblems(alerts) {
  const groups = Map.groupBy(alerts, (alert) => `${alert.severity} ${alert.check}`);
  return [...groups.values()].flatMap((group) => {
    if (group.length <= NAMES) return group.map(alertProblem);
    const [first] = group;
    const title = `${number(group.length)} alerts ${first.check}`;
    return [{ ...alertProblem(first), title, detail: `such as ${first.subject}: ${first.message}`, href: undefined, alerts: group }];
  });
}

/** @type {(alert: any) => Problem} */
const alertProblem = ({ severity, check, subject, message, since }) => ({
  level: severity === "critical" ? "bad" : "warn",
  title: `Alert ${check} ${subject}`,
  detail: message,
  href: check === "worker_down" ? workerAddress(subject) : undefined,
  since,
});

/**
 * One problem about all of `names`, or none if there are none.
 * @param {string[]} names
 * @param {string} noun
 * @param {string} condition
 * @param {{ level: "bad" | "warn", href?: string }} rest
 * @returns {Problem[]}
 */
function about(names, noun, condition, rest) {
  return names.length > 0 ? [{ title: `${count(names.length, noun)} ${condition}`, detail: someOf(names), ...rest }] : [];
}

/** @type {(names: string[]) => string} */
function someOf(names) {
  const first = names.slice(0, NAMES).join(", ");
  return names.length > NAMES ? `${first} and ${number(names.length - NAMES)} more` : first;
}
