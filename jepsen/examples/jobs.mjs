// Runs a job for each shard that it owns, under `quorate sidecar`. It has a mistake: see docs/start/faults.md.
import { appendFileSync } from "node:fs";
import { createInterface } from "node:readline";

const owned = new Map();
const send = (line) => console.log(JSON.stringify(line));

createInterface({ input: process.stdin }).on("line", (line) => {
  const event = JSON.parse(line);
  if (event.type === "start") send({ type: "started", address: process.env.JEPSEN_ADDRESS });
  if (event.type === "ping") for (const job of owned.values()) job.deadline = event.deadline_ms ?? Infinity;
  if (event.type === "ping") send({ type: "pong" });
  if (event.type === "gained") owned.set(event.shard, { token: event.token, deadline: 0 });
  if (event.type === "leaving") owned.delete(event.shard);
  if (event.type === "leaving" || event.type === "lost") send({ ...event, type: "released" });
});

setInterval(() => {
  const now = Date.now();
  for (const [shard, { token, deadline }] of owned) {
    if (now >= deadline) continue; // after a pause, this timer can fire before `lost` is read
    appendFileSync(process.env.JEPSEN_LOG, `${JSON.stringify({ type: "act", shard, token, at_ms: now })}\n`);
  }
}, 100);
