// A sidecar's program that serves only its own keys. It releases no shard while the file in its argument exists.
import { existsSync } from "node:fs";
import { createServer } from "node:http";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { crc32 } from "node:zlib";

const counts = new Map();
const send = (line) => console.log(JSON.stringify(line));
const address = () => `127.0.0.1:${server.address().port}`;
const server = createServer(({ url }, response) => {
  const isOwned = [...counts].some(([shard, count]) => crc32(url.slice(1)) % count === shard);
  response.writeHead(isOwned ? 200 : 421).end(address());
});

createInterface({ input: process.stdin }).on("close", () => process.exit()).on("line", async (line) => {
  const event = JSON.parse(line);
  if (event.type === "start") server.listen(0, "127.0.0.1", () => send({ type: "started", address: address() }));
  if (event.type === "ping") send({ type: "pong" });
  if (event.type === "gained") counts.set(event.shard, event.shards);
  if (event.type !== "leaving" && event.type !== "lost") return;
  counts.delete(event.shard);
  while (existsSync(process.argv[2])) await sleep(50);
  send({ ...event, type: "released" });
});
