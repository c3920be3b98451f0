// Sets of tags under `quorate sidecar`: `POST /SHARD/TAG` adds one, and `GET /SHARD` lists them.
// With --ack-early, it has a mistake: it responds before the tag is saved.
import { createServer } from "node:http";
import { createInterface } from "node:readline";

const [owned, calls] = [new Map(), new Map()];
const send = (line) => console.log(JSON.stringify(line));
let lastId = 0;

function transact({ partition, token }, step) {
  send({ type: "transaction", id: ++lastId, partition, token, success: [step] });
  return new Promise((resolve) => calls.set(lastId, resolve));
}

const server = createServer(async ({ method, url }, response) => {
  const [, number, tag] = url.split("/");
  const [shard, prefix] = [owned.get(Number(number)), `tags/${number}/`];
  if (!shard) return response.writeHead(421).end();
  const step = method === "POST" ? { put: { key: prefix + tag, value: tag } } : { get: { selector: { kind: "entry", prefix } } };
  const saved = transact(shard, step);
  if (method === "POST" && process.argv.includes("--ack-early")) return response.end("null");
  const { error, results } = await saved;
  if (error) return response.writeHead(503).end(error);
  response.end(JSON.stringify(results[0].get?.records?.map(({ value }) => value) ?? null));
});

createInterface({ input: process.stdin }).on("line", (line) => {
  const event = JSON.parse(line);
  const { JEPSEN_HOST: host, JEPSEN_PORT: port } = process.env;
  if (event.type === "start") server.listen(port, host, () => send({ type: "started", address: `${host}:${port}` }));
  if (event.type === "ping") send({ type: "pong" });
  if (event.type === "result") calls.get(event.id)(event);
  if (event.type === "result") calls.delete(event.id);
  if (event.type === "gained") owned.set(event.shard, event);
  if (event.type !== "leaving" && event.type !== "lost") return;
  owned.delete(event.shard);
  send({ ...event, type: "released" });
});
