"""Counters in 16 shards, on any number of copies: `python counters.py HOST`. Send a copy a key in a line, and it responds with
the key's new count or with the address of its owner. One copy at a time also reports how many keys there are."""

import asyncio
import signal
import sys

import quorate


async def main(host: str) -> None:
    client, lock = quorate.Client(), asyncio.Lock()

    async def count(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        key = "counters/" + (await reader.readline()).decode().strip()
        async with shards.router.route(key) as route:
            if route.shard is None:
                writer.write(f"ask {route.address}\n".encode())
            else:
                async with lock:
                    found = await client.get(key)
                    value = int(found.text if found else 0) + 1
                    await route.shard.put(key, str(value))
                writer.write(f"{value}\n".encode())
        writer.close()

    async def report(context: quorate.SingletonContext) -> None:
        while await context.sleep(1):
            await context.transaction([], [quorate.Step.put("keys", str(await client.count("counters/")))])

    server = await asyncio.start_server(count, host, 0, start_serving=False)
    address = f"{host}:{server.sockets[0].getsockname()[1]}"
    async with client.shards("counters", 16, address=address) as shards, client.singleton("report", report):
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, shards.stop)
        await server.start_serving()
        print(address, flush=True)
        async for event in shards:
            print(event.kind, event.shard.number, flush=True)


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
