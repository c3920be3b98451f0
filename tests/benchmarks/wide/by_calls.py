"""The jobs over gRPC and over HTTP. Both send the same requests, each on one connection to the leader."""

import base64
import contextlib
import functools
import http.client
import itertools
import json
import pathlib
import queue
import re
import tempfile
from collections.abc import Callable, Iterator
from typing import Any

import grpc
from clusters import ROOT, Quorate
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from grpc_tools import protoc
from interface import Answer, Interface, Task

Request = dict[str, Any]
MESSAGE_CLASSES: dict[str, Any] = {}
PAGE_SIZE = 5_000
TIMEOUT_S = 60
# etcd's services, with their packages. Their requests have `bytes` where the JSON has base64.
ETCD = {"KV": "etcdserverpb", "Lease": "etcdserverpb", "EtcdWatch": "etcdserverpb", "Lock": "v3lockpb"}
ETCD_PATHS = {"KV.Put": "kv/put", "KV.Txn": "kv/txn", "KV.Range": "kv/range", "EtcdWatch.Watch": "watch"}
ETCD_PATHS["Lock.Unlock"] = "lock/unlock"


def prefix(text: str) -> Request:
    return {"key": text.encode(), "range_end": (text[:-1] + chr(ord(text[-1]) + 1)).encode()}


def network_spec(task: Task) -> Request:
    return {
        "processes": [{"id": process, "component": "absent"} for process in task.expected],
        "connections": [dict(zip(("from", "to"), edge.split(">"), strict=True)) for edge in task.items],
        "policy": {"partitions": task.number},
    }


