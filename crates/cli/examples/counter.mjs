// A sharded counter: `POST /KEY/ID` adds one to KEY, once per ID, and returns the count. See docs/guides/sidecar.md.
import { createServer } from "node:http";
import { createInterface } from "node:readline";
import { gzipSync } from "node:zlib";

const [owned, addresses, calls, set] = [new Map(), new Map(), new Map(), {}];
const send = (line) => console.log(JSON.stringify(line));
const shardOf = (key) => gzipSync(key).subarray(-8).readUInt32LE() % set.shards; // gzip's trailer has the CRC-32

// Sends a request to the store, fenced by the shard's token, and returns its result.
let lastId = 0;
function call(type, { partition, token }, request) {
  send({ type, id: ++lastId, partition, token, ...request });
  return new Promise((resolve) => calls.set(lastId, resolve));
}

async function increment(shard, key, marker) {
  let result = await call("get", shard, { key });
  if (result.error) throw new Error(result.error);
  const value = String(1 + Number(result.value));
  const [puts, get] = [[{ put: { key, value } }, { put: { key: marker, value } }], { get: { selector: marker } }];
  const write = () => call("transaction", shard, { preconditions: [{ target: marker, absent: true }], success: [...puts, get], failure: [get] });
  result = await write();
  // After an outage longer than --timeout, the write may still be applied. Settle it before the next one reads.
  if (result.outcome === "UNKNOWN") while (result.error && result.reason !== "STALE_EPOCH") result = await write();
  if (result.error) throw new Error(result.error);
  return result.results.at(-1).get.records[0].value;
}

const server = createServer(({ method, url }, response) => {
  const [, key, id] = url.split("/");
  if (method !== "POST" || !id) return response.writeHead(400).end("expected POST /KEY/ID\n");
  const [shard, owner] = [owned.get(shardOf(key)), addresses.get(shardOf(key))];
  if (!shard) return response.writeHead(owner ? 307 : 503, owner ? { location: `http://${owner}${url}` } : {}).end();
  const counted = shard.queue.then(() => increment(shard, `counts/${key}`, `counted/${key}/${id}`));
  shard.queue = counted.then((count) => response.end(`${count}\n`), (error) => response.writeHead(503).end(`${error}\n`));
});

createInterface({ input: process.stdin }).on("line", async (line) => {
  const event = JSON.parse(line);
  if (event.type === "start") set.shards = event.shards;
  if (event.type === "start") server.listen(process.argv[2], "127.0.0.1", () => send({ type: "started", address: `127.0.0.1:${server.address().port}` }));
  if (event.type === "ping") send({ type: "pong" });
  if (event.type === "result") calls.get(event.id)(event);
  if (event.type === "result") calls.delete(event.id);
  if (event.type === "map") for (const { shard, address } of event.owners) addresses.set(shard, address);
  if (event.type === "gained") owned.set(event.shard, { queue: Promise.resolve(), ...owned.get(event.shard), ...event });
  if (event.type !== "leaving" && event.type !== "lost") return;
  const inFlight = owned.get(event.shard)?.queue;
  owned.delete(event.shard);
  if (event.type === "leaving") await inFlight; // after `lost`, the fence keeps them from the next owner's counts
  send({ ...event, type: "released" });
});
