"""Workers whose processes are written in Python."""

import functools
import itertools
import os
import re
import signal
import socket
import sys
import threading
from collections.abc import Callable, Iterable, Mapping
from typing import Any, TypedDict, Unpack

from quorate import _native
from quorate.components import Component, collect, component_of, make_handler, open_source
from quorate.network import Network
from quorate.pool_values import Capacity, amounts_and_units
from quorate.sync import Client


class Worker:
    """Runs processes of networks until it is stopped. `run` makes one and runs it."""

    def __init__(
        self,
        components: Iterable[Component],
        client: Client,
        *,
        name: str | None = None,
        listen: str = "127.0.0.1:0",
        address: str | None = None,
        capacity: Capacity | None = None,
        labels: Mapping[str, str] | None = None,
        ttl: float = 10.0,
        networks: Iterable[str] = (),
        plain: bool = False,
    ) -> None:
        served = [networks] if isinstance(networks, str) else networks
        labels = {**(labels or {}), **{f"quorate.serves:{it}": "yes" for it in served}}
        self.name = name or re.sub("[^A-Za-z0-9._-]", "-", f"{socket.gethostname()}-{os.getpid()}").lstrip("._-")
        amounts, units = amounts_and_units(capacity or {})
        self._native = _native.Worker(client.native, self.name, listen, address, amounts, units, labels, ttl, plain)
        for component in components:
            if component.table is not None:
                self._native.add_builtin(component.table)
                continue
            if component.is_source:
                self._native.add_source(component.name, functools.partial(open_source, component))
                continue
            make = functools.partial(make_handler, component)
            if component.batch is not None:
                self._native.add_batches(component.name, make, component.is_async, component.batch, component.wait)
            else:
                self._native.add_process(component.name, make, component.is_async, component.keeps_state, component.concurrency)

    def run(self, tell: Callable[[str, str], None] = lambda what, of: None) -> None:
        """Runs until it is stopped. `tell` hears what happens."""
        self._native.run(tell)

    def stop(self) -> None:
        """Lets it end: its partitions move to other workers. Can be called from any thread."""
        self._native.stop()


class WorkerOptions(TypedDict, total=False):
    """What a `Worker` may be told."""

    name: str | None
    listen: str
    address: str | None
    capacity: Capacity | None
    labels: Mapping[str, str] | None
    ttl: float
    networks: Iterable[str]
    plain: bool


def run(
    *processes: Network | Callable[..., Any],
    client: Client | None = None,
    rollback: bool = False,
    **options: Unpack[WorkerOptions],
) -> None:
    """Runs a worker for these processes until Ctrl-C. A network that is among them is applied, and its processes run.

    Each version of a network is applied once, so a restart of old code does not undo a later change. To go back to an earlier
    version, pass `rollback=True` or set `QUORATE_ROLLBACK=1` for one start.

    `options` are those of `Worker`. Other workers must reach it: give `listen` an address that they do, and `address` if they
    call it otherwise. `capacity` is what it can give, such as `{"cpu": 4, "gpu": [0, 1]}`; `Message.units` names the
    units of a list that a partition got. With `networks`, it serves only those.

    Beyond loopback, and in a cluster with TLS, the worker needs a server certificate. With `plain=True` it needs none, and
    accepts messages from anyone who can reach it.
    """
    client = client or Client()
    if not isinstance(client, Client):
        raise TypeError("a worker needs a quorate.sync.Client")
    named = [list(it.components.values()) if isinstance(it, Network) else [component_of(it)] for it in processes]
    worker = Worker(collect(itertools.chain.from_iterable(named)).values(), client, **options)
    for given in processes:
        if isinstance(given, Network):
            client.native.apply_once(given.name, given.to_toml(), rollback or os.environ.get("QUORATE_ROLLBACK") == "1")
    with _Stopping(worker):
        worker.run(_say)
    client.close()


class _Stopping:
    """Lets a worker end at the first Ctrl-C or SIGTERM. The second one interrupts it."""

    def __init__(self, worker: Worker) -> None:
        self._worker = worker
        self._before: dict[int, Any] = {}

    def __enter__(self) -> None:
        # Others have no handlers.
        if threading.current_thread() is threading.main_thread():
            self._before = {it: signal.signal(it, self._stop) for it in (signal.SIGINT, signal.SIGTERM)}

    def __exit__(self, *_: object) -> None:
        for number, handler in self._before.items():
            signal.signal(number, handler)

    def _stop(self, number: int, _: object) -> None:
        self._worker.stop()
        signal.signal(number, self._before[number])
        # Not `print`: this may have interrupted one.
        os.write(2, b"stopping when what has begun is done; once more ends it at once\n")


def _say(what: str, of: str) -> None:
    print(f"{what.replace('_', ' ')} {of}".rstrip(), file=sys.stderr, flush=True)
