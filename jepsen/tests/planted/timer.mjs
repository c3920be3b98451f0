// Acts for each of its shards on a timer, under `quorate sidecar`. Its argument plants a mistake: see ../programs.
import { appendFileSync } from "node:fs";
import { createInterface } from "node:readline";

const mistake = process.argv[2];
const owned = new Map();
const send = (line) => console.log(JSON.stringify(line));
let deadline = 0;
let rounds = 0;
let isSuspended = false;

createInterface({ input: process.stdin }).on("line", (line) => {
  const event = JSON.parse(line);
  switch (event.type) {
    case "start":
      return send({ type: "started", address: process.env.JEPSEN_ADDRESS, keeps_state: true });
    case "ping":
      deadline = event.deadline_ms ?? 0;
      return send({ type: "pong" });
    case "suspended":
      isSuspended = true;
      return send({ type: "suspended" });
    case "resumed":
      if (mistake !== "ignores-resumed") isSuspended = false;
      return;
    case "gained":
      if (mistake === "ignores-resumed") isSuspended = false;
      return owned.set(event.shard, event.epoch);
    case "leaving":
    case "lost":
      if (event.type === "leaving" || mistake !== "ignores-lost") owned.delete(event.shard);
      return send({ ...event, type: "released" });
  }
});

const timer = setInterval(() => {
  const now = Date.now();
  if (isSuspended || now >= deadline || owned.size === 0) return;
  for (const [shard, epoch] of owned) {
    appendFileSync(process.env.JEPSEN_LOG, `${JSON.stringify({ type: "act", shard, epoch, at_ms: now })}\n`);
  }
  if (mistake === "thread-dies" && ++rounds === 25) clearInterval(timer);
}, 200);
