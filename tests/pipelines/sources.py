"""Drivers that feed messages to each kind of source. To add one, list it in `DRIVERS` and in `scenario.SOURCES`."""

import http.client
import ssl
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import config
from broker import Broker
from cluster import CALL_TIMEOUT_S, Cluster, RunError
from scenario import NETWORK, Message
from security import SOURCE_TOKEN

KEYLESS_CLIENTS = 8


class Driver(ABC):
    def __init__(self, cluster: Cluster, table: config.Table | None = None) -> None:
        self.cluster = cluster
        # The `source` table in the components file, for built-in sources.
        self.table = table
        # The keys beside it.
        self.options: config.Table = {}
        # Messages that the source rejected or did not acknowledge.
        self.unacknowledged: set[int] = set()

    @abstractmethod
    def feed(self, messages: Sequence[Message]) -> None:
        """Submits a wave. Runs in a background thread and may block until the cluster is cleaned up."""


class File(Driver):
    """Appends to the file `input`."""

    def __init__(self, cluster: Cluster, table: config.Table | None = None) -> None:
        super().__init__(cluster, table)
        (cluster.directory / "input").touch()

    def feed(self, messages: Sequence[Message]) -> None:
        with (self.cluster.directory / "input").open("ab") as file:
            file.writelines(it.data + b"\n" for it in messages)


class Spool(Driver):
    """Moves a complete file into the directory `spool`."""

    def __init__(self, cluster: Cluster, table: config.Table) -> None:
        super().__init__(cluster, table)
        (cluster.directory / "spool").mkdir()

    def feed(self, messages: Sequence[Message]) -> None:
        partial = self.cluster.directory / "partial"
        partial.write_bytes(b"".join(it.data + b"\n" for it in messages))
        partial.rename(self.cluster.directory / f"spool/{messages[0].number:05}")


class Http(Driver):
    """Posts each message once. A response waits for the whole network, so each key has a client of its own."""

    def __init__(self, cluster: Cluster) -> None:
        self._address = cluster.reserve_address()
        super().__init__(cluster, {"http": self._address})
        self._tls = ssl.create_default_context(cafile=cluster.security.ca) if cluster.security else None
        self._headers: dict[str, bytes] = {}
        if self._tls:
            self.options = {"server": {"tls": True, "bearer_token": SOURCE_TOKEN}}
            self._headers = {"Authorization": f"Bearer {SOURCE_TOKEN}".encode()}
        self._closed = threading.Event()
        cluster.cleanup.callback(self._closed.set)

    def feed(self, messages: Sequence[Message]) -> None:
        clients: dict[str | int, list[Message]] = {}
        for message in messages:
            clients.setdefault(message.key or message.number % KEYLESS_CLIENTS, []).append(message)
        with ThreadPoolExecutor(len(clients)) as pool:
            list(pool.map(self._post_in_order, clients.values()))

    def _post_in_order(self, messages: Sequence[Message]) -> None:
        for message in messages:
            while not self._closed.is_set() and not self._post(message):
                self._closed.wait(0.1)

    def _connection(self) -> http.client.HTTPConnection:
        if self._tls:
            return http.client.HTTPSConnection(self._address, timeout=CALL_TIMEOUT_S, context=self._tls)
        return http.client.HTTPConnection(self._address, timeout=CALL_TIMEOUT_S)

    def _post(self, message: Message) -> bool:
        """Returns whether the request was sent."""
        headers = self._headers | ({"Message-Key": message.key.encode()} if message.key else {})
        with closing(self._connection()) as connection:
            try:
                connection.connect()
            except ssl.SSLCertVerificationError as error:
                raise RunError("collateral", f"the source's certificate is refused: {error}") from None
            except OSError:
                return False
            try:
                connection.request("POST", "/", message.data, headers)
                status = connection.getresponse().status
            except (OSError, http.client.HTTPException):
                self.unacknowledged.add(message.number)
                return True
        # 422 acknowledges that the message is listed as failed.
        if status // 100 == 2 or status == 422:
            return True
        if status != 503 and not (status // 100 == 4 and message.kind in ("oversized", "long-key")):
            raise RunError("collateral", f"the source responded to message {message.number} with {status}")
        self.unacknowledged.add(message.number)
        # A source that is stopping would refuse the rest of the wave in no time.
        self._closed.wait(0.5)
        return True


class Send(Driver):
    """Runs `network send` for each wave."""

    def feed(self, messages: Sequence[Message]) -> None:
        (self.cluster.directory / "input").write_bytes(b"".join(b"%s\t%s\n" % (it.key.encode(), it.data) for it in messages))
        command = self.cluster.command("network", "send", NETWORK, "stage1", "input", "--keyed")
        code = self.cluster.spawn("send", command, self.cluster.sender).wait()
        # 1: some messages failed, which the oracle judges.
        if code not in (0, 1):
            raise RunError("command", f"network send exited with {code}")


class JetStream(Driver):
    """Publishes to a stream. With a subject filter, other messages leave gaps in the sequence numbers."""

    def __init__(self, cluster: Cluster, broker: Broker, has_filter: bool) -> None:
        super().__init__(cluster, {"nats": broker.url, "stream": "input", **({"subject": "input.data"} if has_filter else {})})
        self._broker, self._has_filter = broker, has_filter
        broker.create_stream("input")

    def feed(self, messages: Sequence[Message]) -> None:
        for message in messages:
            key = {"Message-Key": message.key} if message.key else {}
            self._broker.request("input.data", message.data, {"Nats-Msg-Id": str(message.number), **key})
            if self._has_filter and message.number % 3:
                self._broker.request("input.other", b"@0@other@")


def driver(name: str, cluster: Cluster, broker: Broker | None) -> Driver:
    if broker and name.startswith("jetstream"):
        return JetStream(cluster, broker, has_filter=name == "jetstream-subject")
    return DRIVERS[name](cluster)


DRIVERS: dict[str, Callable[[Cluster], Driver]] = {
    "file": lambda cluster: File(cluster, {"file": "input"}),
    "follow": lambda cluster: File(cluster, {"follow": "input"}),
    "timer": lambda cluster: File(cluster, {"every_ms": 100}),
    "directory": lambda cluster: Spool(cluster, {"directory": "spool"}),
    "command": lambda cluster: Spool(cluster, {"command": config.program(cluster.programs.python, "spool")}),
    "http": Http,
    "send": Send,
    "rust": File,
    "python": File,
}
