// Tables of workers, pools, keys, sessions, locks and past changes.

import { call, follow } from "./api.js";
import { el, number, pairs, percent, soon } from "./dom.js";
import { explainWorker, showValue } from "./panel.js";
import { Records } from "./records.js";
import { Table } from "./table.js";

/** Values longer than this are cut, and shown whole when they are clicked. */
const SHORT = 200;
/** How many keys are read at a time. */
const KEYS = 1_000;
/** How many revisions back the history begins, and how many changes it shows. */
const REVISIONS = 1_000;
const CHANGES = 2_000;

export async function workers(place, signal) {
  const table = new Table([
    { name: "Worker", value: (row) => row.name, cell: (row) => el("button", { title: "What if it goes?", onclick: () => explainWorker(row.name) }, row.name) },
    { name: "State", value: (row) => row.state, cell: (row) => el("span", { class: row.state === "active" ? "good" : "warn" }, row.state) },
    { name: "Partitions", value: (row) => row.partitions, isNumber: true },
    { name: "Load", value: (row) => row.load, cell: (row) => percent(row.load), isNumber: true },
    { name: "Address", value: (row) => row.address },
    { name: "Capacity", value: (row) => pairs(row.capacity) },
    { name: "Runs", value: (row) => row.components.join(" ") || "anything" },
    { name: "Labels", value: (row) => pairs(row.labels) },
  ], { key: (row) => row.name, version: (row) => `${row.state} ${row.partitions}`, empty: "There are no workers: `quorate worker run --name NAME --components FILE` starts one." });
  place.append(el("h1", {}, "Workers"), table.element);
  // Their partitions take longer to come.
  const { workers: found } = await call("worker/list", {}, signal);
  table.update(found.map((worker) => ({ components: [], ...worker, load: worker.load_ppm })));
  const records = new Records(() => {
    const owned = Map.groupBy(records.values("partition"), (partition) => partition.owner);
    table.update(records.values("worker").map((worker) => ({
      ...worker, ...split(worker.labels), partitions: owned.get(worker.name)?.length ?? 0, load: records.of("load").get(worker.name)?.value.load_ppm ?? 0,
    })));
  });
  await records.follow({ kinds: ["worker", "partition", "load"] }, signal);
}

/** What a worker can run stands among its labels. */
function split(labels) {
  const component = "component:";
  const all = Object.entries(labels);
  return {
    components: all.filter(([name]) => name.startsWith(component)).map(([name]) => name.slice(component.length)),
    labels: Object.fromEntries(all.filter(([name]) => !name.startsWith(component))),
  };
}

export async function pools(place, signal) {
  const poolTable = new Table([
    { name: "Pool", value: (row) => row.name },
    { name: "Capacity", value: (row) => pairs(row.capacity) },
    { name: "Granted", value: (row) => pairs(row.granted) },
    { name: "Tenants", value: (row) => Object.keys(row.tenants).join(" ") },
  ], { key: (row) => row.name, version: (row) => pairs(row.granted), empty: "There are no pools: `quorate pool create NAME --capacity cpu=8` makes one." });
  const allocationTable = new Table([
    { name: "Allocation", value: (row) => row.id }, { name: "Tenant", value: (row) => row.tenant },
    { name: "State", value: (row) => row.state }, { name: "Amount", value: (row) => pairs(row.amount) },
    { name: "Belongs to", value: (row) => row.owner },
  ], { key: (row) => row.id, version: (row) => row.state });
  place.append(el("h1", {}, "Pools"), poolTable.element, el("h2", {}, "Allocations"), allocationTable.element);
  const records = new Records(() => {
    const allocations = records.values("allocation");
    const granted = new Map();
    for (const { pool, state, amount } of allocations) {
      if (state === "waiting") continue;
      const sum = granted.get(pool) ?? {};
      for (const [name, value] of Object.entries(amount)) sum[name] = (sum[name] ?? 0) + value;
      granted.set(pool, sum);
    }
    poolTable.update(records.values("pool").map((pool) => ({ ...pool, granted: granted.get(pool.name) ?? {} })));
    allocationTable.update(allocations);
  });
  await records.follow({ kinds: ["pool", "allocation"] }, signal);
}

const value = (title, text) => (text.length > SHORT
  ? el("button", { title: "Show all", onclick: () => showValue(title, text) }, `${text.slice(0, SHORT)}…`)
  : text);

const textOf = (record) => record.value ?? (record.value_base64 === undefined ? "" : `base64: ${record.value_base64}`);

