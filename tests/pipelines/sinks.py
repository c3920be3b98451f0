"""The receiving ends of a pipeline. Each records what it gets."""

import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from broker import Broker
from cluster import Cluster
from oracle import Delivery, number_of
from programs.step import step

# A status that a sink does not retry, so that the message fails.
REFUSAL = 404


class FileSink:
    def __init__(self, cluster: Cluster, name: str) -> None:
        self.table = {"file": f"{name}.out"}
        # Oldest first.
        self._paths = [cluster.directory / f"{name}.out"]

    def rotate(self) -> None:
        current = self._paths[-1]
        if current.exists():
            self._paths.insert(-1, current.rename(f"{current}.{len(self._paths)}"))

    def deliveries(self) -> list[Delivery]:
        return [Delivery(line) for path in self._paths if path.exists() for line in path.read_bytes().split(b"\n")[:-1]]


class NatsSink:
    def __init__(self, broker: Broker, name: str) -> None:
        self.table = {"nats": broker.url, "subject": f"{name}.data"}
        self._broker, self._name = broker, name
        self._received: list[Delivery] = []
        broker.create_stream(name)

    def deliveries(self) -> list[Delivery]:
        for data, headers in self._broker.read(self._name, len(self._received) + 1):
            self._received.append(Delivery(data, headers.get("Message-Key", ""), headers.get("Nats-Msg-Id", "")))
        return list(self._received)


class HttpSink(ThreadingHTTPServer):
    request_queue_size = 64

    def __init__(self, cluster: Cluster, name: str) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.table = {"http": f"http://127.0.0.1:{self.server_port}/"}
        # The status of every response during an outage; 0 closes the connection instead.
        self.outage: int | None = None
        self._name, self._directory = name, cluster.directory
        self._received: list[Delivery] = []
        threading.Thread(target=self.serve_forever, args=(0.1,), daemon=True).start()
        cluster.cleanup.callback(self.server_close)
        cluster.cleanup.callback(self.shutdown)

    def deliveries(self) -> list[Delivery]:
        return list(self._received)

    def receive(self, data: bytes, key: str, message_id: str) -> int:
        """Returns the response status."""
        number = number_of(data)
        if number is not None and step(self._name, number, str(self._directory)):
            return 422
        outage = self.outage
        self._received.append(Delivery(data, key, message_id, is_accepted=outage is None, is_refused=outage == REFUSAL))
        with (self._directory / f"{self._name}.posts").open("a") as log:
            log.write(f"message={number} id={message_id} outage={outage}\n")
        return 200 if outage is None else outage


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: HttpSink

    def handle(self) -> None:
        # Workers are killed in mid-request.
        with suppress(ConnectionError):
            super().handle()

    def do_POST(self) -> None:
        length = int(self.headers.get("Content-Length", 0))
        data = self.rfile.read(length)
        key = self.headers.get("Message-Key", "").encode("latin-1").decode(errors="replace")
        if len(data) < length or not (status := self.server.receive(data, key, self.headers.get("Idempotency-Key", ""))):
            self.close_connection = True
            return
        self.send_response_only(status)
        self.send_header("Content-Length", "0")
        self.end_headers()
