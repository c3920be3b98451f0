"""Proxies between the coordinators of a test cluster, which hold traffic back during a partition.

It runs as a script, so that a test that blocks or forks does not stall consensus. Each line of standard input is the
current state as JSON, and is acknowledged on standard output. It exits at the end of its input.
"""

import asyncio
import contextlib
import functools
import json
import os
import pathlib
import sys


class Links:
    """Forwards connections to each member. Lists are indexed by member, from 0."""

    def __init__(self) -> None:
        self.groups: list[int] = []
        self.pids: list[int] = []
        self.changed = asyncio.Event()

    def caller(self, port: int, proxy: int) -> int | None:
        """The member whose process has the connection between these ports. None if it has closed it."""
        rows = (line.split() for line in pathlib.Path("/proc/net/tcp").read_text().splitlines()[1:])
        sockets = {f"socket:[{row[9]}]" for row in rows if (row[1][-4:], row[2][-4:]) == (f"{port:04X}", f"{proxy:04X}")}
        for member, pid in enumerate(self.pids):
            with contextlib.suppress(OSError):
                for descriptor in pathlib.Path(f"/proc/{pid}/fd").iterdir():
                    with contextlib.suppress(OSError):
                        if os.readlink(descriptor) in sockets:
                            return member
        return None

    async def forward(self, member: int, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serves one connection until either side closes it."""
        caller: int | None = None

        async def until_connected() -> None:
            nonlocal caller
            while len(set(self.groups)) > 1:
                if caller is None:
                    caller = self.caller(writer.get_extra_info("peername")[1], writer.get_extra_info("sockname")[1])
                if caller is not None and self.groups[caller] == self.groups[member]:
                    return
                await self.changed.wait()

        async def copy(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
            with contextlib.closing(sink), contextlib.suppress(OSError):
                while data := await source.read(1 << 16):
                    await until_connected()
                    sink.write(data)
                    await sink.drain()

        with contextlib.closing(writer), contextlib.suppress(OSError):
            responses, requests = await asyncio.open_connection("127.0.0.1", port)
            await asyncio.gather(copy(reader, requests), copy(responses, writer))


async def main() -> None:
    """Its argument lists each member's pair of ports: the proxy's, and its own."""
    links = Links()
    for member, (proxy, port) in enumerate(json.loads(sys.argv[1])):
        await asyncio.start_server(functools.partial(links.forward, member, port), "127.0.0.1", proxy)
    while line := await asyncio.to_thread(sys.stdin.readline):
        links.groups, links.pids = json.loads(line)
        links.changed.set()
        links.changed.clear()
        print(flush=True)


if __name__ == "__main__":
    asyncio.run(main())