/** Keys are many, so only those with a beginning are read, a page at a time. */
export async function keys(place, signal) {
  const prefix = el("input", { type: "text", "aria-label": "Keys that begin with", placeholder: "Keys that begin with" });
  const more = el("button", { hidden: true }, `Read ${number(KEYS)} more`);
  const table = new Table([
    { name: "Key", value: (row) => row.key },
    { name: "Value", value: textOf, cell: (row) => value(row.key, textOf(row)) },
    { name: "Revision", value: (row) => row.modified, isNumber: true },
    { name: "Writes", value: (row) => row.version, isNumber: true },
  ], { key: (row) => row.key, version: (row) => row.modified, empty: "There are none that begin so." });
  const form = el("form", { class: "tools" }, prefix, el("button", {}, "Show"), more);
  place.append(el("h1", {}, "Keys"), form, table.element);
  let shown = new AbortController();
  signal.addEventListener("abort", () => shown.abort());

  const inOrder = (one, other) => (one.key < other.key ? -1 : 1);
  const read = async () => {
    shown.abort();
    shown = new AbortController();
    const now = shown.signal;
    const found = new Map();
    const show = soon(() => table.update([...found.values()].sort(inOrder)));
    let end = null;
    let revision = 0;
    const page = async () => {
      const text = prefix.value;
      const selector = end === null ? { kind: "entry", prefix: text } : { kind: "entry", bounds: { start: `${end}\0`, end: after(text) } };
      const answer = await call("store/range", { selector, limit: KEYS, without_count: true }, now);
      revision ||= answer.revision;
      for (const record of answer.records) found.set(record.key ?? `base64: ${record.key_base64}`, { ...record, key: record.key ?? `base64: ${record.key_base64}` });
      end = answer.records.at(-1)?.key ?? null;
      more.hidden = !answer.more || end === null;
      show();
    };
    more.onclick = page;
    await page();
    await follow("watch", { from_revision: revision + 1, filter: { kinds: ["entry"], key_prefix: prefix.value } }, ({ changes }) => {
      for (const change of changes) {
        const key = change.key ?? `base64: ${change.key_base64}`;
        // What comes after the last page that was read is not shown yet.
        if (!more.hidden && key > end) continue;
        if (change.op === "put") found.set(key, { ...change, key });
        else found.delete(key);
      }
      if (changes.length) show();
    }, now);
  };
  const start = () => read().catch((error) => {
    if (!shown.signal.aborted) place.append(el("p", { class: "bad", role: "alert" }, error.message));
  });
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    start();
  });
  await start();
}

/** The first text after all that begin with this one; nothing: there is none. */
function after(prefix) {
  const last = prefix.codePointAt(prefix.length - 1);
  return last === undefined ? "" : prefix.slice(0, -1) + String.fromCodePoint(last + 1);
}

export async function sessions(place, signal) {
  const table = new Table([
    { name: "Session", value: (row) => row.id }, { name: "Label", value: (row) => row.label },
    { name: "TTL", value: (row) => row.ttl_ms, cell: (row) => `${row.ttl_ms / 1_000} s`, isNumber: true },
  ], { key: (row) => row.id, version: () => 0, empty: "There are no sessions." });
  place.append(el("h1", {}, "Sessions"), table.element);
  const records = new Records(() => table.update(records.values("session")));
  await records.follow({ kinds: ["session"] }, signal);
}

/** A lock is a queue of entries that are bound to sessions: who came first has it. */
export async function locks(place, signal) {
  const table = new Table([
    { name: "Lock", value: (row) => row.name }, { name: "Held by session", value: (row) => row.holder },
    { name: "Waiting", value: (row) => row.waiting, isNumber: true },
  ], { key: (row) => row.name, version: (row) => `${row.holder} ${row.waiting}`, empty: "Nobody holds a lock whose name begins with locks/." });
  place.append(el("h1", {}, "Locks"), table.element);
  const records = new Records(() => {
    const queues = Map.groupBy(records.of("entry").values(), ({ key }) => key.slice(0, key.lastIndexOf("/")));
    table.update([...queues].map(([name, places]) => {
      // Changes have the revision at which an entry was written, and these are written once.
      const [first] = places.sort((one, other) => one.modified - other.modified);
      return { name, holder: first.key.slice(name.length + 1), waiting: places.length - 1 };
    }));
  });
  await records.follow({ kinds: ["entry"], key_prefix: "locks/" }, signal);
}

export async function history(place, signal) {
  const table = new Table([
    { name: "Revision", value: (row) => row.revision, isNumber: true },
    { name: "Time", value: (row) => new Date(row.time_ms).toLocaleTimeString() },
    { name: "Change", value: (row) => row.what }, { name: "Kind", value: (row) => row.kind },
    { name: "Key", value: (row) => row.key },
    { name: "Value", value: (row) => row.value, cell: (row) => value(row.key, row.value) },
    { name: "By", value: (row) => row.by },
  ], { key: (row) => row.id, empty: "Nothing has changed." });
  const follows = el("input", { type: "checkbox", checked: true, onchange: () => show() });
  table.search.after(el("label", {}, follows, " Follow"));
  place.append(el("h1", {}, "History"), table.element);
  const rows = [];
  const show = soon(() => follows.checked && table.update(rows));
  const { revision, oldest_revision: oldest } = await call("cluster/status", {}, signal);
  const from = Math.max(oldest, revision - REVISIONS, 1);
  await follow("watch", { from_revision: Math.min(from, revision + 1), resync: true }, (step) => {
    const by = [step.account, step.label, step.reason].filter((it) => it).join(": ");
    const changes = step.type === "changes" ? step.changes : [];
    rows.unshift(...changes.map((change, at) => {
      const held = textOf(change);
      return {
        id: `${step.revision} ${at}`, revision: step.revision, time_ms: step.time_ms, kind: change.kind, by,
        key: change.key ?? `base64: ${change.key_base64}`,
        what: change.op === "delete" ? "deleted" : change.created ? "created" : "changed",
        value: typeof held === "string" ? held : JSON.stringify(held),
      };
    }));
    rows.length = Math.min(rows.length, CHANGES);
    if (changes.length) show();
  }, signal);
}
