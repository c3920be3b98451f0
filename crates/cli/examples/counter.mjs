// A sharded counter: `POST /KEY/ID` adds one to KEY, once per ID, and returns the count. See docs/guides/sidecar.md.
import { createServer } from "node:http";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { gzipSync } from "node:zlib";

const [port, ...coordinators] = process.argv.slice(2);
const [owned, addresses, set] = [new Map(), new Map(), {}];
const send = (line) => console.log(JSON.stringify(line));
const shardOf = (key) => gzipSync(key).subarray(-8).readUInt32LE() % set.shards; // gzip's trailer has the CRC-32

// Runs a fenced transaction, retrying until its outcome is known. Returns the number that it read last.
async function transact({ partition, epoch }, transaction) {
  const body = JSON.stringify({ guards: [{ partition: { partition, epoch } }], ...transaction });
  for (; ; coordinators.push(coordinators.shift()), await sleep(100)) {
    const call = fetch(`http://${coordinators[0]}/v1/store/transaction`, { method: "POST", body, signal: AbortSignal.timeout(5000) });
    const reply = await call.then((response) => response.status < 429 && response.json()).catch(() => null);
    if (reply?.error) throw new Error(reply.error);
    if (reply) return Number(reply.results.at(-1).get.records[0]?.value ?? 0);
  }
}

async function increment(shard, key, marker) {
  const value = String(1 + (await transact(shard, { success: [{ get: { selector: key } }] })));
  const [puts, get] = [[{ put: { key, value } }, { put: { key: marker, value } }], { get: { selector: marker } }];
  return transact(shard, { preconditions: [{ target: marker, absent: true }], success: [...puts, get], failure: [get] });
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
  if (event.type === "start") server.listen(port, "127.0.0.1", () => send({ type: "started", address: `127.0.0.1:${server.address().port}` }));
  if (event.type === "ping") send({ type: "pong" });
  if (event.type === "map") for (const { shard, address } of event.owners) addresses.set(shard, address);
  if (event.type === "gained") owned.set(event.shard, { queue: Promise.resolve(), ...owned.get(event.shard), ...event });
  if (event.type !== "leaving" && event.type !== "lost") return;
  const inFlight = owned.get(event.shard)?.queue;
  owned.delete(event.shard);
  if (event.type === "leaving") await inFlight; // after `lost`, the fence keeps them from the next owner's counts
  send({ ...event, type: "released" });
});
