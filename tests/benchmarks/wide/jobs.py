"""The jobs: for each, its two sizes, the state that it needs, and its right answer. The order of an answer does not matter."""

import base64
import contextlib
import dataclasses
import functools
import json
import pathlib
import random
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from by_calls import Grpc, Http, network_spec, prefix
from clusters import Quorate, wait_until
from interface import Answer, Task

# The number of calls in a job that repeats a small call.
CALLS = 10
HOUR_MS = 3_600_000
WORKERS = 10
LETTERS = "abcdefghijklmnopqrstuvwxyz0123456789"
ECHO = """import json, sys
for line in sys.stdin:
    message = json.loads(line)
    print(json.dumps({"done": message["id"], "answer": message["data"]}), flush=True)
"""


class World:
    """A cluster, and seeded inputs for it."""

    def __init__(self, cluster: Quorate, seed: int, processes: contextlib.ExitStack) -> None:
        self.cluster = cluster
        self.processes = processes
        self.random = random.Random(seed)
        self.http = Http(cluster)

    def call(self, method: str, /, **request: Any) -> Any:
        return self.http.call(method, request)

    def call_each(self, method: str, requests: list[dict[str, Any]]) -> list[Any]:
        """Calls concurrently over gRPC, so that the writes share fsyncs."""
        grpc = Grpc(self.cluster)
        with contextlib.closing(grpc), ThreadPoolExecutor(32) as threads:
            return list(threads.map(functools.partial(grpc.call, method), requests))

    def name(self) -> str:
        return "n" + "".join(self.random.choices(LETTERS, k=self.random.randint(7, 19)))

    def names(self, count: int, start: str = "") -> list[str]:
        return [start + self.name() for _ in range(count)]

    def text(self, length: int) -> str:
        return "".join(self.random.choices(LETTERS + ' "é{', k=length))

    def store(self, entries: dict[str, str]) -> None:
        file = self.cluster.folder / "entries"
        file.write_text(export_lines(entries))
        self.cluster.run("kv", "import", str(file))

    def exported(self, start: str) -> list[dict[str, Any]]:
        return self.cluster.run("kv", "export", start)

    def read_back(self, start: str) -> Callable[[], Answer]:
        return lambda: (f"{row['key']}={row['value']}" for row in self.exported(start))

    def set_count(self, name: str) -> Callable[[], Answer]:
        return lambda: [str(row["count"]) for row in self.call("Partition.ListShardSets")["shard_sets"] if row["name"] == name]


@dataclasses.dataclass
class Job:
    subject: str
    name: str
    title: str
    sizes: tuple[int, int]
    task: Callable[[World, int], Task]


JOBS: list[Job] = []
Maker = Callable[[World, int], Task]


def job(subject: str, title: str, small: int, large: int) -> Callable[[Maker], Maker]:
    """Adds a job. The function's name is that of the interfaces' method, and N in the title is the size."""

    def add(task: Maker) -> Maker:
        JOBS.append(Job(subject, task.__name__, title, (small, large), task))
        return task

    return add


def export_lines(entries: dict[str, str]) -> str:
    return "".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in entries.items())


def pairs(entries: dict[str, str]) -> list[str]:
    return [f"{key}={value}" for key, value in entries.items()]


@functools.cache
def random_entries(world: World, count: int) -> dict[str, str]:
    values = [world.text(world.random.randint(10, 300)) for _ in range(100)]
    return {key: world.random.choice(values) for key in world.names(count)}


def new_entries(world: World, count: int) -> tuple[str, dict[str, str]]:
    start = world.name() + "/"
    return start, {start + key: value for key, value in random_entries(world, count).items()}


@functools.cache
def stored(world: World, count: int) -> Task:
    """`name` is a prefix with this many keys."""
    start, entries = new_entries(world, count)
    world.store(entries)
    return Task(start, pairs(entries), number=count)


