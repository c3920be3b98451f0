"""Traffic over Quorate's HTTP API: bulk loading, and floods with a quiet client next to them."""

import contextlib
import http.client
import json
import math
import multiprocessing
import resource
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

from clusters import Quorate
from meters import THREE, background

PUTS_PER_TRANSACTION = 1_000
SCANNED = "scanned-by-floods"
VALUE = "x" * 256


@dataclass(frozen=True)
class Disturbance:
    """What a flood did to the others."""

    lost_sessions: int
    elections: int
    failed_puts: int
    p99_ms: float
    # Shows that the flood was slowed rather than shut out.
    flood_writes_per_second: float


def post(address: str, method: str, body: object) -> tuple[int, str]:
    """The status and body of a store call. Status 0: no response."""
    with contextlib.closing(http.client.HTTPConnection(address, timeout=20)) as connection:
        try:
            connection.request("POST", f"/v1/store/{method}", json.dumps(body))
            response = connection.getresponse()
            return response.status, response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            return 0, repr(error)


def call(address: str, method: str, body: object) -> Any:
    """An idempotent store call, retried while the cluster is overloaded or unavailable."""
    until = time.monotonic() + 60
    while True:
        status, text = post(address, method, body)
        if status == 200:
            return json.loads(text)
        if status not in (0, 429, 503, 504) or time.monotonic() > until:
            raise RuntimeError(f"{method}: HTTP status {status}: {text[:500]}")
        time.sleep(0.1)


def leader_address(cluster: Quorate) -> str:
    return cluster.listening(cluster.leader() or 0)[2]


def selector(key_set: str) -> dict[str, str]:
    return {"kind": "entry", "prefix": f"bench/{key_set}/"}


def check_count(cluster: Quorate, key_set: str, keys: int) -> None:
    found = call(leader_address(cluster), "range", {"selector": selector(key_set), "count_only": True})["count"]
    if found != keys:
        raise RuntimeError(f"{cluster.name} has {found} keys in {key_set}, expected {keys}")


def fill(cluster: Quorate, key_set: str, numbers: range) -> None:
    """Writes keys of `quorate bench` in transactions, which is faster than in puts."""
    address = leader_address(cluster)

    def transaction(at: int) -> None:
        keys = (f"bench/{key_set}/{number:07}" for number in numbers[at : at + PUTS_PER_TRANSACTION])
        call(address, "transaction", {"success": [{"put": {"key": key, "value": VALUE}} for key in keys]})

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(transaction, range(0, len(numbers), PUTS_PER_TRANSACTION)))


def send_scans(address: str, clients: int) -> None:
    """Never returns. Each client sends transactions whose precondition reads all keys of `SCANNED`."""
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    body = {
        "preconditions": [{"target": selector(SCANNED), "value": VALUE}],
        "success": [{"put": {"key": "all", "value": "x"}}],
    }
    start = threading.Barrier(clients)

    def client() -> None:
        start.wait()
        while True:
            if post(address, "transaction", body)[0] != 200:
                time.sleep(0.2)

    for _ in range(clients - 1):
        threading.Thread(target=client).start()
    client()


@contextlib.contextmanager
def scans(cluster: Quorate, scale: float) -> Iterator[None]:
    """A flood of 1,000 concurrent transactions that each read 90,000 keys."""
    fill(cluster, SCANNED, range(math.ceil(90_000 * scale)))
    # In its own process, so that the quiet client does not wait for Python's interpreter lock.
    process = multiprocessing.Process(target=send_scans, args=(leader_address(cluster), math.ceil(1_000 * scale)))
    process.start()
    try:
        yield
        if not process.is_alive():
            raise RuntimeError("the flood ended early")
    finally:
        process.kill()
        process.join()


@contextlib.contextmanager
def large_values(cluster: Quorate, scale: float) -> Iterator[None]:
    """A flood of 256 writers of 1 MB values."""
    load = ["--clients", str(math.ceil(256 * scale)), "--keys", "50", "--value-size", "1000000", "--total", "10000000"]
    with background([cluster.binary, "--endpoints", ",".join(cluster.endpoints), "bench", "put", *load]) as process:
        yield
        if process.poll() is not None:
            raise RuntimeError("the flood ended early")


def highest(cluster: Quorate, metric: str) -> int:
    return int(max(cluster.metrics(number)[metric] for number in THREE))


def disturbance(cluster: Quorate, flood: contextlib.AbstractContextManager[None], seconds: float) -> Disturbance:
    """Runs a flood next to an idle worker with the default TTL and a client that puts up to 20 times a second."""
    register = [cluster.binary, "--endpoints", ",".join(cluster.endpoints), "--output", "json", "worker", "register"]
    with background([*register, "--name", "idle"]) as worker:
        assert worker.stdout is not None
        session = json.loads(worker.stdout.readline())["session"]
        address, term = cluster.listening(0)[2], highest(cluster, "quorate_term")
        latencies_ms, failed = [], 0
        with flood:
            revision, until = highest(cluster, "quorate_revision"), time.monotonic() + seconds
            while (began := time.monotonic()) < until:
                failed += post(address, "put", {"key": "quiet", "value": "x"})[0] != 200
                latencies_ms.append((time.monotonic() - began) * 1000)
                time.sleep(0.05)
            writes = highest(cluster, "quorate_revision") - revision - (len(latencies_ms) - failed)
        is_listed = any(session in map(str, row.values()) for row in cluster.run("session", "list"))
        return Disturbance(
            lost_sessions=int(not is_listed or worker.poll() is not None),
            elections=highest(cluster, "quorate_term") - term,
            failed_puts=failed,
            p99_ms=sorted(latencies_ms)[math.ceil(len(latencies_ms) * 0.99) - 1],
            flood_writes_per_second=writes / seconds,
        )
