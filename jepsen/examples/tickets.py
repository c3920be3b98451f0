"""Ticket numbers with the Python package: `POST /SHARD` draws the next one, and `GET /SHARD` counts them.

With --unfenced, it has a mistake: it writes through the client, and not through the shard.
"""

import asyncio
import contextlib
import dataclasses
import os
import sys

import quorate


@dataclasses.dataclass
class Tickets:
    """The state of a shard."""

    count: int
    turn: asyncio.Lock = dataclasses.field(default_factory=asyncio.Lock)


async def draw(client: quorate.Client, shard: quorate.Shard, tickets: Tickets) -> int:
    """Saves the next ticket. The write is idempotent, so it is repeated until its outcome is known."""
    store = client if "--unfenced" in sys.argv else shard
    async with tickets.turn:
        while True:
            with contextlib.suppress(quorate.Unavailable, quorate.OutcomeUnknown):
                await store.put(f"tickets/{shard.number}/{tickets.count + 1}", "")
                tickets.count += 1
                return tickets.count


async def main() -> None:
    """Serves until the process is killed."""
    client = quorate.Client()

    async def load(shard: quorate.Shard, _preloaded: None) -> Tickets:
        return Tickets(await client.count(f"tickets/{shard.number}/"))

    async def save(_shard: quorate.Shard, _tickets: Tickets) -> None:
        """Each ticket is saved already."""

    async def respond(method: str, number: int) -> tuple[int, object]:
        async with shards.router.guard(number) as route:
            if route.shard is None:
                return 421, ""
            if method == "POST":
                return 200, await draw(client, route.shard, route.state)
            return 200, await client.count(f"tickets/{number}/")

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(asyncio.IncompleteReadError):
            method, path, *_ = (await reader.readuntil(b"\r\n\r\n")).decode().split()
            try:
                status, body = await respond(method, int(path.strip("/")))
            except quorate.QuorateError as error:
                status, body = 503, error
            writer.write(f"HTTP/1.0 {status} -\r\nContent-Length: {len(str(body).encode())}\r\n\r\n{body}".encode())

    address = os.environ["JEPSEN_ADDRESS"]
    async with client.shards("tickets", 16, address=address).with_state(load, save) as shards:
        server = await asyncio.start_server(serve, os.environ["JEPSEN_HOST"], os.environ["JEPSEN_PORT"])
        await server.serve_forever()


asyncio.run(main())
