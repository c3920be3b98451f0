"""Ingests the events of tenants, and adds them up in SQLite. Usage: ingest.py NAME HOST:PORT DATABASE HTTP_ENDPOINT,..."""

import http.server
import json
import signal
import sqlite3
import sys
import threading
import time
import urllib.request
from typing import Any

NAME, ADDRESS, DATABASE, ENDPOINTS = sys.argv[1:]
ADD = """INSERT INTO totals VALUES (:tenant, :events, :to_token) ON CONFLICT (tenant)
         DO UPDATE SET events = events + :events, token = :to_token WHERE token <= :to_token"""  # the fence


def post(url: str, body: object) -> Any:
    with urllib.request.urlopen(f"http://{url}", json.dumps(body).encode(), timeout=3) as response:
        return json.load(response)


class Worker(threading.Thread):  # sends the heartbeats of one set
    def __init__(self, **declared: object) -> None:
        super().__init__(daemon=True)
        self.request: dict[str, Any] = {"name": NAME, "address": ADDRESS, "labels": {"host": NAME}, **declared}
        self.shards: list[Any] = []
        self.endpoints, self.valid_until, self.has_left = ENDPOINTS.split(","), 0.0, False
        self.start()

    def run(self) -> None:
        while not self.has_left:
            try:
                sent = time.clock_gettime(time.CLOCK_BOOTTIME)
                response = post(f"{self.endpoints[0]}/v1/partition/heartbeat", self.request)
                self.shards, self.valid_until = response["shards"], sent + response["valid_for_ms"] / 1000
                self.request["cursor"], self.has_left = response["cursor"], response["left"]
            except (OSError, ValueError) as error:
                print(f"{self.endpoints[0]}: {error}", file=sys.stderr)
                self.endpoints = self.endpoints[1:] + self.endpoints[:1]
                time.sleep(0.2)

    def owns(self, partition: str, token: int) -> bool:
        is_valid = time.clock_gettime(time.CLOCK_BOOTTIME) < self.valid_until
        return is_valid and any(
            (it["partition"], it["token"], it["release"]) == (partition, token, False) for it in self.shards
        )


class Totals(http.server.BaseHTTPRequestHandler):  # the second tier, which responds whether it has stored a batch
    def do_POST(self) -> None:
        batch = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        is_stored = totals.owns(batch["to"], batch["to_token"]) and database.execute(ADD, batch).rowcount == 1
        self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps(is_stored).encode())


def work_for(shard: Any) -> None:  # stands for your work: it makes up events, and sends them to the second tier
    act, at_ms = {"shard": shard["partition"], "token": shard["token"]}, time.time_ns() // 10**6
    if not ingest.owns(shard["partition"], shard["token"]):
        return
    print(json.dumps({"type": "act", **act, "at_ms": at_ms, "units": shard["units"]}), flush=True)
    loads[shard["partition"]] = events = len(shard["name"])

    (route,) = post(f"{ingest.endpoints[0]}/v1/partition/list-routes", {"network": "totals", "key": shard["name"]})["routes"]
    if route["owner"]:
        send, peer = {"to": route["partition"], "to_token": route["token"]}, {it: route[it] for it in ("partition", "token")}
        try:
            post(route["owner"]["address"], {"tenant": shard["name"], "events": events, **send})
            peers[route["partition"]] = {**peer, "up": True}
        except OSError as error:
            peers[route["partition"]], send["error"] = {**peer, "broken": str(error)}, str(error)
        print(json.dumps({"type": "send", **act, **send}), flush=True)


database = sqlite3.connect(DATABASE, isolation_level=None, check_same_thread=False)
database.execute("CREATE TABLE IF NOT EXISTS totals (tenant TEXT PRIMARY KEY, events INTEGER, token INTEGER)")
server = http.server.ThreadingHTTPServer((ADDRESS.rpartition(":")[0], int(ADDRESS.rpartition(":")[2])), Totals)
threading.Thread(target=server.serve_forever, daemon=True).start()
ingest, totals = Worker(set="ingest", resources={"gpu": [f"{NAME}-0"]}), Worker(set="totals")
for stop in (signal.SIGINT, signal.SIGTERM):
    signal.signal(stop, lambda *_: [worker.request.update(leaving=True) for worker in (ingest, totals)])

while ingest.is_alive() or totals.is_alive():
    loads: dict[str, int] = {}
    peers: dict[str, Any] = {}
    for shard in ingest.shards:
        try:
            work_for(shard)
        except OSError as error:
            print(f"no route: {error}", file=sys.stderr)
    ingest.request["loads"] = [{"partition": partition, "load": load} for partition, load in loads.items()]
    ingest.request["peers"] = list(peers.values())

    for worker in (ingest, totals):  # No work is in flight here, and SQLite has everything.
        leaving = [
            {it: shard[it] for it in ("partition", "token", "release_id")} for shard in worker.shards if shard["release"]
        ]
        worker.request["reports"] = [{**shard, "type": "released"} for shard in leaving]
    time.sleep(1)