class Calls(Interface):
    """The requests. A subclass sends them, and knows how its responses differ."""

    def call(self, method: str, request: Request) -> Any:
        """`method` is `Store.Put` for `StoreService.Put`."""
        raise NotImplementedError

    def stream(self, method: str, request: Request) -> contextlib.AbstractContextManager[Iterator[Any]]:
        raise NotImplementedError

    def page(self, method: str, field: str, request: Request, token: str) -> tuple[Any, str]:
        """A page of a list, and the token of the next. `field` is the list's field in `ListPageRequest`, if it has one."""
        raise NotImplementedError

    def field(self, message: Any, name: str) -> Any:
        raise NotImplementedError

    def show(self, kind: str, row: Any) -> str:
        """A row as the jobs expect it."""
        raise NotImplementedError

    def events(self, message: Any) -> list[tuple[bool, list[Any]]]:
        """For each event of a watch's message: whether it ends the snapshot, and its records."""
        raise NotImplementedError

    def listed(self, kind: str, method: str, field: str, rows: str, **request: Any) -> Answer:
        found: list[Any] = []
        token = ""
        while True:
            page, token = self.page(method, field, request, token)
            found.extend(self.field(page, rows))
            if not token:
                return (self.show(kind, row) for row in found)

    def watched(self, kind: str, count: int | None, **request: Any) -> Answer:
        """This many records of a watch, or else its snapshot."""
        found: list[Any] = []
        with self.stream("Watch.Watch", request) as messages:
            for ends_snapshot, records in itertools.chain.from_iterable(map(self.events, messages)):
                found.extend(records)
                if ends_snapshot or len(found) == count:
                    break
        return (self.show(kind, row) for row in found)

    def put(self, task: Task) -> None:
        for key in task.items:
            self.call("Store.Put", {"key": {"key": key}, "value": task.text})

    def get(self, task: Task) -> Answer:
        found = [self.call("Store.Range", {"selector": {"key": key}}) for key in task.items]
        return (self.show("value", self.field(one, "records")[0]) for one in found)

    def puts(self, task: Task) -> Request:
        puts = [{"put": {"key": {"key": key}, "value": task.text}} for key in task.items]
        return {"preconditions": [{"target": {"prefix": task.name}, "absent": True}], "success": puts}

    def transaction(self, task: Task) -> None:
        self.call("Store.Transaction", self.puts(task))

    def expiring(self, task: Task) -> None:
        self.call("Expiry.Transaction", {**self.puts(task), "success_ttl_ms": [3_600_000] * len(task.items)})

    def entries(self, task: Task) -> Answer:
        return self.listed("entry", "Store.Range", "range", "records", selector={"prefix": task.name})

    def folder(self, task: Task) -> Answer:
        return self.listed("item", "Store.ListFolder", "folder", "items", prefix=task.name)

    def export(self, task: Task) -> Answer:
        with self.stream("Export.Entries", {"prefix": task.name}) as messages:
            found = [entry for message in messages for entry in self.field(message, "entries")]
        return (self.show("exported", entry) for entry in found)

    def snapshot(self, task: Task) -> Answer:
        return self.watched("entry", None, snapshot=True, filter={"key_prefix": task.name})

    def watch(self, task: Task) -> Answer:
        return self.watched("value", len(task.expected), from_revision=task.number, filter={"key_prefix": task.name})

    def history(self, task: Task) -> Answer:
        found: list[Any] = []
        while True:
            before = self.field(found[-1], "revision") if found else 0
            page = self.call("Store.History", {"key": task.name, "before_revision": before, "limit": PAGE_SIZE})
            found.extend(self.field(page, "changes"))
            if not self.field(page, "more"):
                return (self.show("change", change) for change in found)

    def backup(self, task: Task) -> None:
        with self.stream("Snapshot.Save", {}) as messages, open(task.name, "wb") as file:
            for message in messages:
                file.write(self.field(message, "chunk"))

    def delete(self, task: Task) -> Answer:
        return [str(self.field(self.call("Store.Delete", {"selector": {"prefix": task.name}}), "deleted"))]

    def sessions(self, task: Task) -> Answer:
        found = self.listed("session", "Session.List", "sessions", "sessions")
        return (line.partition("=")[0] for line in found if line.endswith(task.name))

    def waiters(self, task: Task) -> Answer:
        return self.listed("contender", "Session.ListLocks", "locks", "contenders", prefix=f"lock/{task.name}")

    def session(self, task: Task) -> Answer:
        ids = set()
        for _ in range(task.number):
            session = self.field(self.call("Session.Open", {"ttl_ms": 10_000}), "session")
            self.call("Session.Close", {"session": session})
            ids.add(str(session))
        return [str(len(ids))]

    def routes(self, task: Task) -> Answer:
        return self.listed("route", "Partition.ListRoutes", "", "routes", network=task.name)

    def partitions(self, task: Task) -> Answer:
        return self.listed("partition", "Partition.List", "partitions", "partitions", network=task.name)

    def follow_routes(self, task: Task) -> Answer:
        return self.watched("route record", None, snapshot=True, filter={"kinds": ["route"], "network": task.name})

    def route(self, task: Task) -> Answer:
        found = [self.call("Partition.ListRoutes", {"partition": partition}) for partition in task.items]
        return (self.show("route", self.field(one, "routes")[0]) for one in found)

    def explain(self, task: Task) -> Answer:
        return [f"{one}={self.field(self.call('Partition.Explain', {'partition': one}), 'worker')}" for one in task.items]

    def serve(self, task: Task) -> Answer:
        request = {"set": task.name, "name": "only", "address": "only:1", "ttl_ms": 3_600_000}
        while len(shards := self.field(response := self.call("Partition.Heartbeat", request), "shards")) < task.number:
            request["cursor"] = self.field(response, "cursor")
        return (str(self.field(shard, "shard")) for shard in shards)

    def create_set(self, task: Task) -> None:
        self.call("Partition.CreateShardSet", {"name": task.name, "count": task.number})

    def delete_set(self, task: Task) -> None:
        self.call("Partition.DeleteShardSet", {"name": task.name})

    def sync(self, task: Task) -> Answer:
        done = self.call("Partition.SyncShards", {"name": task.name, "names": task.items})
        return itertools.chain(self.field(done, "added"), self.field(done, "removed"))

    def grants(self, task: Task) -> Answer:
        return self.listed("grant", "Resource.ListGrants", "", "grants", pool=task.name)

    def definition(self, task: Task) -> Answer:
        spec = self.field(self.call("Definition.Get", {"name": task.name}), "spec")
        return (self.field(process, "id") for process in self.field(spec, "processes"))

    def paths(self, task: Task) -> Answer:
        return [str(len(set(self.listed("path", "Connection.ListPaths", "", "paths", network=task.name))))]

    def apply(self, task: Task) -> None:
        self.call("Definition.Apply", {"name": task.name, "spec": network_spec(task)})

    def accounts(self, task: Task) -> Answer:
        return (name for name in self.listed("account", "Access.List", "access", "accounts") if name.startswith(task.name))

    def create_accounts(self, task: Task) -> None:
        for name in task.items:
            self.call("Access.PutAccount", {"name": name})

    def etcd_put(self, task: Task) -> None:
        for key in task.items:
            self.call("KV.Put", {"key": key.encode(), "value": task.text.encode()})

    def etcd_transaction(self, task: Task) -> None:
        self.call(
            "KV.Txn", {"success": [{"request_put": {"key": key.encode(), "value": task.text.encode()}} for key in task.items]}
        )

    def etcd_watch(self, task: Task) -> Answer:
        found: list[Any] = []
        with self.stream(
            "EtcdWatch.Watch", {"create_request": {"key": task.name.encode(), "start_revision": task.number}}
        ) as messages:
            while len(found) < len(task.expected):
                found.extend(self.field(next(messages), "events"))
        return (self.show("etcd", self.field(event, "kv")).partition("=")[2] for event in found)

    def etcd_entries(self, task: Task) -> Answer:
        found = self.field(self.call("KV.Range", prefix(task.name)), "kvs")
        return (self.show("etcd", row) for row in found)

    def etcd_handoffs(self, task: Task) -> None:
        for key in task.items:
            self.call("Lock.Unlock", {"key": key.encode()})

    def etcd_pages(self, task: Task) -> Answer:
        found: list[Any] = []
        request = {**prefix(task.name), "limit": 500}
        while len(found) < len(task.expected):
            page = self.call("KV.Range", request)
            assert int(self.field(page, "count")) == task.number - len(found), "the count is that of the remaining keys"
            found.extend(self.field(page, "kvs"))
            request["key"] = self.show("etcd", found[-1]).partition("=")[0].encode() + b"\0"
            request.setdefault("revision", self.field(self.field(page, "header"), "revision"))
        return (self.show("etcd", row) for row in found)


