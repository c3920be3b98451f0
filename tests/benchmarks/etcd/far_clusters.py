"""Clusters that behave as if each member and each client had a machine of its own: links are delayed, and fsyncs are slow.

Members advertise the addresses of a proxy, `delay-links`, so all traffic crosses it. strace delays the return of each fsync.
The data belongs on tmpfs, where an fsync has no cost of its own.
"""

import contextlib
import pathlib
import select
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Self

from clusters import Cluster, Etcd, Quorate, free_ports

TIMEOUT_S = 30
FSYNCS = "fsync,fdatasync"
# Despite --seccomp-bpf, strace stops a new thread at every system call until the thread makes one that is traced.
# Each thread of glibc makes the first of these calls as it starts, and each thread of Go the second.
THREAD_STARTS = "set_robust_list,sigaltstack"


@dataclass(frozen=True)
class Delays:
    round_trip_ms: float = 0
    fsync_ms: float = 0


def expect_line(process: subprocess.Popen[bytes], expected: str) -> None:
    """Waits for the next line of a process whose output is an unbuffered pipe."""
    assert process.stdout is not None
    is_readable = select.select([process.stdout], [], [], TIMEOUT_S)[0]
    if not is_readable or process.stdout.readline().decode().strip() != expected:
        raise RuntimeError(f"{process.args!r} did not print {expected!r}")


@contextlib.contextmanager
def running(command: list[str]) -> Iterator[subprocess.Popen[bytes]]:
    """A process with pipes, which is killed at the end if it still runs."""
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as process:
        try:
            yield process
        finally:
            process.kill()


class Far(Cluster):
    """Adds the delays to a cluster of either system."""

    proxy = ""

    def __init__(self, folder: pathlib.Path, delays: Delays) -> None:
        super().__init__(folder)
        self.delays = delays
        advertised = [f"127.0.0.1:{port}" for port in self.ports[:6]]
        self.targets = {address: f"127.0.0.1:{port}" for address, port in zip(advertised, free_ports(6), strict=True)}

    @classmethod
    @contextlib.contextmanager
    def delayed(cls, delays: Delays) -> Iterator[Self]:
        """A running cluster in a new folder. It fails at the end if another member leads, since rows depend on the roles."""
        with tempfile.TemporaryDirectory(prefix=f"far-{cls.name}-", dir=cls.parent_folder) as folder:
            cluster = cls(pathlib.Path(folder), delays)
            links = [f"{address}={target}" for address, target in cluster.targets.items()]
            with running([cls.proxy, str(round(delays.round_trip_ms * 1000 / 2)), *links]) as proxy:
                expect_line(proxy, "ready")
                with cluster:
                    leader = cluster.addresses.index(cluster.endpoints[0])
                    yield cluster
                    if cluster.leader() != leader:
                        raise RuntimeError(f"the leader of {cls.name} changed during the measurement")

    def bound(self, address: str) -> str:
        return self.targets[address]

    def command(self, number: int) -> list[str]:
        # With --daemonize the member is our child, so signals reach it. strace exits when the member does.
        strace = ["strace", "--daemonize", "--follow-forks", "--seccomp-bpf", "--output=/dev/null"]
        strace.append(f"--trace={FSYNCS},{THREAD_STARTS}")
        if self.delays.fsync_ms:
            strace.append(f"--inject={FSYNCS}:delay_exit={round(self.delays.fsync_ms * 1000)}")
        return [*strace, *super().command(number)]

    @contextlib.contextmanager
    def through(self, endpoints: list[str]) -> Iterator[None]:
        """Sends loads to these endpoints, in this order."""
        usual = self.endpoints
        self.endpoints = endpoints
        try:
            yield
        finally:
            self.endpoints = usual

    def cli(self, *arguments: str) -> list[str]:
        """A command of the system's own CLI, sent to the leader."""
        raise NotImplementedError


class FarQuorate(Far, Quorate):
    def cli(self, *arguments: str) -> list[str]:
        group = ["kv"] if arguments[0] in ("put", "get") else []
        return [self.binary, "--endpoints", self.endpoints[0], *group, *arguments]


class FarBaseline(FarQuorate):
    name = "baseline"


class FarEtcd(Far, Etcd):
    def cli(self, *arguments: str) -> list[str]:
        return ["etcdctl", "--endpoints", self.endpoints[0], *arguments]