def writes(world: World, count: int, length: int) -> Task:
    """`items` are new keys below `name`, and `text` is their value."""
    start = world.name() + "/"
    keys = world.names(count, start)
    value = world.text(length)
    return Task(start, pairs(dict.fromkeys(keys, value)), keys, value, effect=world.read_back(start))


@functools.cache
def rewritten(world: World, count: int) -> Task:
    """The key `name` has changed this many times, from the revision `number` on."""
    key = world.name()
    values = [world.text(100) for _ in range(count)]
    done = world.call_each("Store.Put", [{"key": {"key": key}, "value": value} for value in values])
    return Task(key, values, number=min(put.header.revision for put in done))


@job("keys", "10 puts of N characters", 100, 500_000)
def put(world: World, size: int) -> Task:
    return writes(world, CALLS, size)


@job("keys", "10 gets of N characters", 100, 500_000)
@functools.cache
def get(world: World, size: int) -> Task:
    task = writes(world, CALLS, size)
    world.store(dict.fromkeys(task.items, task.text))
    return Task(task.name, [task.text] * CALLS, task.items)


@job("keys", "a transaction of N puts", 10, 1_000)
def transaction(world: World, size: int) -> Task:
    return writes(world, size, 100)


@job("keys", "the same with a TTL", 10, 1_000)
def expiring(world: World, size: int) -> Task:
    task = writes(world, size, 100)
    task.expected = task.items
    task.effect = lambda: (row["key"] for row in world.exported(task.name) if row["expires_at_ms"])
    return task


@job("keys", "list N keys", 1_000, 30_000)
def entries(world: World, size: int) -> Task:
    return stored(world, size)


@job("keys", "the same as a table", 1_000, 30_000)
def entries_table(world: World, size: int) -> Task:
    task = stored(world, size)
    return Task(task.name, [pair.partition("=")[0] for pair in task.expected])


@job("keys", "list a folder of N keys", 1_000, 30_000)
def folder(world: World, size: int) -> Task:
    return stored(world, size)


@job("keys", "export N keys", 1_000, 30_000)
def export(world: World, size: int) -> Task:
    return stored(world, size)


@job("keys", "a watch's snapshot of N keys", 1_000, 30_000)
def snapshot(world: World, size: int) -> Task:
    return stored(world, size)


@job("keys", "a watch of N past revisions", 100, 5_000)
def watch(world: World, size: int) -> Task:
    return rewritten(world, size)


@job("keys", "a key's history of N changes", 100, 5_000)
def history(world: World, size: int) -> Task:
    return rewritten(world, size)


@job("bulk", "back up N keys", 1_000, 30_000)
def backup(world: World, size: int) -> Task:
    """The interface writes the file `name`. `snapshot inspect` verifies its checksum."""
    stored(world, size)
    file = world.cluster.folder / world.name()
    return Task(
        str(file), ["True"], effect=lambda: [str(world.cluster.run("snapshot", "inspect", str(file))[0]["records"] >= size)]
    )


@job("bulk", "import N keys", 1_000, 30_000)
def import_keys(world: World, size: int) -> Task:
    start, entries = new_entries(world, size)
    return Task(start, pairs(entries), text=export_lines(entries), effect=world.read_back(start))


@job("bulk", "delete a prefix of N keys", 1_000, 30_000)
def delete(world: World, size: int) -> Task:
    start, entries = new_entries(world, size)
    world.store(entries)
    return Task(start, [str(size)])


@functools.cache
def queued(world: World, count: int) -> tuple[str, list[str]]:
    """A lock, and the sessions that hold it or wait for it."""
    lock = world.name()
    opened = world.call_each("Session.Open", [{"ttl_ms": HOUR_MS, "label": lock}] * count)
    ids = [{"restore": one.session.restore, "revision": one.session.revision} for one in opened]
    sessions = ["{restore}.{revision}".format(**one) for one in ids]
    places = zip(sessions, ids, strict=True)
    world.call_each("Store.Put", [{"key": {"key": f"lock/{lock}/{text}/0"}, "session": one} for text, one in places])
    return lock, sessions


