"""Clusters for tests: real coordinators on this machine, that can be partitioned, killed, paused and restarted.

    with quorate.testing.cluster(3) as cluster:
        client = cluster.client()
        client.put("color", "blue")
        cluster.kill(cluster.leader())
        assert client.get("color").text == "blue"

The fixture `quorate_cluster` of pytest is one for the whole run.
"""

import contextlib
import json
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import sys
import sysconfig
import tempfile
import time
from collections.abc import Iterable, Iterator

from quorate.errors import QuorateError
from quorate.sync import Client

_READY_WITHIN_S = 60.0
_ENDS_WITHIN_S = 20.0


def binary() -> str:
    """The program `quorate`: the one that `QUORATE_BIN` names, that beside this Python, or that on the path."""
    beside = pathlib.Path(sysconfig.get_path("scripts")) / "quorate"
    found = os.environ.get("QUORATE_BIN") or (str(beside) if beside.exists() else shutil.which("quorate"))
    if found is None:
        raise FileNotFoundError("the program quorate is not installed: pip install quorate-cli")
    return found


@contextlib.contextmanager
def cluster(members: int = 3) -> "Iterator[Cluster]":
    """Starts a cluster, waits until it serves, and ends it with the `with`. Its data goes, too."""
    with tempfile.TemporaryDirectory(prefix="quorate-test-") as folder:
        made = Cluster(pathlib.Path(folder), members)
        try:
            for member in made.members:
                made.start(member)
            made.wait()
            yield made
        finally:
            made.stop()


