"""Lists with the Python package: `POST /KEY/VALUE` appends to one, and `GET /KEY` returns it. Run `client.mjs append` for load.

Any copy serves a read, and forwards an append to the key's owner. An option plants a mistake:

--repeats-write    repeats a read-modify-write whose outcome is unknown
--denies-write     reports an unknown outcome as a failure
--reads-locally    reads from one coordinator's own state
--forwards-again   forwards an append again if the owner does not respond
"""

import asyncio
import contextlib
import json
import os
import sys

import quorate
from quorate import Condition, Step

FORWARD_TIMEOUT = 3
# The client logs a conflict as `fail`, and an unavailable service as `info`.
OK, CONFLICT, MISDIRECTED, UNAVAILABLE = 200, 409, 421, 503


async def append(client: quorate.Client, shard: quorate.Shard, key: str, value: str) -> int:
    """Appends by compare-and-swap, and returns the HTTP status."""
    while True:
        found = await client.get(key)
        values = [*json.loads(found.value), value] if found else [value]
        unchanged = Condition.modified(key, found.modified) if found else Condition.absent(key)
        try:
            done = await shard.transaction([unchanged], [Step.put(key, json.dumps(values))])
        except quorate.OutcomeUnknown:
            if "--repeats-write" in sys.argv:
                continue
            return CONFLICT if "--denies-write" in sys.argv else UNAVAILABLE
        if done.succeeded:
            return OK


async def forward(address: str, key: str, value: str) -> int:
    """Passes an append to another copy, and returns its status."""
    while True:
        with contextlib.suppress(OSError, IndexError):
            async with asyncio.timeout(FORWARD_TIMEOUT):
                reader, writer = await asyncio.open_connection(*address.split(":"))
                with contextlib.closing(writer):
                    writer.write(f"PUT /{key}/{value} HTTP/1.0\r\n\r\n".encode())
                    return int((await reader.readline()).split()[1])
        if "--forwards-again" not in sys.argv:
            return UNAVAILABLE
        await asyncio.sleep(0.1)


async def main() -> None:
    """Serves until the process is killed."""
    client = quorate.Client()

    async def respond(method: str, key: str, value: str) -> tuple[int, bytes]:
        if method == "GET":
            found = await client.get(key, local="--reads-locally" in sys.argv)
            return OK, found.value if found else b"[]"
        async with shards.router.route(key) as route:
            if route.shard is not None:
                return await append(client, route.shard, key, value), b"null"
            owner = route.address
        # A forwarded request is a PUT, and is not forwarded a second time.
        if method == "PUT" or owner is None:
            return MISDIRECTED, b""
        return await forward(owner, key, value), b"null"

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
            method, path, *_ = (await reader.readuntil(b"\r\n\r\n")).decode().split()
            _, key, value = path.split("/")
            try:
                status, body = await respond(method, key, value)
            except quorate.QuorateError as error:
                status, body = UNAVAILABLE, str(error).encode()
            writer.write(f"HTTP/1.0 {status} -\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body)

    async with client.shards("lists", 16, address=os.environ["JEPSEN_ADDRESS"]) as shards:
        server = await asyncio.start_server(serve, os.environ["JEPSEN_HOST"], os.environ["JEPSEN_PORT"])
        await server.serve_forever()


asyncio.run(main())
