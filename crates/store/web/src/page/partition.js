// One partition: its owner and fencing token, the reasons for its placement, and its history.

import { networkLink, workerLink } from "./addresses.js";
import { call, orIfMissing, poll } from "./api.js";
import { STATES } from "./census.js";
import { amounts, badge, clock, el, facts, origin, pairs, percent, soon, unitNames, update } from "./dom.js";
import { exactText } from "./exact.js";
import { Explanation, holdTable } from "./explanation.js";
import { pathTable } from "./paths.js";
import { WHOLE_HISTORY, replay, withinHistory } from "./replay.js";
import { standbyNames } from "./routes.js";
import { firstPage, poolLink, readSet } from "./set.js";
import { stateLabel } from "./states.js";
import { readAll } from "./store.js";
import { optionalTable } from "./table.js";
import { Timeline } from "./timeline.js";

/**
 * @param {string} id Such as `carts/7` or `ingest/eu/acme`.
 * @param {HTMLElement} place
 * @param {AbortSignal} signal
 * @param {import("./access.js").Access} access
 */
export async function partition(id, place, signal, access) {
  const heading = () => el("h1", {}, exactText(id));
  const title = el("div", { class: "title" }, heading());
  const details = el("div", { id: "facts" });
  const holds = holdTable();
  const explanation = new Explanation(id, access);
  const paths = firstPage(pathTable(), { path: "connection/list-paths", field: "paths", command: "quorate connection list" }, { partition: id });
  const timeline = new Timeline({ partition: id }, access);
  const history = historyTable();
  const present = el("div", {}, el("div", { class: "columns" }, details, explanation.element), holds.element, paths.element);
  const retention = el("p", { class: "soft" }, "The cluster keeps changes for an hour, unless ", el("code", {}, "history_age_ms_max"), " says otherwise.");
  place.append(title, present, timeline.element, history.element, retention);

  const refresh = async () => {
    const found = await read(id, signal);
    present.hidden = !found;
    if (!found) {
      update(title, [heading(), el("span", { class: "soft" }, "This partition does not exist.")]);
      return;
    }
    update(title, [heading(), badge({ level: STATES[found.route.state], label: found.route.state })]);
    update(details, [el("h2", {}, "Ownership"), describe(found, access)]);
    holds.update(found.holds);
    await Promise.all([explanation.refresh(signal).catch(orIfMissing(null)), paths.refresh(signal)]);
  };
  await Promise.all([poll(refresh, signal), timeline.follow(signal), followHistory(id, history, signal)]);
}

/**
 * Null if the partition does not exist.
 * @param {string} id
 * @param {AbortSignal} signal
 */
async function read(id, signal) {
  const value = async (kind) => (await readAll(kind, { name: id, isPrefix: false }, signal))[0]?.value;
  const { routes: [route] } = await call("partition/list-routes", { partition: id }, signal).catch(orIfMissing({ routes: [] }));
  const [record, load, own] = await Promise.all([value("partition"), value("load"), value("partition_needs")]);
  if (!route || !record) return null;
  const isShard = route.named || route.shard_count > 0;
  const set = isShard ? await readSet(record.network, signal) : null;
  const { holds } = await call("ownership/holds", { partition: id }, signal).catch(orIfMissing({ holds: [] }));
  return { route, record, load, holds, set, own };
}

/**
 * @param {{ route: any, record: any, load: any, set: any, own: any }} partition `own`: where a shard differs from its `set`.
 * @param {import("./access.js").Access} access
 */
function describe({ route, record, load, set, own }, access) {
  const { owner, shard_count: shardCount } = route;
  const isShard = route.named || shardCount > 0;
  return facts({
    Owner: owner ? workerLink(owner.worker, access) : "none",
    Address: owner?.address,
    "Fencing token": owner && route.token,
    Units: unitNames(route.units),
    "Moving to": route.moving_to,
    Standbys: standbyNames(route),
    "Given back by": route.failed_on,
    "Last error": route.error,
    "Standby error": route.standby_error,
    [isShard ? "Shard set" : "Network"]: networkLink(record.network),
    Keys: shardCount && `CRC-32 modulo ${shardCount} is ${route.shards.join(" or ")}`,
    "Keys still in": route.served_by !== route.partition && route.served_by,
    "Observed load": load && (isShard ? String(load.load_ppm / 1_000_000) : percent(load.load_ppm)),
    "Anti-affinity": record.apart.join(" "),
    Resources: amounts(isShard ? overridden(set?.needs, own?.needs) : record.demand),
    Pool: set?.pool && poolLink(set.pool, access),
    "Required labels": pairs(isShard ? overridden(set?.requires, own?.requires) : record.requires),
    Processes: !isShard && record.processes.join(", "),
  });
}

/** A shard's needs or labels. An override of 0 or "" removes one. */
const overridden = (ofSet, own) => Object.fromEntries(Object.entries({ ...ofSet, ...own }).filter(([, value]) => value));

const historyTable = () => optionalTable("History", [
  { name: "Time", value: (row) => row.timeMs, cell: (row) => clock(row.timeMs) },
  { name: "State", value: (row) => row.route?.state, cell: (row) => (row.route ? stateLabel(row.route.state) : "deleted") },
  { name: "Owner", value: (row) => row.route?.owner?.worker },
  { name: "Token", value: (row) => row.route?.owner && row.route.token },
  { name: "Moving to", value: (row) => row.route?.moving_to, isOptional: true },
  { name: "Changed by", value: (row) => row.cause, isProse: true },
  { name: "Error", value: (row) => row.route?.error, isProse: true, isOptional: true },
  { name: "Revision", value: (row) => row.revision, isNumber: true },
], { hasTools: false, pageSize: 20 });

/**
 * Fills the table with every retained change of the route, newest first.
 * @param {string} id
 * @param {ReturnType<typeof historyTable>} table
 * @param {AbortSignal} signal
 */
function followHistory(id, table, signal) {
  const rows = [];
  const show = soon(() => table.update(rows));
  const add = (/** @type {import("./replay.js").Step} */ step) => {
    const { revision, time_ms: timeMs, changes } = step;
    const cause = origin(step);
    for (const change of changes) rows.unshift({ revision, timeMs, cause, route: change.value });
    if (changes.length > 0) show();
  };
  return withinHistory(WHOLE_HISTORY, (from) => replay(from, { kinds: ["route"], partition: id }, add, signal));
}
