// A worker of a named set. Its state counts how often each tenant has been loaded. See docs/guides/sidecar.md.
import { createInterface } from "node:readline";

const [tenants, calls] = [new Map(), new Map()];
const send = (line) => console.log(JSON.stringify(line));
// Unlike the name, the lineage has no slash. The set's name keeps two sets with the same tenant apart.
const keyOf = ({ partition, lineage }) => `${partition.split("/")[0]}/${lineage[0]}/runs`;

// Sends a request to the store, fenced by the partition's token, and returns its result.
let lastId = 0;
function call(type, { partition, token }, request) {
  send({ type, id: ++lastId, partition, token, ...request });
  return new Promise((resolve) => calls.set(lastId, resolve));
}

async function load(event) {
  if (tenants.get(event.name)?.runs) return; // a move was cancelled, and the state is still here
  const tenant = {};
  tenants.set(event.name, tenant);
  const { error, value } = await call("get", event, { key: keyOf(event) });
  if (error) return send({ ...event, type: "failed", error });
  tenant.runs = Number(value) + 1;
  console.error(`${event.name}: run ${tenant.runs}`);
  send({ ...event, type: "serving" });
}

async function save(event) {
  const put = { key: keyOf(event), value: String(tenants.get(event.name).runs) };
  const { error } = await call("transaction", event, { success: [{ put }] });
  if (error) return send({ ...event, type: "failed", error });
  release(event);
}

function release(event) {
  tenants.delete(event.name);
  send({ ...event, type: "released" });
}

createInterface({ input: process.stdin }).on("line", (line) => {
  const event = JSON.parse(line);
  if (event.type === "start") send({ type: "started", address: process.argv[2], reports: true });
  if (event.type === "ping") send({ type: "pong" });
  if (event.type === "result") calls.get(event.id)(event);
  if (event.type === "result") calls.delete(event.id);
  if (event.type === "gained") load(event);
  if (event.type === "leaving") save(event);
  if (event.type === "lost") release(event);
});
