"""One load from one Python program: load.py quorate|etcd|nats ENDPOINTS put|watch TOTAL CLIENTS

`put`: each client writes values of 256 bytes, one after the other. `watch`: one watcher gets all that the clients write. Prints
how many a second, once it has checked that all are there.
"""

import asyncio
import sys
import time
from collections.abc import AsyncIterator
from typing import Any, Protocol

VALUE = b"x" * 256


class Store(Protocol):
    """What the three have in common."""

    async def open(self, endpoints: str) -> None: ...
    async def put(self, key: str, value: bytes) -> Any: ...
    async def get(self, key: str) -> bytes: ...
    def watch(self) -> AsyncIterator[str]:
        """The keys that are written from now on."""


class Quorate:
    async def open(self, endpoints: str) -> None:
        import quorate

        self.client = quorate.Client(endpoints, timeout=20.0)

    async def put(self, key: str, value: bytes) -> None:
        await self.client.put(f"load/{key}", value)

    async def get(self, key: str) -> bytes:
        found = await self.client.get(f"load/{key}")
        return found.value if found else b""

    async def watch(self) -> AsyncIterator[str]:
        async for change in self.client.watch("load/"):
            yield change.key.removeprefix("load/")


class Etcd:
    async def open(self, endpoints: str) -> None:
        import aetcd

        host, port = endpoints.split(",")[0].split(":")
        self.client = aetcd.Client(host, int(port), timeout=20)

    async def put(self, key: str, value: bytes) -> None:
        await self.client.put(f"load/{key}".encode(), value)

    async def get(self, key: str) -> bytes:
        found = await self.client.get(f"load/{key}".encode())
        return found.value if found else b""

    async def watch(self) -> AsyncIterator[str]:
        async for event in await self.client.watch_prefix(b"load/"):
            yield event.kv.key.decode().removeprefix("load/")


class Nats:
    async def open(self, endpoints: str) -> None:
        import nats

        connection = await nats.connect([f"nats://{it}" for it in endpoints.split(",")])
        stream = connection.jetstream(timeout=20)
        while True:
            try:
                self.bucket = await stream.create_key_value(bucket="load", replicas=3)
                return
            except nats.errors.Error:
                # The three have not found each other yet.
                await asyncio.sleep(0.2)

    async def put(self, key: str, value: bytes) -> None:
        await self.bucket.put(key, value)

    async def get(self, key: str) -> bytes:
        return (await self.bucket.get(key)).value or b""

    async def watch(self) -> AsyncIterator[str]:
        watcher = await self.bucket.watchall()
        async for update in watcher:
            if update is not None:
                yield update.key


async def write(store: Store, total: int, clients: int) -> None:
    async def client(number: int) -> None:
        for one in range(total // clients):
            await store.put(f"{number}-{one}", VALUE)

    await asyncio.gather(*map(client, range(clients)))


async def main() -> None:
    kind, endpoints, operation, total, clients = *sys.argv[1:4], int(sys.argv[4]), int(sys.argv[5])
    kinds: dict[str, type[Store]] = {"quorate": Quorate, "etcd": Etcd, "nats": Nats}
    store = kinds[kind]()
    await store.open(endpoints)
    await store.put("first", VALUE)
    if operation == "put":
        began = time.perf_counter()
        await write(store, total, clients)
        took = time.perf_counter() - began
        for number in range(clients):
            if await store.get(f"{number}-{total // clients - 1}") != VALUE:
                sys.exit("what was written is not there")
    else:
        seen: set[str] = set()
        keys = store.watch()
        # It watches once it has seen something.
        asking = asyncio.ensure_future(anext(keys))
        while not asking.done():
            await store.put("first", VALUE)
            await asyncio.sleep(0.05)
        began = time.perf_counter()
        writing = asyncio.create_task(write(store, total, clients))
        while len(seen) < total:
            key = await anext(keys)
            if key != "first":
                seen.add(key)
        took = time.perf_counter() - began
        await writing
    print(total / took)


asyncio.run(main())