class Http(Calls):
    name = "HTTP"
    ROWS: dict[str, Callable[[Any], str]] = {  # noqa: RUF012
        "value": lambda row: row["value"],
        "change": lambda row: row["value"],
        "entry": lambda row: f"{row['key']}={row['value']}",
        "exported": lambda row: f"{row['key']}={row['value']}",
        "item": lambda row: f"{row['key']}={row['record']['value']}",
        "session": lambda row: f"{row['id']}={row['label']}",
        "contender": lambda row: row["session"]["id"],
        "route": lambda row: f"{row['partition']}={row['owner']['worker']}",
        "route record": lambda row: f"{row['key']}={row['value']['owner']['worker']}",
        "partition": lambda row: f"{row['id']}={row['owner']}",
        "grant": lambda row: f"{row['id']}={row['state']}",
        "path": lambda row: row["connection"],
        "account": lambda row: row["name"],
        "etcd": lambda row: f"{base64.b64decode(row['key']).decode()}={base64.b64decode(row['value']).decode()}",
    }

    def __init__(self, cluster: Quorate) -> None:
        etcd, _, own = cluster.listening(cluster.addresses.index(cluster.endpoints[0]))
        self.etcd = http.client.HTTPConnection(etcd, timeout=TIMEOUT_S)
        self.own = http.client.HTTPConnection(own, timeout=TIMEOUT_S)

    def close(self) -> None:
        self.etcd.close()
        self.own.close()

    def post(self, method: str, request: Request) -> http.client.HTTPResponse:
        if method in ETCD_PATHS:
            connection, path = self.etcd, "/v3/" + ETCD_PATHS[method]
        else:
            words = re.sub("(?<=[a-z])(?=[A-Z])", "-", method).lower()
            connection, path = self.own, "/v1/" + words.replace("watch.", "").replace(".", "/")
        body = json.dumps(request, default=lambda value: base64.b64encode(value).decode())
        connection.request("POST", path, body.encode(), {"grpc-timeout": f"{TIMEOUT_S}S"})
        response = connection.getresponse()
        if response.status != http.HTTPStatus.OK:
            raise RuntimeError(f"{path}: {response.read()[:500]!r}")
        return response

    def call(self, method: str, request: Request) -> Any:
        return json.loads(self.post(method, request).read())

    @contextlib.contextmanager
    def stream(self, method: str, request: Request) -> Iterator[Iterator[Any]]:
        with contextlib.closing(self), self.post(method, request) as response:
            lines = lines_of(response)
            if method in ETCD_PATHS:
                yield (json.loads(line)["result"] for line in lines)
            else:
                yield (json.loads(line[5:]) for line in lines if line.startswith(b"data:"))

    def page(self, method: str, field: str, request: Request, token: str) -> tuple[Any, str]:
        page = self.call(method, {**request, "page_size": PAGE_SIZE, "page_token": token})
        return page, page["next_page_token"]

    def field(self, message: Any, name: str) -> Any:
        if name == "chunk":
            return base64.b64decode(message["chunk_base64"]) if "chunk_base64" in message else message[name].encode()
        # etcd leaves out empty lists.
        return message.get(name, [])

    def show(self, kind: str, row: Any) -> str:
        return self.ROWS[kind](row)

    def events(self, message: Any) -> list[tuple[bool, list[Any]]]:
        return [(message["type"] == "snapshot_end", message["changes"])]


