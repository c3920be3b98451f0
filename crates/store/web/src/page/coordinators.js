// The coordinators: their roles and disks, and the rates of writes and reads.

import { otherPages } from "./contact.js";
import { bytes, el, number, svg } from "./dom.js";
import { Table } from "./table.js";

/** The points of a sparkline: one minute. */
const CURVE = 60;

export class Coordinators {
  #table = new Table([
    { name: "Member", value: (member) => member.member_id, cell: name },
    { name: "Role", value: role, cell: (member) => el("span", { class: roleLevel(member) }, role(member)) },
    { name: "Address", value: (member) => member.client_address },
    { name: "Revision", value: (member) => member.revision, cell: (member) => (member.answers ? number(member.revision) : ""), isNumber: true },
    { name: "Free disk", value: (member) => member.disk_free_bytes, cell: disk, isNumber: true },
  ], { hasTools: false });
  #writes = curve("writes per second");
  #reads = curve("reads per second");
  #before = null;
  element = el("div", { id: "members" }, el("h2", {}, "Coordinators"), this.#table.element,
    el("div", { class: "row" }, this.#writes.element, this.#reads.element));

  /** @param {any[]} members Their vitals. */
  update(members) {
    this.#table.update(members);

    const before = this.#before;
    const now = {
      atMs: performance.now(),
      revision: Math.max(0, ...members.map((member) => member.revision)),
      reads: new Map(members.map((member) => [member.member_id, member.reads])),
    };
    this.#before = now;
    if (!before) return;

    const seconds = (now.atMs - before.atMs) / 1_000;
    // A restarted member counts from 0.
    const reads = [...now.reads].map(([id, count]) => Math.max(0, count - (before.reads.get(id) ?? count)));
    this.#writes.add(Math.max(0, now.revision - before.revision) / seconds);
    this.#reads.add(reads.reduce((sum, count) => sum + count, 0) / seconds);
  }
}

/** @param {{ member_id: number, page: string }} member */
function name({ member_id: id, page }) {
  const href = `${page}/${location.hash}`;
  return otherPages().includes(href) ? el("a", { href }, `Member ${id}`) : `Member ${id}`;
}

/** @param {{ answers: boolean, role: string | null }} member */
function role(member) {
  return member.answers ? member.role ?? "reachable" : "unreachable";
}

/** @param {{ answers: boolean, role: string | null }} member */
function roleLevel(member) {
  if (!member.answers) return "bad";
  return member.role === "candidate" ? "warn" : "good";
}

/** @param {{ disk_free_bytes: number, disk_bytes: number }} member */
function disk({ disk_free_bytes: free, disk_bytes: all }) {
  return all > 0 ? el("span", { class: free < all / 10 && "bad" }, `${bytes(free)} of ${bytes(all)}`) : "";
}

/** A figure with a sparkline of the last minute. */
function curve(name) {
  const figure = el("strong", {}, "–");
  const line = svg("polyline", { fill: "none", stroke: "currentColor", "stroke-width": 1.5, "vector-effect": "non-scaling-stroke" });
  const element = el("div", { class: "total" }, figure, ` ${name}`,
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