@job("locks", "list N sessions", 10, 3_000)
def sessions(world: World, size: int) -> Task:
    """Those with the label `name`."""
    return Task(*queued(world, size))


@job("locks", "list a lock's N waiters", 10, 3_000)
def waiters(world: World, size: int) -> Task:
    return Task(*queued(world, size))


@job("locks", "open and close 10 sessions, beside N", 10, 3_000)
def session(world: World, size: int) -> Task:
    queued(world, size)
    return Task("", [str(CALLS)], number=CALLS)


@job("locks", "take a free lock 10 times, beside N", 10, 3_000)
def lock(world: World, size: int) -> Task:
    """The answer is the number of different fencing tokens, as in the next jobs."""
    queued(world, size)
    return Task(world.name(), [str(CALLS)], number=CALLS)


@job("locks", "N waiters get a lock in turn", 20, 1_000)
def handoffs(world: World, size: int) -> Task:
    return Task(world.name(), [str(size)], number=size)


@functools.cache
def served(world: World, count: int) -> Task:
    """The named set `name` has the shards `items`, which all have owners. The answer has `PARTITION=OWNER` for each."""
    name = world.name()
    shards = world.names(count)
    world.call("Partition.CreateShardSet", name=name, named=True)

    def summary() -> Any:
        return world.call("Partition.GetShardSet", name=name)["shard_set"]

    # The first call opens a worker's session. The second registers the worker, and then waits for shards.
    with contextlib.closing(Grpc(world.cluster)) as grpc:
        for worker in world.names(WORKERS):
            beat = {"set": name, "name": worker, "address": f"{worker}:1", "ttl_ms": HOUR_MS}
            grpc.start("Partition.Heartbeat", {**beat, "cursor": grpc.call("Partition.Heartbeat", beat).cursor})
        wait_until("all workers have registered", lambda: summary()["workers"] == WORKERS)
    world.call("Partition.SyncShards", name=name, names=shards)
    wait_until("all shards have owners", lambda: summary()["unowned"] == 0)
    rows = world.call("Partition.List", network=name)["partitions"]
    assert sorted(row["id"] for row in rows) == sorted(f"{name}/{shard}" for shard in shards)
    return Task(name, [f"{row['id']}={row['owner']}" for row in rows], shards, number=count)


def some_served(world: World, count: int) -> Task:
    task = served(world, count)
    expected = world.random.sample(task.expected, CALLS)
    return Task(task.name, expected, [pair.partition("=")[0] for pair in expected])


@job("routes", "list the routes of N shards", 500, 20_000)
def routes(world: World, size: int) -> Task:
    return served(world, size)


@job("routes", "list N partitions", 500, 20_000)
def partitions(world: World, size: int) -> Task:
    return served(world, size)


@job("routes", "the same as a table", 500, 20_000)
def partitions_table(world: World, size: int) -> Task:
    task = served(world, size)
    return Task(task.name, [pair.partition("=")[0] for pair in task.expected])


@job("routes", "start to follow N routes", 500, 20_000)
def follow_routes(world: World, size: int) -> Task:
    return served(world, size)


@job("routes", "look up 10 routes among N", 500, 20_000)
def route(world: World, size: int) -> Task:
    return some_served(world, size)


@job("routes", "explain 10 partitions among N", 500, 20_000)
def explain(world: World, size: int) -> Task:
    return some_served(world, size)


@job("sets", "one worker takes N shards", 100, 5_000)
def serve(world: World, size: int) -> Task:
    name = world.name()
    world.call("Partition.CreateShardSet", name=name, count=size)
    return Task(name, [str(number) for number in range(size)], number=size)


@job("sets", "create a hashed set of N shards", 500, 10_000)
def create_set(world: World, size: int) -> Task:
    name = world.name()
    return Task(name, [str(size)], number=size, effect=world.set_count(name))


