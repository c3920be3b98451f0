"""One copy of a sharded service, for the benchmark `ownership`: owner.py ENDPOINTS SET NAME OPTIONS

Prints when it starts and stops to serve each shard. OPTIONS is JSON: those of `Client.shards`, and `load_s` (the time that a
shard takes to load).
"""

import asyncio
import json
import signal
import sys
import time

import quorate

SHARDS = 64


def tell(kind: str, number: int) -> None:
    print(json.dumps([time.monotonic(), kind, number]), flush=True)


async def main(endpoints: str, shard_set: str, name: str, text: str) -> None:
    options = json.loads(text)
    load_s = options.pop("load_s", 0)
    loaded: set[int] = set()

    async def warm(warm_up: quorate.WarmUp) -> None:
        await asyncio.sleep(load_s)
        loaded.add(warm_up.number)
        if not await warm_up.ready():
            loaded.discard(warm_up.number)

    async def warm_all() -> None:
        async for warm_up in shards.warm_ups():
            tasks.create_task(warm(warm_up))

    async def serve(shard: quorate.Shard) -> None:
        await asyncio.sleep(0 if shard.number in loaded else load_s)
        if shard.is_owned:
            tell("serves", shard.number)

    client = quorate.Client(endpoints.split(","))
    async with client, client.shards(shard_set, SHARDS, address=f"{name}:1", **options) as shards, asyncio.TaskGroup() as tasks:
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, shards.stop)
        tasks.create_task(warm_all())
        async for event in shards:
            if event.kind == "gained":
                tasks.create_task(serve(event.shard))
            else:
                loaded.discard(event.shard.number)
                tell("stops", event.shard.number)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
