"""The jobs through the two libraries: the Python package in this process, and Rust in the program `wide-client`."""

import asyncio
import contextlib
import json
import subprocess
import time
from collections.abc import Callable
from typing import Any

import quorate
from clusters import Quorate
from interface import Answer, Interface, Task

# The number of messages that a sender has in flight.
SENDERS = 256


def cpu_seconds(pid: int) -> float:
    """The CPU time of a running process, from the clock that clock_getcpuclockid(3) returns on Linux."""
    return time.clock_gettime(~pid << 3 | 2)


class Rust(Interface):
    """src/main.rs describes the protocol."""

    name = "Rust"
    binary = ""

    def __init__(self, cluster: Quorate) -> None:
        self.process = subprocess.Popen([self.binary, *cluster.endpoints], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.jobs = self.exchange(None)

    def exchange(self, line: Any) -> Any:
        assert self.process.stdin is not None and self.process.stdout is not None
        self.process.stdin.write(json.dumps(line).encode() + b"\n")
        self.process.stdin.flush()
        return json.loads(self.process.stdout.readline())

    def offers(self, job: str) -> bool:
        return job in self.jobs

    def prepare(self, job: str, task: Task) -> Callable[[], Answer]:
        fields = {"name": task.name, "items": task.items, "text": task.text, "number": task.number}
        self.exchange({"job": job, "rows": len(task.expected), **fields})

        def run() -> Answer:
            self.exchange("run")
            return (line for _ in range(1) for line in self.exchange("answer"))

        return run

    def other_cpu_seconds(self) -> float:
        return cpu_seconds(self.process.pid)

    def close(self) -> None:
        self.process.communicate()


class Python(Interface):
    """With asyncio."""

    name = "Python"

    def __init__(self, cluster: Quorate) -> None:
        self.network_file = cluster.folder / "network.toml"
        self.runner = asyncio.Runner()
        self.client = quorate.Client(cluster.endpoints, timeout=60)
        # What a job has started, and ends after the clock has stopped.
        self.running = contextlib.AsyncExitStack()
        self.runner.run(self.client.put("connected", ""))

    def prepare(self, job: str, task: Task) -> Callable[[], Answer]:
        def answer(lines: Answer) -> Answer:
            yield from lines
            self.runner.run(self.running.aclose())

        return lambda: answer(self.runner.run(getattr(self, job)(task)) or ())

    def close(self) -> None:
        self.runner.run(self.client.close())
        self.runner.close()

    async def put(self, task: Task) -> None:
        for key in task.items:
            await self.client.put(key, task.text)

    async def get(self, task: Task) -> Answer:
        return (record.text for record in [await self.client.get(key) for key in task.items] if record)

    async def transaction(self, task: Task, ttl: float | None = None) -> None:
        steps = [quorate.Step.put(key, task.text, ttl=ttl) for key in task.items]
        await self.client.transaction([quorate.Condition.absent(task.items[0])], steps)

    async def expiring(self, task: Task) -> None:
        await self.transaction(task, ttl=3600)

    async def entries(self, task: Task) -> Answer:
        return (f"{record.key}={record.text}" for record in [record async for record in self.client.entries(task.name)])

    async def snapshot(self, task: Task) -> Answer:
        with contextlib.closing(self.client.follow(task.name)) as states:
            return (f"{key}={value.decode()}" for key, value in (await anext(states)).items())

    async def watch(self, task: Task) -> Answer:
        with contextlib.closing(self.client.watch(task.name, since=task.number)) as changes:
            return (change.text or "" for change in [await anext(changes) for _ in task.expected])

    async def delete(self, task: Task) -> Answer:
        return [str(await self.client.delete_prefix(task.name))]

    async def session(self, task: Task) -> Answer:
        ids = set()
        for _ in range(task.number):
            async with self.client.session() as session:
                ids.add(session.id)
        return [str(len(ids))]

    async def token(self, turn: Any) -> int:
        async with turn as held:
            return int(held.token)

    async def lock(self, task: Task) -> Answer:
        return [str(len({await self.token(self.client.lock(task.name)) for _ in range(task.number)}))]

    async def handoffs(self, task: Task) -> Answer:
        session = await self.running.enter_async_context(self.client.session())
        turns = [self.token(self.client.lock(task.name, session=session)) for _ in range(task.number)]
        return [str(len(set(await asyncio.gather(*turns))))]

    async def routes(self, task: Task) -> Answer:
        return map(show_route, await self.client.routes(task.name))

    async def follow_routes(self, task: Task) -> Answer:
        with contextlib.closing(await self.client.follow_routes(task.name)) as table:
            return map(show_route, table.values())

    async def route(self, task: Task) -> Answer:
        return [show_route((await self.client.routes(task.name, key=one.partition("/")[2]))[0]) for one in task.items]

    async def serve(self, task: Task) -> Answer:
        shards = await self.running.enter_async_context(self.client.shards(task.name, task.number, address="only:1"))
        return (
            str(event.shard.number) for event in [await anext(shards) for _ in range(task.number)] if event.kind == "gained"
        )

    async def create_set(self, task: Task) -> None:
        await self.client.create_shard_set(task.name, task.number)

    async def delete_set(self, task: Task) -> None:
        await self.client.delete_shard_set(task.name)

    async def sync(self, task: Task) -> Answer:
        done = await self.client.sync_shards(task.name, task.items)
        return [*done.added, *done.removed]

    async def grants(self, task: Task) -> Answer:
        return (f"{grant.id}={grant.state}" for grant in await self.client.grants(task.name))

    async def acquire(self, task: Task) -> Answer:
        return [str(len({await self.token(self.client.acquire(task.name, slot=1)) for _ in range(task.number)}))]

    async def send(self, task: Task) -> Answer:
        async def send_each(messages: list[str]) -> list[bytes | None]:
            return [await self.client.send(task.name, "echo", message, key=message) for message in messages]

        answers = await asyncio.gather(*(send_each(task.items[first::SENDERS]) for first in range(SENDERS)))
        return (answer.decode() for some in answers for answer in some if answer)

    async def paths(self, task: Task) -> Answer:
        return [str(len({path.connection for path in await self.client.paths(task.name)}))]

    async def apply(self, task: Task) -> None:
        self.network_file.write_text(task.text)
        await self.client.apply_network(self.network_file, task.name)


def show_route(route: quorate.views.Route) -> str:
    return f"{route.partition}={route.owner and route.owner.worker}"