@job("sets", "delete it", 500, 10_000)
def delete_set(world: World, size: int) -> Task:
    name = world.name()
    world.call("Partition.CreateShardSet", name=name, count=size)
    return Task(name, [], effect=world.set_count(name))


@job("sets", "sync N names, a third of them new", 500, 10_000)
def sync(world: World, size: int) -> Task:
    """The answer is the names that were added and removed."""
    name = world.name()
    changed = size // 3
    names = world.names(size + changed)
    world.call("Partition.CreateShardSet", name=name, named=True)
    world.call("Partition.SyncShards", name=name, names=names[:size])
    return Task(name, names[:changed] + names[size:], names[changed:])


@functools.cache
def granted(world: World, count: int) -> Task:
    """The pool `name` has granted this many slots, and has one left."""
    name = world.name()
    world.call("Pool.Create", name=name, capacity={"slot": count + 1})
    request = {"pool": name, "amount": {"slot": 1}}
    opened = world.call_each("Session.Open", [{"ttl_ms": HOUR_MS}] * count)
    done = world.call_each("Pool.Enqueue", [{"request": request, "session": one.session} for one in opened])
    wait_until("all are granted", lambda: world.call("Resource.ListPools", name=name)["pools"][0]["waiting"] == 0)
    return Task(name, [f"{one.allocation}=granted" for one in done])


@job("pools", "list N grants", 10, 5_000)
def grants(world: World, size: int) -> Task:
    return granted(world, size)


@job("pools", "acquire a slot 10 times, beside N", 10, 5_000)
def acquire(world: World, size: int) -> Task:
    return Task(granted(world, size).name, [str(CALLS)], number=CALLS)


def tree(world: World, processes: int, partitions: int) -> Task:
    """A network: the file `text`, or else the processes and connections `PARENT>CHILD` in `items`, in `number` partitions."""
    ids = world.names(processes)
    edges = [(ids[world.random.randrange(child)], ids[child]) for child in range(1, processes)]
    text = f"[policy]\npartitions = {partitions}\n"
    text += "".join(f'[[processes]]\nid = "{process}"\ncomponent = "absent"\n' for process in ids)
    text += "".join(f'[[connections]]\nfrom = "{parent}"\nto = "{child}"\n' for parent, child in edges)
    return Task(world.name(), ids, [f"{parent}>{child}" for parent, child in edges], text, partitions)


@functools.cache
def applied(world: World, processes: int) -> Task:
    task = tree(world, processes, processes)
    world.call("Definition.Apply", name=task.name, spec=network_spec(task))
    return task


@job("networks", "send N messages", 100, 5_000)
def send(world: World, size: int) -> Task:
    """The process `echo` of the network `name` responds to each message with the message itself."""
    messages = world.names(size)
    return Task(echoing(world), messages, messages)


@functools.cache
def echoing(world: World) -> str:
    name = world.name()
    components = pathlib.Path(world.cluster.folder, "components.toml")
    components.write_text(f"[echo]\ncommand = {json.dumps([sys.executable, '-c', ECHO])}\npipeline = 64\n")
    command = [world.cluster.binary, "--endpoints", ",".join(world.cluster.endpoints), "worker", "run", "--name", "echo"]
    command += ["--networks", name, "--listen", "127.0.0.1:0", "--components", str(components)]
    worker = world.processes.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
    world.processes.callback(worker.terminate)
    world.call("Definition.Apply", name=name, spec={"processes": [{"id": "echo", "component": "echo"}]})
    world.cluster.run("network", "request", name, "echo", "{}")
    return name


@job("networks", "read a network of N processes", 100, 3_000)
def definition(world: World, size: int) -> Task:
    return applied(world, size)


@job("networks", "list N connections", 100, 3_000)
def paths(world: World, size: int) -> Task:
    """The answer is the number of different connections."""
    return Task(applied(world, size).name, [str(size - 1)])


