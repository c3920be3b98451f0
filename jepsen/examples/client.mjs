// Load for lists.py (`client.mjs append`), tags.mjs (`add`) and tickets.py (`increment`). It logs each operation.
import { appendFileSync } from "node:fs";

const workers = process.env.JEPSEN_WORKERS.split(",");
const log = (line) => appendFileSync(process.env.JEPSEN_LOG, `${JSON.stringify(line)}\n`);
const random = (below) => Math.floor(Math.random() * below);

// Asks the copies in turn, so one that wrongly believes that it owns the key gets requests too.
async function request(method, path) {
  const first = random(workers.length);
  for (const host of [...workers.slice(first), ...workers.slice(0, first)]) {
    try {
      // No timeout: a late response is the most revealing one.
      const response = await fetch(`http://${host}/${path}`, { method });
      const body = await response.text();
      if (response.ok) return { type: "ok", value: JSON.parse(body), host };
      if (response.status === 409) return { type: "fail", error: body };
      if (response.status !== 421) return { type: "info", error: body };
    } catch (error) {
      if (error.cause?.code !== "ECONNREFUSED") return { type: "info", error: error.message };
    }
  }
  return { type: "fail", error: "no owner" };
}

let lastId = 0;
setInterval(async () => {
  const [id, key, f] = [++lastId, random(16), random(3) ? process.argv[2] : "read"];
  const value = f === "add" || f === "append" ? `t${id}` : undefined;
  log({ type: "invoke", id, f, key, value });
  log({ id, ...(await request(f === "read" ? "GET" : "POST", `${key}/${value ?? ""}`)) });
}, 50);
