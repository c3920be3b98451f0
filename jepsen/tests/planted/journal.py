"""Lists in memory, for `client.mjs append`. Each append is saved as an entry, and a task folds the entries into a checkpoint.

With --unfenced-task, that task writes its checkpoints through the client, and not through the shard.
"""

import asyncio
import contextlib
import dataclasses
import json
import os
import sys

import quorate


@dataclasses.dataclass
class Journal:
    values: list[str]
    checkpointed: int
    turn: asyncio.Lock = dataclasses.field(default_factory=asyncio.Lock)


def entry_key(shard: quorate.Shard, index: int) -> str:
    return f"entries/{shard.number}/{index:06}"


async def append(shard: quorate.Shard, journal: Journal, value: str) -> None:
    async with journal.turn:
        while True:
            with contextlib.suppress(quorate.Unavailable, quorate.OutcomeUnknown):
                await shard.put(entry_key(shard, len(journal.values)), value)
                journal.values.append(value)
                return


async def main() -> None:
    client = quorate.Client()

    async def load(shard: quorate.Shard, _preloaded: None) -> Journal:
        found = await shard.get(f"checkpoints/{shard.number}")
        values = json.loads(found.value) if found else []
        journal = Journal(values, len(values))
        while entry := await shard.get(entry_key(shard, len(values))):
            values.append(entry.text)
        return journal

    async def save(_shard: quorate.Shard, _journal: Journal) -> None:
        """Each value is saved already."""

    async def checkpoint(shard: quorate.Shard, journal: Journal) -> None:
        store = client if "--unfenced-task" in sys.argv else shard
        while not await shard.leaving(1):
            folded = range(journal.checkpointed, len(journal.values))
            if not folded:
                continue
            with contextlib.suppress(quorate.QuorateError):
                await store.put(f"checkpoints/{shard.number}", json.dumps(journal.values))
                await shard.transaction([], [quorate.Step.delete(entry_key(shard, index)) for index in folded])
                journal.checkpointed = folded.stop

    async def respond(method: str, number: int, value: str) -> tuple[int, object]:
        async with shards.router.guard(number) as route:
            if route.shard is None:
                return 421, None
            if method == "GET":
                return 200, route.state.values
            await append(route.shard, route.state, value)
            return 200, None

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(asyncio.IncompleteReadError):
            method, path, *_ = (await reader.readuntil(b"\r\n\r\n")).decode().split()
            _, number, value = path.split("/")
            try:
                status, result = await respond(method, int(number), value)
            except quorate.QuorateError as error:
                status, result = 503, str(error)
            body = json.dumps(result)
            writer.write(f"HTTP/1.0 {status} -\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())

    address = os.environ["JEPSEN_ADDRESS"]
    async with client.shards("journal", 16, address=address).with_state(load, save, task=checkpoint) as shards:
        server = await asyncio.start_server(serve, os.environ["JEPSEN_HOST"], os.environ["JEPSEN_PORT"])
        await server.serve_forever()


asyncio.run(main())