def lines_of(response: http.client.HTTPResponse) -> Iterator[bytes]:
    """`readline` of a chunked response takes a call for each few kilobytes."""
    pieces = []
    while piece := response.read1(1 << 22):
        *lines, rest = piece.split(b"\n")
        for line in lines:
            yield b"".join([*pieces, line])
            pieces = []
        pieces.append(rest)


@functools.cache
def descriptors() -> Any:
    files = [str(file.relative_to(ROOT / "proto")) for file in sorted((ROOT / "proto").rglob("*.proto"))]
    pool = descriptor_pool.DescriptorPool()
    with tempfile.NamedTemporaryFile() as compiled:
        assert protoc.main(["protoc", f"-I{ROOT / 'proto'}", "--include_imports", f"-o{compiled.name}", *files]) == 0
        for file in descriptor_pb2.FileDescriptorSet.FromString(pathlib.Path(compiled.name).read_bytes()).file:
            pool.Add(file)
    # Otherwise they are created on first use, and two threads can end up with different classes for one message.
    MESSAGE_CLASSES.update(message_factory.GetMessageClassesForFiles(files, pool))
    return pool


@functools.cache
def fields_of(message: Any) -> dict[str, Any]:
    return dict(message.fields_by_name)


def typed(message: Any, request: Request) -> Request:
    """Converts the text of a JSON request to the bytes and enum values that the message's constructor takes."""
    fields = fields_of(message)
    converted = dict(request)
    for name, value in request.items():
        field = fields[name]
        if field.type == field.TYPE_BYTES and isinstance(value, str):
            converted[name] = value.encode()
        elif name == "kinds":
            converted[name] = [f"KIND_{kind.upper()}" for kind in value]
        elif field.message_type is None or field.message_type.GetOptions().map_entry:
            continue
        elif isinstance(value, list):
            converted[name] = [typed(field.message_type, one) for one in value]
        elif isinstance(value, dict):
            converted[name] = typed(field.message_type, value)
    return converted