@job("networks", "apply a network of N processes", 100, 3_000)
def apply(world: World, size: int) -> Task:
    task = tree(world, size, 8)
    task.effect = lambda: (row["id"] for row in world.call("Definition.Get", name=task.name)["spec"]["processes"])
    return task


@functools.cache
def enrolled(world: World, count: int) -> Task:
    """This many accounts have names that begin with `name`."""
    start = world.name()
    names = world.names(count, start)
    world.call_each("Access.PutAccount", [{"name": name} for name in names])
    return Task(start, names)


@job("accounts", "list N accounts", 10, 900)
def accounts(world: World, size: int) -> Task:
    return enrolled(world, size)


@job("accounts", "create 10 accounts, beside N", 10, 900)
def create_accounts(world: World, size: int) -> Task:
    enrolled(world, size)
    start = world.name()
    names = world.names(CALLS, start)

    def read_and_delete() -> Answer:
        found = list(world.http.accounts(Task(start, [])))
        world.call_each("Access.DeleteAccount", [{"name": name} for name in found])
        return found

    return Task(start, names, names, effect=read_and_delete)


@job("etcd", "10 puts of N characters", 100, 500_000)
def etcd_put(world: World, size: int) -> Task:
    return writes(world, CALLS, size)


@job("etcd", "a transaction of N puts", 10, 1_000)
def etcd_transaction(world: World, size: int) -> Task:
    return writes(world, size, 100)


@job("etcd", "a watch of N past revisions", 100, 5_000)
def etcd_watch(world: World, size: int) -> Task:
    return rewritten(world, size)


@job("etcd", "list N keys", 1_000, 20_000)
def etcd_entries(world: World, size: int) -> Task:
    return stored(world, size)


@job("etcd", "10 handoffs of a lock with N waiters", 10, 6_000)
def etcd_handoffs(world: World, size: int) -> Task:
    """`items` are the keys of the holder and the first waiters, in order. Each is unlocked when the one before it is gone."""
    name, grpc = lock_with_waiters(world, size)
    queue = world.http.call("KV.Range", {**prefix(name + "/"), "sort_target": "CREATE", "sort_order": "ASCEND"})
    for _ in range(size + 1 - int(queue["count"])):
        grpc.start("Lock.Lock", {"name": name.encode(), "lease": grpc.call("Lease.LeaseGrant", {"TTL": 3600}).ID})
    keys = wait_for_queue(world, name, size + 1)
    return Task(name, keys[1 : CALLS + 1], keys[:CALLS], effect=lambda: grpc.take_results(CALLS, but=keys[0]))


@functools.cache
def lock_with_waiters(world: World, count: int) -> tuple[str, Grpc]:
    name = world.name()
    grpc = world.processes.enter_context(contextlib.closing(Grpc(world.cluster)))
    for lease in world.call_each("Lease.LeaseGrant", [{"TTL": 3600}] * (count + 1)):
        grpc.start("Lock.Lock", {"name": name.encode(), "lease": lease.ID})
    wait_for_queue(world, name, count + 1)
    return name, grpc


def wait_for_queue(world: World, name: str, length: int) -> list[str]:
    queue = {**prefix(name + "/"), "sort_target": "CREATE", "sort_order": "ASCEND", "limit": CALLS + 1}
    wait_until("all wait for the lock", lambda: int(world.http.call("KV.Range", queue).get("count", 0)) == length)
    return [base64.b64decode(row["key"]).decode() for row in world.http.call("KV.Range", queue)["kvs"]]


@job("etcd", "10 pages of 500 among N keys", 20_000, 300_000)
def etcd_pages(world: World, size: int) -> Task:
    task = stored(world, size)
    return Task(task.name, sorted(task.expected, key=lambda pair: pair.partition("=")[0])[: 500 * CALLS], number=size)
