// The open sessions, and the locks that they hold or wait for.

import { callList, poll } from "./api.js";
import { clock, el, jobText } from "./dom.js";
import { exactBytes } from "./exact.js";
import { keyBytes } from "./store.js";
import { Table } from "./table.js";

/**
 * @typedef {{ id: string, ttl_ms: number, label: string, account: string, job: { user: string, host: string, program: string } | null }} Session
 * @typedef {{ lock?: string, lock_base64?: string, position: number, token: number, queued_ms: number | null, session: Session | null }} Contender
 */

/**
 * The columns that identify a client.
 * @param {(row: any) => Session | null} sessionOf
 * @returns {import("./table.js").Column[]}
 */
const clientColumns = (sessionOf) => [
  { name: "Label", value: (row) => sessionOf(row)?.label },
  { name: "Host", value: (row) => jobText({ ...sessionOf(row)?.job, program: "" }), isOptional: true },
  { name: "Program", value: (row) => sessionOf(row)?.job?.program, isOptional: true },
  { name: "Account", value: (row) => sessionOf(row)?.account, isOptional: true },
];

/** @type {import("./main.js").View} */
export async function sessions(place, signal, access) {
  const table = new Table([
    { name: "Session", value: (session) => session.id },
    ...clientColumns((session) => session),
    { name: "TTL", value: (session) => session.ttl_ms, cell: (session) => `${session.ttl_ms / 1_000} s`, isNumber: true },
  ], { key: (session) => session.id, version: () => 0, empty: "No sessions." });
  place.append(el("h1", {}, "Sessions"), table.element);
  if (!access.readsAll("members")) place.append(el("p", { class: "soft" }, "Only the sessions that your account may read are listed."));
  await poll(async () => table.update((await callList("session/list", {}, signal)).sessions), signal);
}

/** @type {(contender: Contender) => string} As `quorate lock` takes it. */
const lockName = (contender) => exactBytes(keyBytes({ key: contender.lock, key_base64: contender.lock_base64 }).replace(/^lock\//, ""));

/** @type {(contender: Contender) => string} */
const placeInQueue = ({ position }) => (position === 0 ? "holds it" : `waits, #${position}`);

/** @type {import("./main.js").View} */
export async function locks(place, signal) {
  const table = new Table([
    { name: "Lock", value: lockName },
    { name: "State", value: placeInQueue, cell: (row) => el(row.position === 0 ? "strong" : "span", {}, placeInQueue(row)) },
    ...clientColumns((row) => row.session),
    { name: "Asked at", value: (row) => row.queued_ms, cell: (row) => (row.queued_ms ? clock(row.queued_ms) : ""), isOptional: true },
    { name: "Token", value: (row) => (row.position === 0 ? row.token : "") },
    { name: "Session", value: (row) => row.session?.id },
  ], { key: (row) => `${lockName(row)} ${row.token}`, version: (row) => row.position, empty: "No lock is held." });
  place.append(el("h1", {}, "Locks"), table.element);
  await poll(async () => table.update((await callList("session/list-locks", {}, signal)).contenders), signal);
}
