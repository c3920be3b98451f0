// The overview: the health of networks, and for operators also members, alerts, traffic and recent events.

import { callCoordinator, callList, follow, ifUnknownKind, retry } from "./api.js";
import { otherPages, setPages } from "./contact.js";
import { bytes, el, number, soon, svg, update } from "./dom.js";
import { Records } from "./records.js";

/** The points of a sparkline: one minute. */
const CURVE = 60;
/** How many events are shown, and how many revisions back they are searched. */
const NOTICES = 40;
const REVISIONS = 20_000;
/** With more partitions, past events are omitted: one revision may have changed them all. */
const PARTITIONS_MAX = 1_000;
/** The kinds of records that have events. */
const KINDS = ["alert", "worker", "network", "partition", "member", "setting", "session", "role", "account"];

export async function overview(place, signal, access) {
  place.append(el("h1", {}, "Overview"));
  const sections = [
    [access.readsAll("members"), "Coordinators", coordinators],
    [access.readsAll("members"), "Alerts", alerts],
    [access.readsEverything(), "Recent events", events],
  ].filter(([isAllowed]) => isAllowed);
  if (!sections.length) place.append(el("p", { class: "soft" }, "Your account may read neither networks nor members."));
  await Promise.all(sections.map(([, title, fill]) => fill(place.appendChild(el("div", {}, el("h2", {}, title))), signal)));
}

function coordinators(place, signal) {
  const members = el("div", { class: "row", id: "members" });
  const [writes, reads] = [curve("writes per second"), curve("reads per second")];
  place.append(el("div", { class: "row" }, members, writes.element, reads.element));
  return follow("cluster/vitals", {}, vitals(members, writes, reads), signal);
}

function alerts(place, signal) {
  const list = place.appendChild(el("ul", { class: "plain", id: "alerts" }));
  const records = new Records(() => {
    const found = records.values("alert").sort((one, other) => one.severity.localeCompare(other.severity));
    update(list, found.length ? found.map(alert) : [el("li", { class: "good" }, "No alerts.")]);
  });
  return records.follow({ kinds: ["alert"] }, signal);
}

async function events(place, signal) {
  const list = place.appendChild(el("ul", { class: "plain", id: "events" }));
  const notices = [];
  const show = soon(() => update(list, notices.length ? notices.map(notice) : [el("li", { class: "soft" }, "No events.")]));
  const read = () => Promise.all([callList("network/list", {}, signal), callCoordinator("cluster/status", {}, signal)]);
  const [{ networks, revision }, { oldest_revision: oldest }] = await retry(read, signal);
  const partitions = networks.reduce((sum, it) => sum + it.partitions, 0);
  const from = partitions > PARTITIONS_MAX ? revision + 1 : Math.max(1, oldest, revision - REVISIONS);
  const watch = (kinds) => follow("watch", { from_revision: from, with_previous: true, resync: true, filter: { kinds } }, (step) => {
    notices.unshift(...(step.notices ?? []).slice(-NOTICES).reverse());
    notices.length = Math.min(notices.length, NOTICES);
    show();
  }, signal);
  await watch([...KINDS, "partition_status", "action"]).catch(ifUnknownKind(() => watch(KINDS)));
}

const alert = ({ severity, message, subject, since }) => el("li", {},
  el("strong", { class: severity === "critical" ? "bad" : "warn" }, `${severity} `), `${subject}: ${message} `,
  el("span", { class: "soft" }, `since ${time(since)}`));

const notice = ({ time: at, subject, text, account, by, reason }) => {
  const who = [account, by, reason].filter((it) => it).join(": ");
  return el("li", {}, el("span", { class: "soft" }, `${time(at)} `), el("strong", {}, subject), ` ${text}`,
    who ? el("span", { class: "soft" }, ` by ${who}`) : "");
};

const time = (text) => new Date(text).toLocaleTimeString();

function vitals(place, writes, reads) {
  let before = null;
  return ({ members, leader_id: leader }) => {
    setPages(members.map((member) => member.page));
    update(place, members.map((member) => card(member, leader)));
    const now = {
      at: performance.now(),
      revision: Math.max(0, ...members.map((member) => member.revision)),
      reads: new Map(members.map((member) => [member.member_id, member.reads])),
    };
    if (before) {
      const seconds = (now.at - before.at) / 1_000;
      // A restarted member counts from 0.
      const read = [...now.reads].map(([id, count]) => Math.max(0, count - (before.reads.get(id) ?? count)));
      writes.add((now.revision - before.revision) / seconds);
      reads.add(read.reduce((sum, count) => sum + count, 0) / seconds);
    }
    before = now;
  };
}

function card(member, leader) {
  const { member_id: id, answers, role, revision, disk_free_bytes: free, disk_bytes: all, client_address: address, page } = member;
  const isFull = all > 0 && free < all / 10;
  const name = otherPages().includes(`${page}/${location.hash}`) ? el("a", { href: `${page}/${location.hash}` }, `Member ${id}`) : `Member ${id}`;
  return el("div", { class: "card" }, el("h3", {}, name),
    el("div", { class: answers ? "good" : "bad" }, answers ? (id === leader ? "leader" : role ?? "reachable") : "unreachable"),
    el("div", { class: "soft" }, address),
    answers ? el("div", {}, `revision ${number(revision)}`) : null,
    answers && all ? el("div", { class: isFull && "bad" }, `${bytes(free)} of ${bytes(all)} free`) : null);
}

/** A figure with a sparkline of the last minute. */
function curve(name) {
  const figure = el("div", { class: "figure" }, "–");
  const line = svg("polyline", { fill: "none", stroke: "currentColor", "stroke-width": 1.5, "vector-effect": "non-scaling-stroke" });
  const element = el("div", { class: "card" }, figure, el("div", { class: "soft" }, name),
    svg("svg", { class: "spark", viewBox: `0 0 ${CURVE} 20`, preserveAspectRatio: "none", "aria-hidden": "true" }, line));
  const values = [];
  const add = (value) => {
    values.push(value);
    if (values.length > CURVE) values.shift();
    const most = Math.max(1, ...values);
    figure.textContent = number(Math.round(value));
    const point = (it, at) => `${CURVE - values.length + at},${(19 - (18 * it) / most).toFixed(2)}`;
    line.setAttribute("points", values.map(point).join(" "));
  };
  return { element, add };
}
