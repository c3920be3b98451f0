// Sets with a write-through cache, under `quorate sidecar`, for `client.mjs add`. Its argument plants a mistake: see ../programs.
import { createServer } from "node:http";
import { createInterface } from "node:readline";

const mistake = process.argv[2];
const owned = new Map();
const formerTags = new Map();
const calls = new Map();
const send = (line) => console.log(JSON.stringify(line));
let lastId = 0;
let deadline = 0;

function transact({ partition, epoch }, success) {
  send({ type: "transaction", id: ++lastId, partition, epoch, success });
  return new Promise((resolve) => calls.set(lastId, resolve));
}

function save(state, tags) {
  return transact(state, tags.map((tag) => ({ put: { key: `tags/${state.shard}/${tag}`, value: tag } })));
}

async function load(event) {
  const state = { ...event, unsaved: [] };
  owned.set(event.shard, state);
  if (mistake === "stale-cache") state.tags = formerTags.get(event.shard);
  while (!state.tags && owned.get(event.shard) === state) {
    const { error, results } = await transact(state, [{ get: { selector: { kind: "entry", prefix: `tags/${event.shard}/` } } }]);
    if (error) await new Promise((resolve) => setTimeout(resolve, 100));
    else state.tags = (results[0].get.records ?? []).map(({ value }) => value);
  }
}

async function release(event) {
  const state = owned.get(event.shard);
  const stop = () => owned.get(event.shard) === state && owned.delete(event.shard);
  if (mistake === "releases-early") setTimeout(stop, 1000);
  else stop();
  if (event.type === "leaving") formerTags.set(event.shard, state?.tags);
  if (event.type === "leaving" && state?.unsaved.length) await save(state, state.unsaved);
  send({ ...event, type: "released" });
}

const server = createServer(async ({ method, url }, response) => {
  const [, shard, tag] = url.split("/");
  const state = owned.get(Number(shard));
  if (mistake === "reads-while-loading" && method === "GET" && state && !state.tags) return response.end("[]");
  if (!state?.tags || Date.now() >= deadline) return response.writeHead(421).end();
  if (method === "GET") return response.end(JSON.stringify(state.tags));
  if (mistake === "refuses-writes") return response.writeHead(400).end("bad request");

  if (mistake === "saves-on-leaving" || mistake === "writes-behind") state.unsaved.push(tag);
  else if ((await save(state, [tag])).error) return response.writeHead(503).end("not saved");
  state.tags.push(tag);
  response.end("null");
});

async function flush(state) {
  const tags = [...state.unsaved];
  if (tags.length && !(await save(state, tags)).error) state.unsaved = state.unsaved.filter((tag) => !tags.includes(tag));
}
if (mistake === "writes-behind") setInterval(() => owned.forEach(flush), 250);

createInterface({ input: process.stdin }).on("line", (line) => {
  const event = JSON.parse(line);
  const { JEPSEN_HOST: host, JEPSEN_PORT: port } = process.env;
  switch (event.type) {
    case "start":
      return server.listen(port, host, () => send({ type: "started", address: `${host}:${port}` }));
    case "ping":
      deadline = event.deadline_ms ?? 0;
      return send({ type: "pong" });
    case "result":
      calls.get(event.id)(event);
      return calls.delete(event.id);
    case "gained":
      return load(event);
    case "leaving":
    case "lost":
      return release(event);
  }
});
