"""The program behind the sidecars of `crashes`: sidecar_program.py FOLDER RUN [--reports] [--slow]

It appends what it serves to FOLDER/events. It also locks a file for each shard that it serves, so the kernel notices a second
server, whatever the clocks say. With --slow, a load or a standby takes LOAD_S; a ready standby needs no load.
"""

import asyncio
import fcntl
import json
import os
import sys
import time
from typing import Any

SHARDS = 64
# While FOLDER/poison exists, this shard kills the program that gains it.
POISON = 7
LOAD_S = 5


def record(folder: str, run: str, kind: str, shard: int = 0) -> None:
    with open(f"{folder}/events", "a") as events:
        events.write(json.dumps([time.monotonic(), run, kind, shard]) + "\n")


def reply(event: dict[str, Any], kind: str) -> None:
    print(json.dumps({"type": kind} | {it: event[it] for it in ("partition", "epoch", "standby") if it in event}), flush=True)


class Program:
    def __init__(self) -> None:
        self.folder, self.run, self.reports = sys.argv[1], sys.argv[2], "--reports" in sys.argv[3:]
        self.load_s = LOAD_S if "--slow" in sys.argv[3:] else 0
        self.locks: dict[int, int] = {}
        # When the state of each shard is complete.
        self.loaded_at: dict[int, float] = {}

    def after_load(self, event: dict[str, Any]) -> None:
        loop, shard = asyncio.get_running_loop(), event["shard"]
        due = self.loaded_at.setdefault(shard, loop.time() + self.load_s)

        def finish() -> None:
            if self.loaded_at.get(shard) != due:
                return
            if event["type"] == "prepare":
                reply(event, "ready")
            else:
                self.serve(event, shard)

        if due <= loop.time():
            finish()
        else:
            loop.call_at(due, finish)

    def serve(self, event: dict[str, Any], shard: int) -> None:
        if shard not in self.locks:
            self.locks[shard] = os.open(f"{self.folder}/shard-{shard}", os.O_CREAT | os.O_RDWR, 0o600)
        try:
            fcntl.flock(self.locks[shard], fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            record(self.folder, self.run, "conflict", shard)
        record(self.folder, self.run, "serves", shard)
        if self.reports:
            reply(event, "serving")

    def handle(self, event: dict[str, Any]) -> None:
        shard = event.get("shard", 0)
        match event["type"]:
            case "start":
                record(self.folder, self.run, "pid", os.getpid())
                started = {"type": "started", "address": f"{self.run}.invalid:1"}
                print(json.dumps(started | ({"reports": True} if self.reports else {})), flush=True)
            case "ping":
                reply(event, "pong")
            case "gained" if shard == POISON and os.path.exists(f"{self.folder}/poison"):
                record(self.folder, self.run, "poisoned")
                os._exit(1)
            case "gained" | "prepare":
                self.after_load(event)
            case "cancelled":
                self.loaded_at.pop(shard, None)
            case "leaving" | "lost":
                self.loaded_at.pop(shard, None)
                if shard in self.locks:
                    record(self.folder, self.run, "stops", shard)
                    os.close(self.locks.pop(shard))
                reply(event, "released")


async def main() -> None:
    program, lines = Program(), asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    async for line in lines:
        program.handle(json.loads(line))


if __name__ == "__main__":
    asyncio.run(main())
