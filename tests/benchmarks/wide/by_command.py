"""The jobs through the `quorate` command. Each call starts a process, and its output is parsed after the clock has stopped."""

import json
import subprocess
import tomllib
from collections.abc import Callable, Iterator
from typing import Any

from clusters import Quorate
from interface import Answer, Interface, Task


class Command(Interface):
    name = "command"

    def __init__(self, cluster: Quorate) -> None:
        self.command = [cluster.binary, "--endpoints", ",".join(cluster.endpoints), "--timeout", "60s"]

    def output(self, *arguments: str, given: str = "") -> bytes:
        done = subprocess.run([*self.command, *arguments], input=given.encode(), capture_output=True, check=False)
        if done.returncode != 0:
            raise RuntimeError(f"quorate {' '.join(arguments)}: {done.stderr[-500:]!r}")
        return done.stdout

    def rows(self, *arguments: str, given: str = "") -> Iterator[Any]:
        return map(json.loads, self.output("--output", "json", *arguments, given=given).splitlines())

    def first_column(self, start: str, *arguments: str) -> Answer:
        lines = self.output(*arguments).splitlines()
        return (line.split()[0].decode() for line in lines if line.startswith(start.encode()))

    def until(self, is_last: Callable[[bytes], bool], *arguments: str) -> Iterator[Any]:
        """The changes that a watch prints."""
        lines = []
        command = [*self.command, "--output", "json", "watch", *arguments]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
            assert process.stdout is not None
            for line in process.stdout:
                lines.append(line)
                if is_last(line):
                    process.terminate()
        return (change for line in lines for change in json.loads(line)["changes"])

    def snapshot_of(self, *arguments: str) -> Iterator[Any]:
        return self.until(lambda line: line.startswith(b'{"type":"snapshot_end"'), "--snapshot", *arguments)

    def tokens(self, task: Task, variable: str, *arguments: str) -> Answer:
        return [str(len({self.output(*arguments, "--", "printenv", variable) for _ in range(task.number)}))]

    def put(self, task: Task) -> None:
        for key in task.items:
            self.output("kv", "put", key, "-", given=task.text)

    def get(self, task: Task) -> Answer:
        return map(bytes.decode, [self.output("kv", "get", key, "--raw") for key in task.items])

    def transaction(self, task: Task, *options: str) -> None:
        value = json.dumps(task.text, ensure_ascii=False)
        lines = f"if absent {task.items[0]}\n" + "".join(f"then put {key} {value}\n" for key in task.items)
        self.output("kv", "txn", *options, given=lines)

    def expiring(self, task: Task) -> None:
        self.transaction(task, "--ttl", "1h")

    def entries(self, task: Task) -> Answer:
        return (f"{row['key']}={row['value']}" for row in self.rows("kv", "list", task.name))

    def entries_table(self, task: Task) -> Answer:
        return self.first_column(task.name, "kv", "list", task.name)

    def export(self, task: Task) -> Answer:
        return (f"{row['key']}={row['value']}" for row in self.rows("kv", "export", task.name))

    def snapshot(self, task: Task) -> Answer:
        return (f"{row['key']}={row['value']}" for row in self.snapshot_of("--prefix", task.name))

    def watch(self, task: Task) -> Answer:
        events = self.rows("watch", task.name, "--from", str(task.number), "--count", str(len(task.expected)))
        return (change["value"] for event in events for change in event["changes"])

    def history(self, task: Task) -> Answer:
        return (change["value"] for event in self.rows("history", task.name) for change in event["changes"])

    def backup(self, task: Task) -> None:
        self.output("snapshot", "save", task.name)

    def import_keys(self, task: Task) -> None:
        self.output("kv", "import", given=task.text)

    def delete(self, task: Task) -> Answer:
        return (str(row["deleted"]) for row in self.rows("kv", "delete", "--prefix", task.name))

    def sessions(self, task: Task) -> Answer:
        return (row["id"] for row in self.rows("session", "list") if row["label"] == task.name)

    def waiters(self, task: Task) -> Answer:
        return (row["session"] for row in self.rows("locks", task.name))

    def lock(self, task: Task) -> Answer:
        return self.tokens(task, "QUORATE_LOCK_TOKEN", "lock", task.name)

    def routes(self, task: Task) -> Answer:
        shown = self.rows("shards", "show", task.name)
        return (f"{row['partition']}={row['owner']['worker']}" for one in shown for row in one["routes"])

    def partitions(self, task: Task) -> Answer:
        return (f"{row['id']}={row['owner']}" for row in self.rows("partition", "list", "--network", task.name))

    def partitions_table(self, task: Task) -> Answer:
        return self.first_column(task.name, "partition", "list", "--network", task.name)

    def follow_routes(self, task: Task) -> Answer:
        rows = self.snapshot_of("--kind", "route", "--network", task.name)
        return (f"{row['key']}={row['value']['owner']['worker']}" for row in rows)

    def explain(self, task: Task) -> Answer:
        return [f"{one}={next(self.rows('partition', 'explain', one))['worker']}" for one in task.items]

    def create_set(self, task: Task) -> None:
        self.output("shards", "create", task.name, str(task.number))

    def delete_set(self, task: Task) -> None:
        self.output("shards", "delete", task.name)

    def sync(self, task: Task) -> Answer:
        done = self.rows("shards", "sync", task.name, "-", given="\n".join(task.items) + "\n")
        return (name for row in done for name in row["added"] + row["removed"])

    def grants(self, task: Task) -> Answer:
        return (f"{row['id']}={row['state']}" for row in self.rows("allocation", "list", "--pool", task.name))

    def acquire(self, task: Task) -> Answer:
        return self.tokens(task, "QUORATE_GRANT_TOKEN", "pool", "run", task.name, "--amount", "slot=1")

    def send(self, task: Task) -> Answer:
        lines = "".join(f"{message}\t{message}\n" for message in task.items)
        return self.output("network", "send", task.name, "echo", "--keyed", "--answers", given=lines).decode().splitlines()

    def definition(self, task: Task) -> Answer:
        files = [self.output("--output", "toml", "network", "get", task.name)]
        return (process["id"] for file in files for process in tomllib.loads(file.decode())["processes"])

    def paths(self, task: Task) -> Answer:
        lines = self.output("--output", "json", "connection", "list", "--network", task.name).splitlines()
        return (str(len({json.loads(line)["id"] for line in every})) for every in [lines])

    def apply(self, task: Task) -> None:
        self.output("network", "apply", "/dev/stdin", "--name", task.name, given=task.text)

    def accounts(self, task: Task) -> Answer:
        return (row["name"] for row in self.rows("account", "list") if row["name"].startswith(task.name))

    def create_accounts(self, task: Task) -> None:
        for name in task.items:
            self.output("account", "set", name)
