"""One `quorate serve` under a cap on memory and processor time, and its HTTP API.

`quorate.testing` does not fit here: it sets no caps, and needs the Python package.
"""

import http.client
import json
import os
import re
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

Json = dict[str, Any]

# Only for hangs. The cap is on processor time, which a busy machine does not change.
TIMEOUT_S = 600

CONFIG = """
node = {{ id = 1, data_dir = "data" }}
listen = {{ client = "{client}", peer = "{peer}", metrics = "{http}" }}
cluster = {{ name = "large", initial_members = [{{ id = 1, client = "{client}", peer = "{peer}" }}] }}
limits = {{ deadline_ms_default = {timeout_ms}, deadline_ms_max = {timeout_ms} }}
"""


class RefusedError(Exception):
    """An error response. Its arguments are the reason and the message."""


class Coordinator:
    """It ends when `cleanup` closes."""

    def __init__(self, binary: Path, memory_mib: int, cpu_s: int, cleanup: ExitStack) -> None:
        self.cleanup = cleanup
        self.directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="quorate-large-")))
        self.addresses = {name: self.reserve_address() for name in ("client", "peer", "http")}
        (self.directory / "node.toml").write_text(CONFIG.format(timeout_ms=TIMEOUT_S * 1000, **self.addresses))
        caps = [f"--data={memory_mib << 20}", f"--cpu={cpu_s}:{cpu_s + 1}", "--core=0"]
        self.command = ["prlimit", *caps, str(binary), "serve", "--config", "node.toml"]
        self.peak_mib = 0
        self.cpu_s = 0.0
        self.request_bytes = 0

    def reserve_address(self) -> str:
        """A port that stays bound without listening: a server can bind it by number, but port 0 never yields it."""
        holder = self.cleanup.enter_context(socket.socket())
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{holder.getsockname()[1]}"

    def start(self) -> None:
        environment = {name: it for name, it in os.environ.items() if not name.startswith("QUORATE_")}
        with (self.directory / "log").open("ab") as log:
            self.process = subprocess.Popen(
                self.command, cwd=self.directory, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        self.cleanup.callback(self.process.wait)
        self.cleanup.callback(self.process.kill)
        self.until(self.has_quota)

    def has_quota(self) -> bool:
        try:
            return bool(self.call("quota/list")["quotas"][0]["bytes_max"])
        except (ConnectionError, RefusedError):
            return False

    def kill(self) -> None:
        """Adds up what the running process has cost, and ends it."""
        proc = Path(f"/proc/{self.process.pid}")
        peak_kib = re.findall(r"VmHWM:\s*(\d+)", (proc / "status").read_text())
        if not peak_kib:
            raise ConnectionError("the coordinator has ended")
        self.peak_mib = max(self.peak_mib, int(peak_kib[0]) >> 10)
        ticks = (proc / "stat").read_text().rpartition(")")[2].split()[11:13]
        self.cpu_s += sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")
        self.process.kill()
        self.process.wait()

    def call(self, method: str, **request: Any) -> Json:
        body = json.dumps(request, separators=(",", ":"))
        self.request_bytes = max(self.request_bytes, len(body))
        connection = http.client.HTTPConnection(self.addresses["http"], timeout=TIMEOUT_S)
        try:
            connection.request("POST", f"/v1/{method}", body)
            response = connection.getresponse()
            text = response.read()
        finally:
            connection.close()
        result: Json = json.loads(text) if text.startswith(b"{") else {"error": text}
        if response.status != http.HTTPStatus.OK:
            raise RefusedError(result.get("reason"), f"{method}: {result['error']}")
        return result

    def call_all(self, method: str, requests: Iterable[Json]) -> list[Json]:
        with ThreadPoolExecutor(32) as pool:
            return list(pool.map(lambda request: self.call(method, **request), requests))

    def until(self, is_done: Callable[[], bool]) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        pause_s = 0.02
        while not is_done():
            if self.process.poll() is not None or time.monotonic() > deadline:
                raise TimeoutError("the coordinator makes no progress")
            time.sleep(pause_s)
            pause_s = min(pause_s * 1.2, 2)
