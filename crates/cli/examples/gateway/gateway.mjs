// Forwards a request for /KEY to the copy that serves KEY: node gateway.mjs SET PORT COORDINATOR...
import { createServer, request } from "node:http";
import { pipeline } from "node:stream";
import { setTimeout as sleep } from "node:timers/promises";
import { crc32 } from "node:zlib";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { Kind, RouteState } from "./stubs/quorate/v1/types_pb.js";
import { EventType, WatchService } from "./stubs/quorate/v1/watch_pb.js";

const [network, port, ...coordinators] = process.argv.slice(2);
let routes = new Map();
const server = createServer((incoming, response) => {
  const hash = crc32(incoming.url.slice(1));
  const route = [...routes.values()].find((it) => it.shards.includes(hash % it.shardCount));
  if (route?.state !== RouteState.SERVING) return response.writeHead(503).end();
  const outgoing = request(`http://${route.owner.address}`, { path: incoming.url, method: incoming.method, headers: incoming.headers });
  outgoing.on("response", (reply) => pipeline(reply, response.writeHead(reply.statusCode, reply.headers), () => {}));
  incoming.pipe(outgoing).on("error", () => (response.headersSent ? response.destroy() : response.writeHead(502).end()));
}).listen(port, "127.0.0.1", () => console.log(server.address().port));

// The last routes stay in use until a new snapshot is complete.
async function follow(client) {
  const table = new Map();
  for await (const { events } of client.watch({ start: { case: "snapshot", value: true }, filter: { kinds: [Kind.ROUTE], network } })) {
    for (const { key, value } of events.flatMap((event) => [...event.records, ...event.changes.map((it) => it.record)])) {
      if (value.case === "route") table.set(value.value.partition, value.value);
      else table.delete(new TextDecoder().decode(key.key));
    }
    if (events.some((event) => event.type === EventType.SNAPSHOT_END)) routes = table;
  }
}

const transports = coordinators.map((it) => createGrpcTransport({ baseUrl: `http://${it}`, pingIntervalMs: 5_000, pingTimeoutMs: 5_000 }));
for (let attempt = 0; ; attempt++) {
  await follow(createClient(WatchService, transports[attempt % transports.length])).catch((error) => console.error(error.message));
  await sleep(200);
}