class Cluster:
    """Coordinators by their numbers, from 1."""

    def __init__(self, folder: pathlib.Path, members: int) -> None:
        self._folder = folder
        self._running: dict[int, subprocess.Popen[bytes]] = {}
        ports = _free_ports(4 * members)
        self._client, self._peer, self._metrics, self._proxy = (ports[first::4] for first in range(4))
        self._links: subprocess.Popen[str] | None = None
        self._groups = [0] * members
        self.members = list(range(1, members + 1))
        self.endpoints = [f"127.0.0.1:{port}" for port in self._client]
        for member in self.members:
            self._file(member).write_text(self._config(member))

    def client(self, timeout: float = 20.0) -> Client:
        """A client of all of them, for code without an event loop."""
        return Client(self.endpoints, timeout=timeout)

    def start(self, member: int) -> None:
        """Starts one, with the data that it had."""
        command = [binary(), "serve", "--config", str(self._file(member))]
        environment = {name: it for name, it in os.environ.items() if not name.startswith("QUORATE_")}
        self._update_links()
        with self._log(member).open("ab") as log:
            self._running[member] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment)
        self._update_links()

    def partition(self, *groups: Iterable[int]) -> None:
        """Cuts the links between members of different groups, and heals all others.

        Members in no group form one more, so `partition([cluster.leader()])` isolates the leader. Clients reach every
        member: to cut a client off, give it only the endpoint of an isolated one.

        Raises NotImplementedError except on Linux, where `/proc` tells which member has opened a connection.
        """
        if groups and not os.path.exists("/proc/net/tcp"):
            raise NotImplementedError("network partitions of a test cluster need Linux")
        named = [(member, number) for number, group in enumerate(groups, 1) for member in group]
        group_of = dict(named)
        if len(group_of) < len(named) or not group_of.keys() <= set(self.members):
            raise ValueError(f"the groups must name each of the members {self.members} at most once")
        self._groups = [group_of.get(member, 0) for member in self.members]
        self._update_links()

    def heal(self) -> None:
        """Heals all links."""
        self.partition()

    def kill(self, member: int) -> None:
        """Kills one, as a lost machine would. It keeps its data."""
        process = self._running.pop(member)
        process.kill()
        process.wait()

    def restart(self, member: int) -> None:
        """Kills one and starts it again."""
        self.kill(member)
        self.start(member)

    def pause(self, member: int) -> None:
        """Stops one in the middle of what it does."""
        self._running[member].send_signal(signal.SIGSTOP)

    def resume(self, member: int) -> None:
        """Lets a paused one go on."""
        self._running[member].send_signal(signal.SIGCONT)

    def leader(self) -> int:
        """Waits for a leader, on the majority's side of a partition, and returns it."""
        until = time.monotonic() + _READY_WITHIN_S
        command = [binary(), "--endpoints", ",".join(self.endpoints), "--output", "json", "status"]
        while time.monotonic() < until:
            answer = subprocess.run(command, capture_output=True, text=True, check=False)
            for row in map(json.loads, answer.stdout.splitlines()):
                if row.get("role") == "leader" and row.get("endpoint") in self.endpoints:
                    at = self.endpoints.index(row["endpoint"])
                    if 2 * self._groups.count(self._groups[at]) > len(self.members):
                        return at + 1
            time.sleep(0.05)
        raise TimeoutError(f"no leader after {_READY_WITHIN_S} s")

    def wait(self) -> None:
        """Waits until the cluster answers."""
        until, client = time.monotonic() + _READY_WITHIN_S, self.client(timeout=1.0)
        while True:
            try:
                client.count()
                return
            except QuorateError as error:
                ended = [member for member, process in self._running.items() if process.poll() is not None]
                if ended or time.monotonic() > until:
                    logs = "\n".join(self._log(member).read_text()[-2_000:] for member in ended or self.members[:1])
                    raise RuntimeError(f"the cluster is unreachable: {error}\n{logs}") from error

    def stop(self) -> None:
        """Ends all."""
        if self._links is not None and self._links.poll() is None:
            self.heal()
        for process in self._running.values():
            process.send_signal(signal.SIGCONT)
            process.terminate()
        for process in self._running.values():
            try:
                process.wait(_ENDS_WITHIN_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
        self._running.clear()
        if self._links is not None:
            self._links.kill()
            self._links.communicate()
            self._links = None

    def _update_links(self) -> None:
        if self._links is None:
            script = str(pathlib.Path(__file__).with_name("_links.py"))
            command = [sys.executable, "-I", script, json.dumps(list(zip(self._proxy, self._peer, strict=True)))]
            pipe = subprocess.PIPE
            self._links = subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, start_new_session=True)
        pids = [self._running[member].pid if member in self._running else 0 for member in self.members]
        print(json.dumps([self._groups, pids]), file=self._links.stdin, flush=True)
        if not (self._links.stdout and self._links.stdout.readline()):
            raise RuntimeError("the proxies between the members have exited")

    def _file(self, member: int) -> pathlib.Path:
        return self._folder / f"node{member}.toml"

    def _log(self, member: int) -> pathlib.Path:
        return self._folder / f"node{member}.log"

    def _config(self, member: int) -> str:
        others = ", ".join(
            f'{{ id = {one}, peer = "127.0.0.1:{self._proxy[one - 1]}", client = "{self.endpoints[one - 1]}" }}'
            for one in self.members
        )
        data = json.dumps(str(self._folder / f"data{member}"))
        return (
            f'[node]\nid = {member}\ndata_dir = {data}\n[listen]\nclient = "{self.endpoints[member - 1]}"\n'
            f'peer = "127.0.0.1:{self._peer[member - 1]}"\nmetrics = "127.0.0.1:{self._metrics[member - 1]}"\n'
            f'[cluster]\nname = "test"\ninitial_members = [{others}]\n'
        )


def _free_ports(count: int) -> list[int]:
    """Ports below those that connections take by themselves."""
    free: list[int] = []
    # Processes that start together have adjacent pids, and probe before either binds.
    for port in range(14_000 + os.getpid() * 41 % 10_000, 32_000):
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        free.append(port)
        if len(free) == count:
            return free
    raise OSError("there are not enough free ports")
