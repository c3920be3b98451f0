"""The program behind the sidecars of `crashes`: sidecar_program.py FOLDER RUN [--reports]

It appends what it serves to FOLDER/events. It also locks a file for each shard that it serves, so the kernel notices a second
server, whatever the clocks say.
"""

import fcntl
import json
import os
import sys
import time
from typing import Any

SHARDS = 64
# While FOLDER/poison exists, this shard kills the program that gains it.
POISON = 7


def record(folder: str, run: str, kind: str, shard: int = 0) -> None:
    with open(f"{folder}/events", "a") as events:
        events.write(json.dumps([time.monotonic(), run, kind, shard]) + "\n")


def reply(event: dict[str, Any], kind: str) -> None:
    print(json.dumps({"type": kind} | {it: event[it] for it in ("partition", "epoch") if it in event}), flush=True)


def main() -> None:
    folder, run, reports = sys.argv[1], sys.argv[2], "--reports" in sys.argv[3:]
    locks: dict[int, int] = {}
    for event in map(json.loads, sys.stdin):
        shard = event.get("shard")
        match event["type"]:
            case "start":
                started = {"type": "started", "address": f"{run}.invalid:1"}
                print(json.dumps(started | ({"reports": True} if reports else {})), flush=True)
            case "ping":
                reply(event, "pong")
            case "gained" if shard == POISON and os.path.exists(f"{folder}/poison"):
                record(folder, run, "poisoned")
                os._exit(1)
            case "gained":
                if shard not in locks:
                    locks[shard] = os.open(f"{folder}/shard-{shard}", os.O_CREAT | os.O_RDWR, 0o600)
                try:
                    fcntl.flock(locks[shard], fcntl.LOCK_EX | fcntl.LOCK_NB)
                except BlockingIOError:
                    record(folder, run, "conflict", shard)
                record(folder, run, "serves", shard)
                if reports:
                    reply(event, "serving")
            case "leaving" | "lost":
                if shard in locks:
                    record(folder, run, "stops", shard)
                    os.close(locks.pop(shard))
                reply(event, "released")


if __name__ == "__main__":
    main()
