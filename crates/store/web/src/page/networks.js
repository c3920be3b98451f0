// The shard sets with the states of their shards, and the dataflow networks with their health and figures.

import { prefixScope } from "./access.js";
import { networkLink } from "./addresses.js";
import { callList, orIfMissing, poll } from "./api.js";
import { listNetworks, ofShardSet } from "./census.js";
import { readFailures } from "./dead-letters.js";
import { diagnose } from "./diagnosis.js";
import { badge, compact, el, number } from "./dom.js";
import { CENSUS_COLUMNS, worstFirst } from "./states.js";
import { readAll } from "./store.js";
import { optionalTable } from "./table.js";

/** Unhealthy networks come first. */
const LEVELS = ["bad", "warn", "soft", "good"];
const LOADING = { status: { level: "soft", label: "Loading" }, findings: [], rate: null, backlog: null, failures: null };
/** How often the table is redrawn while a long list is being checked. */
const REDRAW_MS = 500;

/** @type {import("./main.js").View} */
export async function networks(place, signal) {
  const figure = (name, field, format) => (
    { name, value: (row) => row[field], cell: (row) => (row[field] === null ? "–" : format(row[field])), isNumber: true });
  const setTable = optionalTable("Shard sets", CENSUS_COLUMNS, { query: "sets" });
  const table = optionalTable("Dataflow networks", [
    { name: "Network", value: (row) => row.name, cell: (row) => networkLink(row.name) },
    { name: "Health", value: (row) => row.status.label, cell: (row) => badge(row.status) },
    { name: "Cause", value: ({ findings: [worst] }) => (worst ? `${worst.subject}: ${worst.cause}` : ""), isProse: true },
    figure("Input msg/s", "rate", compact), figure("Backlog", "backlog", number), figure("Failed", "failures", number),
    figure("Processes", "processes", number), figure("Partitions", "partitions", number),
  ], { query: "networks" });
  const empty = el("p", { class: "soft", hidden: true },
    "No networks. Create one with `quorate shards create NAME COUNT` or `quorate network apply FILE`.");
  place.append(el("h1", {}, "Networks"), setTable.element, table.element, empty);

  const known = new Map();
  await poll(async () => {
    const { sets, networks: listed } = await listNetworks("", signal);
    setTable.update(worstFirst(sets.map(ofShardSet)));
    empty.hidden = sets.length + listed.length > 0;

    let shownAt = 0;
    const show = () => {
      const rows = listed.map((it) => ({ ...(known.get(it.name) ?? LOADING), ...it }));
      table.update(rows.sort((one, other) => LEVELS.indexOf(one.status.level) - LEVELS.indexOf(other.status.level)));
      shownAt = Date.now();
    };
    for (const { name } of listed) {
      if (Date.now() - shownAt > REDRAW_MS) show();
      const { status, findings, rate, backlog, failures } = await health(name, signal);
      known.set(name, { status, findings, rate, backlog, failures });
    }
    show();
  }, signal);
}

async function health(name, signal) {
  const values = async (kind) => (await readAll(kind, prefixScope(`${name}/`), signal)).map((it) => it.value);
  const view = (path) => callList(path, { network: name }, signal).catch(orIfMissing({}));
  const [partitions, { routes = [] }, throughput, { paths = [] }, failures] = await Promise.all(
    [values("partition"), view("partition/list-routes"), values("throughput"), view("connection/list-paths"), readFailures(name, signal)]);
  return diagnose({ partitions, routes, throughput, paths, ...failures });
}
