"""A `nats-server` with JetStream, and as much of its protocol as the tests need. Independent of the product's client."""

import base64
import json
import os
import shutil
import socket
import threading
import uuid
from collections.abc import Mapping
from typing import Any

from cluster import Cluster, RunError

# Debian installs it outside an ordinary user's PATH.
SERVER = shutil.which("nats-server", path=f"{os.environ.get('PATH', '')}{os.pathsep}/usr/sbin")
ATTEMPTS = 600
TIMEOUT_S = 10
HOUR_NS = 3600 * 10**9

Headers = Mapping[str, str]


class Broker:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster, self._address = cluster, cluster.reserve_address()
        self.url = f"nats://{self._address}"
        self._closed = threading.Event()
        cluster.cleanup.callback(self._closed.set)
        self.start()

    def start(self) -> None:
        host, port = self._address.split(":")
        self._process = self._cluster.spawn("broker", [str(SERVER), "-js", "-a", host, "-p", port, "-sd", "broker"], {})

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()

    def create_stream(self, name: str) -> None:
        """It takes the subjects `NAME.*`."""
        config = {"name": name, "subjects": [f"{name}.*"], "duplicate_window": HOUR_NS}
        self.request(f"$JS.API.STREAM.CREATE.{name}", json.dumps(config).encode())

    def read(self, stream: str, first: int) -> list[tuple[bytes, Headers]]:
        """The messages from a sequence number on."""
        found = []
        for sequence in range(first, self.request(f"$JS.API.STREAM.INFO.{stream}")["state"]["last_seq"] + 1):
            message = self.request(f"$JS.API.STREAM.MSG.GET.{stream}", b'{"seq":%d}' % sequence)["message"]
            lines = base64.b64decode(message.get("hdrs", "")).decode().split("\r\n")[1:]
            headers = {name: value.strip(" ") for name, _, value in (it.partition(":") for it in lines)}
            found.append((base64.b64decode(message.get("data", "")), headers))
        return found

    def request(self, subject: str, data: bytes = b"", headers: Headers | None = None) -> dict[str, Any]:
        """Retries while the server is down, so the request must be idempotent."""
        head = "".join(["NATS/1.0\r\n", *(f"{name}: {it}\r\n" for name, it in (headers or {}).items()), "\r\n"]).encode()
        for _ in range(ATTEMPTS):
            try:
                if "error" not in (reply := self._exchange(subject, head, data)):
                    return reply
                problem = str(reply)
            except (OSError, ValueError) as error:
                problem = repr(error)
            if self._closed.wait(0.1):
                break
        raise RunError("test-error", f"the broker fails {subject}: {problem}")

    def _exchange(self, subject: str, head: bytes, data: bytes) -> dict[str, Any]:
        (host, port), inbox = self._address.split(":"), uuid.uuid4().hex
        lines = (
            'CONNECT {"verbose":false,"headers":true,"no_responders":true}',
            f"SUB {inbox} 1",
            f"HPUB {subject} {inbox} {len(head)} {len(head) + len(data)}",
        )
        with socket.create_connection((host, int(port)), TIMEOUT_S) as connection, connection.makefile("rb") as replies:
            connection.sendall("\r\n".join([*lines, ""]).encode() + head + data + b"\r\n")
            for line in replies:
                if line.startswith(b"MSG "):
                    return dict(json.loads(replies.read(int(line.split()[-1]))))
                if line.startswith((b"HMSG ", b"-ERR")):
                    raise ValueError(line)
        raise ConnectionResetError
