// The list of networks, with the health of each.

import { prefixScope } from "./access.js";
import { callList, poll } from "./api.js";
import { readFailures } from "./dead-letters.js";
import { diagnose } from "./diagnosis.js";
import { badge, compact, el, number } from "./dom.js";
import { readAll } from "./store.js";
import { Table } from "./table.js";

/** Unhealthy networks come first. */
const LEVELS = ["bad", "warn", "soft", "good"];
const LOADING = { status: { level: "soft", label: "Loading" }, findings: [], rate: null, backlog: null, failures: null };
/** How often the table is redrawn while a long list is being checked. */
const REDRAW_MS = 500;

export async function networks(place, signal) {
  place.append(el("h1", {}, "Networks"));
  await networkTable(place, signal, { hasTools: true });
}

/** Appends the table, and keeps it current. It polls: a stream per network would exhaust a browser's connections. */
export async function networkTable(place, signal, { hasTools }) {
  const figure = (name, field, format) => (
    { name, value: (row) => row[field], cell: (row) => (row[field] === null ? "–" : format(row[field])), isNumber: true });
  const table = new Table([
    { name: "Network", value: (row) => row.name, cell: (row) => el("a", { href: `#/network/${encodeURIComponent(row.name)}` }, row.name) },
    { name: "Health", value: (row) => row.status.label, cell: (row) => badge(row.status) },
    { name: "Cause", value: ({ findings: [worst] }) => (worst ? `${worst.subject}: ${worst.cause}` : ""), isProse: true },
    figure("Input msg/s", "rate", compact), figure("Backlog", "backlog", number), figure("Failed", "failures", number),
    figure("Processes", "processes", number), figure("Partitions", "partitions", number),
  ], { key: (row) => row.name, empty: "No networks. Create one with `quorate network apply FILE`.", hasTools });
  place.append(table.element);
  const known = new Map();
  await poll(async () => {
    const listed = (await callList("network/list", {}, signal)).networks;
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
  // The network may just have been deleted, or a coordinator of an older release may respond behind a proxy.
  const view = (path) => callList(path, { network: name }, signal).catch((error) => (error.status === 404 ? {} : Promise.reject(error)));
  const [partitions, { routes = [] }, throughput, { paths = [] }, failures] = await Promise.all(
    [values("partition"), view("partition/list-routes"), values("throughput"), view("connection/list-paths"), readFailures(name, signal)]);
  return diagnose({ partitions, routes, throughput, paths, ...failures });
}
