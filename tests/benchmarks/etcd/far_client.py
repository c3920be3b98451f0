"""The rows of `far steps` that use the Python package. Prints, as JSON, the seconds that each try of each row took."""

import argparse
import asyncio
import functools
import json
import time
import uuid
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager

import quorate

KEY, POOL = "far/python", "far"
Hold = Callable[[], AbstractAsyncContextManager[object]]


async def put(client: quorate.Client) -> float:
    value = uuid.uuid4().hex.encode()
    began = time.monotonic()
    await client.put(KEY, value)
    seconds = time.monotonic() - began

    record = await client.get(KEY)
    if record is None or record.value != value:
        raise RuntimeError(f"wrote {value!r}, but read {record!r}")
    return seconds


async def first_put(endpoint: str) -> float:
    # A client connects with its first request.
    async with quorate.Client(endpoint) as client:
        return await put(client)


async def acquire(hold: Hold) -> float:
    began = time.monotonic()
    async with hold():
        return time.monotonic() - began


async def first_lock(endpoint: str, pause_s: float) -> float:
    """The client is connected, but has no session from an earlier lock."""
    async with quorate.Client(endpoint) as client:
        await put(client)
        await asyncio.sleep(pause_s)
        return await acquire(lambda: client.lock("first"))


async def handoff(holder: Hold, waiter: Hold, queue_s: float) -> float:
    """From the start of the holder's release until the waiter runs."""

    async def acquired_at() -> float:
        async with waiter():
            return time.monotonic()

    async with holder():
        waiting = asyncio.create_task(acquired_at())
        await asyncio.sleep(queue_s)
        released = time.monotonic()
    acquired = await waiting
    if acquired < released:
        raise RuntimeError("two clients held the lock at the same time")
    return acquired - released


async def measure(arguments: argparse.Namespace) -> dict[str, list[float]]:
    leader = arguments.leader
    async with quorate.Client(leader) as client, quorate.Client(leader) as rival:
        await client.create_pool(POOL, {"slot": 1})
        lock = functools.partial(client.lock, "shared")
        await acquire(lock)
        rows: dict[str, Callable[[], Awaitable[float]]] = {
            "a new client's first put": lambda: first_put(leader),
            "a free lock, the client's first": lambda: first_lock(leader, arguments.pause_seconds),
            "a free lock, a later one": lambda: acquire(lock),
            "a lock's handoff": lambda: handoff(lock, lambda: rival.lock("shared"), arguments.queue_seconds),
            "a free slot of a pool": lambda: acquire(lambda: client.acquire(POOL, slot=1)),
        }

        seconds: dict[str, list[float]] = {name: [] for name in rows}
        for name, attempt in rows.items():
            for _ in range(arguments.tries):
                await asyncio.sleep(arguments.pause_seconds)
                seconds[name].append(await attempt())
        return seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--leader", required=True, help="the leader's endpoint")
    parser.add_argument("--tries", type=int, required=True, help="tries of each row")
    parser.add_argument("--pause-seconds", type=float, required=True, help="idle time before each try")
    parser.add_argument("--queue-seconds", type=float, required=True, help="time for a waiter to join a lock's queue")
    print(json.dumps(asyncio.run(measure(parser.parse_args()))))


if __name__ == "__main__":
    main()
