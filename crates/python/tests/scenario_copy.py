"""A copy of a service for `test_scenarios.py`: `scenario_copy.py python|sidecar PLAN`.

The plan is a `start` step with its scenario's options. The copy publishes its state as JSON in the file `plan["state"]`, and
gives back the shards whose numbers it reads from the pipe `plan["orders"]`.
"""

import asyncio
import concurrent.futures
import json
import os
import pathlib
import signal
import sys
import threading
import time

import quorate

PLAN = json.loads(sys.argv[2])
SAVE_S = PLAN.get("save_ms", 0) / 1000
ORDERS = os.open(PLAN["orders"], os.O_RDWR)
state = {"serving": 0, "ready": None, "loads": 0, "saves": 0, "lost": 0}


def fails(call, number):
    return number in PLAN.get("fails", {}).get(call, [])


def publish(**changes):
    state.update(changes)
    draft = pathlib.Path(PLAN["state"] + ".new")
    draft.write_text(json.dumps(state))
    draft.replace(PLAN["state"])


async def with_package():
    saving, stop, loop = asyncio.Lock(), asyncio.Event(), asyncio.get_running_loop()

    def attempt(call, number):
        if fails(call, number):
            raise OSError("planted")

    async def preload(number):
        attempt("preload", number)

    async def load(shard, _):
        attempt("load", shard.number)
        state["loads"] += 1

    async def save(shard, _):
        attempt("save", shard.number)
        async with saving:
            await asyncio.sleep(SAVE_S)
        state["saves"] += 1

    def give_back():
        for number in os.read(ORDERS, 100).split():
            next(it for it in shards.owned() if it.number == int(number)).give_back("planted")

    loop.add_signal_handler(signal.SIGTERM, stop.set)
    shards = quorate.Client().shards(PLAN["set"], PLAN["count"], address=PLAN["address"], **PLAN["options"])
    # Its end raises if state was lost.
    async with shards.with_state(load, save, preload=preload if "warm_up" in PLAN["options"] else None) as shards:
        loop.add_reader(ORDERS, give_back)
        while not stop.is_set():
            publish(serving=len(shards.owned()), ready=shards.is_ready)
            await asyncio.sleep(0.1)
    publish(serving=0, ready=shards.is_ready)


class UnderSidecar:
    """Speaks the sidecar's protocol. Saves run on another thread, so that pings are answered meanwhile."""

    def __init__(self):
        self.lock, self.saver = threading.Lock(), concurrent.futures.ThreadPoolExecutor(1)
        # The `gained` event of each shard that has a state.
        self.loaded, self.serving = {}, set()

    def run(self):
        threading.Thread(target=self.give_back, daemon=True).start()
        for event in map(json.loads, sys.stdin):
            with self.lock:
                self.handle(event, event.get("shard"))

    def reply(self, kind, event, **fields):
        # First, because the last reply may be followed by a signal.
        publish(serving=len(self.serving))
        names = {name: event[name] for name in ("partition", "epoch") if name in event}
        error = {"error": "planted"} if kind == "failed" else {}
        print(json.dumps({"type": kind, **names, **error, **fields}), flush=True)

    def handle(self, event, number):
        match event["type"]:
            case "start":
                self.reply("started", event, address=PLAN["address"], reports=True)
            case "ping":
                state["ready"] = event["ready"]
                self.reply("pong", event)
            case "prepare":
                self.reply("failed" if fails("preload", number) else "ready", event)
            case "gained" if fails("load", number):
                self.reply("failed", event)
            case "gained":
                state["loads"] += self.loaded.get(number, {}).get("epoch") != event["epoch"]
                self.loaded[number] = event
                self.serving.add(number)
                self.reply("serving", event)
            case "leaving":
                self.serving.discard(number)
                self.saver.submit(self.save, event, number)
            case "lost":
                self.serving.discard(number)
                state["lost"] += self.loaded.pop(number, None) is not None
                self.reply("released", event)
            case "error":
                sys.exit(f"the sidecar refused a line: {event}")

    def save(self, event, number):
        time.sleep(SAVE_S)
        with self.lock:
            if fails("save", number):
                return self.reply("failed", event)
            state["saves"] += self.loaded.pop(number, None) is not None
            self.reply("released", event)

    def give_back(self):
        for number in map(int, os.fdopen(ORDERS)):
            with self.lock:
                self.serving.remove(number)
                self.reply("failed", self.loaded.pop(number))


if sys.argv[1] == "python":
    asyncio.run(with_package())
else:
    UnderSidecar().run()