class Grpc(Calls):
    name = "gRPC"
    SNAPSHOT_END = 3
    GRANTED = 2
    CALLS_PER_CHANNEL = 2_000
    ROWS: dict[str, Callable[[Any], str]] = {  # noqa: RUF012
        "value": lambda row: row.entry.decode(),
        "change": lambda row: row.value.decode(),
        "entry": lambda row: f"{row.key.key.decode()}={row.entry.decode()}",
        "exported": lambda row: f"{row.key.decode()}={row.value.decode()}",
        "item": lambda row: f"{row.key.decode()}={row.record.entry.decode()}",
        "session": lambda row: f"{row.id.restore}.{row.id.revision}={row.label}",
        "contender": lambda row: f"{row.session.id.restore}.{row.session.id.revision}",
        "route": lambda row: f"{row.partition}={row.owner.worker}",
        "route record": lambda row: f"{row.route.partition}={row.route.owner.worker}",
        "partition": lambda row: f"{row.key.key.decode()}={row.partition.owner}",
        "grant": lambda row: f"{row.id}={'granted' if row.allocation.state == Grpc.GRANTED else 'waiting'}",
        "path": lambda row: row.connection,
        "account": lambda row: row.key.key.decode(),
        "etcd": lambda row: f"{row.key.decode()}={row.value.decode()}",
    }

    def __init__(self, cluster: Quorate) -> None:
        self.descriptors = descriptors()
        self.endpoint = cluster.endpoints[0]
        self.channels = [self.connect()]
        self.started: list[Any] = []
        self.results: queue.Queue[Any] = queue.Queue()

    def connect(self) -> Any:
        options = [
            ("grpc.max_receive_message_length", -1),
            ("grpc.use_local_subchannel_pool", 1),
            ("grpc.enable_http_proxy", 0),
        ]
        channel = grpc.insecure_channel(self.endpoint, options)
        grpc.channel_ready_future(channel).result(TIMEOUT_S)
        return channel

    def close(self) -> None:
        for channel in self.channels:
            channel.close()

    def stub(self, method: str) -> tuple[Any, Callable[[Request], Any]]:
        """What makes the call, and what builds its request."""
        service, _, name = method.partition(".")
        service = f"{ETCD[service]}.{service.removeprefix('Etcd')}" if service in ETCD else f"quorate.v1.{service}Service"
        found = self.descriptors.FindMethodByName(f"{service}.{name}")
        request, response = map(message_factory.GetMessageClass, (found.input_type, found.output_type))
        shape = "_".join("stream" if streams else "unary" for streams in (found.client_streaming, found.server_streaming))
        stub = getattr(self.channels[-1], shape)(f"/{service}/{name}", request.SerializeToString, response.FromString)
        return stub, lambda fields: request(**typed(found.input_type, fields))

    def call(self, method: str, request: Request) -> Any:
        stub, build = self.stub(method)
        return stub(build(request), timeout=TIMEOUT_S)

    def start(self, method: str, request: Request) -> None:
        """Starts a call that may wait for long. `take_results` has the responses."""
        if len(self.started) >= len(self.channels) * self.CALLS_PER_CHANNEL:
            self.channels.append(self.connect())
        stub, build = self.stub(method)
        self.started.append(stub.future(build(request)))
        self.started[-1].add_done_callback(self.results.put)

    def take_results(self, count: int, but: str) -> Answer:
        keys = (self.results.get(timeout=TIMEOUT_S).result().key.decode() for _ in itertools.count())
        return list(itertools.islice((key for key in keys if key != but), count))

    @contextlib.contextmanager
    def stream(
        self, method: str, request: Request, later: queue.Queue[Request | None] | None = None
    ) -> Iterator[Iterator[Any]]:
        stub, build = self.stub(method)
        later = later or queue.Queue()
        requests = map(build, itertools.chain([request], iter(later.get, None)))
        responses = stub(requests if isinstance(stub, grpc.StreamStreamMultiCallable) else next(requests), timeout=TIMEOUT_S)
        yield responses
        later.put(None)
        responses.cancel()

    def page(self, method: str, field: str, request: Request, token: str) -> tuple[Any, str]:
        paging = {"page_size": PAGE_SIZE, "page_token": token}
        page = self.call("List.Page", {field: request, **paging}) if field else self.call(method, {**request, **paging})
        return getattr(page, field) if field else page, page.next_page_token

    def field(self, message: Any, name: str) -> Any:
        return getattr(message, name)

    def show(self, kind: str, row: Any) -> str:
        return self.ROWS[kind](row)

    def events(self, message: Any) -> list[tuple[bool, list[Any]]]:
        return [
            (event.type == self.SNAPSHOT_END, event.records or [change.record for change in event.changes])
            for event in message.events
        ]

    def acquire(self, task: Task) -> Answer:
        tokens = set()
        for _ in range(task.number):
            later: queue.Queue[Request | None] = queue.Queue()
            with self.stream("Pool.Acquire", {"request": {"pool": task.name, "amount": {"slot": 1}}}, later) as responses:
                tokens.add(next(one.token for one in responses if one.state == self.GRANTED))
                later.put({"release": True})
                list(responses)
        return [str(len(tokens))]
