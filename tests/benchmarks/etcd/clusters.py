"""Clusters of three on this machine: of etcd, of NATS, and of Quorate. Each listens on loopback and keeps its data in a folder.

With `Cluster.secured`, all connections of both have TLS, and both sides of each show a certificate.

`quorate dev` and `quorate.testing` do not fit here: all three systems must get the same ports, certificates and faults, and
`quorate.testing` puts proxies between the members.
"""

import contextlib
import json
import os
import pathlib
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from typing import IO, Any, Self

ROOT = pathlib.Path(__file__).resolve().parents[3]
TARGET = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
READY_WITHIN_S = 60
ROW_TIMEOUT_S = 900
SAMPLE_S = 5
# Each port is tried once, so that clusters that run at the same time share none, not even one reserved for later.
PORTS = iter(range(14_000 + os.getpid() % 10_000, 32_000))


def free_ports(count: int) -> list[int]:
    """Ports below the ephemeral ones, so that no connection takes them."""
    free = []
    for port in PORTS:
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
                free.append(port)
            except OSError:
                continue
        if len(free) == count:
            return free
    sys.exit("no free ports")


def wait_until(what: str, holds: Callable[[], object], seconds: float = 120, pause: float = 0.05) -> None:
    """A member that does not answer yet counts as no."""
    until = time.monotonic() + seconds
    while time.monotonic() < until:
        with contextlib.suppress(subprocess.SubprocessError, OSError, KeyError):
            if holds():
                return
        time.sleep(pause)
    raise RuntimeError(f"waited {seconds} s in vain until {what}")


class Cluster:
    """Three processes, ended when the `with` ends."""

    name = ""
    secured = False
    parent_folder = TARGET
    stop_signal = signal.SIGTERM

    def __init__(self, folder: pathlib.Path) -> None:
        self.folder = folder
        self.processes: list[subprocess.Popen[bytes]] = []
        self.logs: list[IO[str]] = []
        # For clients, members and numbers of three; then those of one that comes later.
        self.ports = free_ports(12)
        self.addresses = [f"127.0.0.1:{port}" for port in self.ports[:3]]
        # The leader first, as soon as there is one.
        self.endpoints = self.addresses
        self.sample_sizes: dict[tuple[str | bool, ...], int] = {}

    @classmethod
    @contextlib.contextmanager
    def fresh(cls) -> Iterator[Self]:
        """A running cluster in a new folder, which is removed at the end."""
        temporary = tempfile.TemporaryDirectory(prefix=f"{cls.name}-", dir=cls.parent_folder)
        with temporary as folder, cls(pathlib.Path(folder)) as cluster:
            yield cluster

    def command(self, number: int) -> list[str]:
        """What runs one of the three."""
        raise NotImplementedError

    def bound(self, address: str) -> str:
        """Where a member listens that others reach at `address`. The two differ behind a proxy."""
        return address

    def leader(self) -> int | None:
        """Which of them leads; None: nobody yet."""
        raise NotImplementedError

    def applied(self, number: int) -> int:
        """Up to which log entry one of them has applied everything."""
        raise NotImplementedError

    def transfer(self, leader: int) -> None:
        """Lets the leader hand over to another member."""
        raise NotImplementedError

    def bench(self, operation: str) -> list[str]:
        """The command that puts a load on it, without the load."""
        raise NotImplementedError

    def single_calls(self, operation: str) -> list[str]:
        """The same, with a gRPC call for each request."""
        return self.bench(operation)

    def start(self, number: int) -> subprocess.Popen[bytes]:
        """Starts one of the three."""
        log = self.logs[number]
        environment = {k: v for k, v in os.environ.items() if not k.startswith(("QUORATE_", "ETCD_"))}
        return subprocess.Popen(
            self.command(number), stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment)

    def catch_up(self, number: int) -> float:
        """Starts a member, and returns after how many seconds it has what the others have now."""
        wanted = max(self.applied(other) for other in range(3) if other != number)
        began = time.monotonic()
        self.processes[number:number + 1] = [self.start(number)]
        wait_until("a member has caught up", lambda: self.applied(number) >= wanted)
        return time.monotonic() - began

    def certificate(self, name: str, ending: str = "pem") -> str:
        """Where a certificate is, or with "key" its key."""
        return str(self.folder / f"{name}.{ending}")

    def make_certificates(self) -> None:
        here = ["--address", "127.0.0.1"]
        for made in (["init"], *(["member", f"m{number}", *here] for number in range(3)), ["client", "load"]):
            command = [Quorate.binary, "certificate", *made, "--dir", str(self.folder)]
            subprocess.run(command, stdout=subprocess.DEVNULL, check=True)

    def shown(self, ca: str = "--ca") -> list[str]:
        """The arguments with which a command shows who it is."""
        if not self.secured:
            return []
        key = self.certificate("load", "key")
        return [ca, self.certificate("ca"), "--cert", self.certificate("load"), "--key", key]

    def __enter__(self) -> Self:
        if self.secured:
            self.make_certificates()
        self.logs = [open(self.folder / f"{self.name}{number + 1}.log", "w") for number in range(3)]
        self.processes = [self.start(number) for number in range(3)]
        try:
            self.wait_ready()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes:
            process.send_signal(self.stop_signal)
        for process in self.processes:
            try:
                process.wait(timeout=15)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
        for log in self.logs:
            log.close()

    def wait_ready(self) -> None:
        until = time.monotonic() + READY_WITHIN_S
        why: Exception | None = None
        while time.monotonic() < until:
            try:
                leader = self.leader()
                if leader is not None:
                    # The first connection goes to the leader.
                    self.endpoints = self.addresses[leader:] + self.addresses[:leader]
                    self.load(["put", "--clients", "1", "--warmup", "0", "--connections", "1"], 1)
                    return
            except (subprocess.SubprocessError, RuntimeError, ValueError, KeyError) as error:
                why = error
            time.sleep(0.2)
        logs = "".join(f"\n{log.name}:\n{pathlib.Path(log.name).read_text()[-1000:]}" for log in self.logs)
        raise RuntimeError(f"{self.name} is not ready after {READY_WITHIN_S} s: {why}{logs}")

    def load(self, arguments: list[str], total: int, single: bool = False) -> dict[str, float]:
        """Runs one row; the last line of the output is the result."""
        command = (self.single_calls if single else self.bench)(arguments[0]) + arguments[1:] + ["--total", str(total)]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=ROW_TIMEOUT_S)
        lines = done.stdout.strip().splitlines()
        if done.returncode != 0 or not lines:
            raise RuntimeError(f"{' '.join(command)}: exit code {done.returncode}: {done.stdout[-500:]} {done.stderr[-500:]}")
        result: dict[str, float] = json.loads(lines[-1])
        if result["errors"] != 0:
            raise RuntimeError(f"{' '.join(command)}: {result['errors']} wrong answers")
        return result

    def sample(self, arguments: list[str], total: int, single: bool = False) -> dict[str, float]:
        """Runs a load of at least `total` requests, and repeats it with more until it lasts SAMPLE_S."""
        load = (*arguments, single)
        total = max(total, self.sample_sizes.get(load, 0))
        while True:
            result = self.load(arguments, total, single)
            if total >= result["ops_per_second"] * SAMPLE_S:
                self.sample_sizes[load] = total
                return result
            total = int(result["ops_per_second"] * SAMPLE_S * 1.3)

    def slowest_ms(self, arguments: list[str], total: int) -> tuple[float, float]:
        """Runs a load: the 99th percentile of its requests, and the longest."""
        result = self.load(arguments, total)
        return result["p99_us"] / 1000, result["max_us"] / 1000


class Etcd(Cluster):
    name = "etcd"
    binary = "etcd"
    loader = ""

    def command(self, number: int) -> list[str]:
        client, peer = self.url(self.addresses[number]), self.peer(number)
        for_clients, for_peers = (self.url(self.bound(f"127.0.0.1:{port}")) for port in self.ports[number:6:3])
        members = ",".join(f"m{other}={self.peer(other)}" for other in range(3))
        return [
            self.binary, "--name", f"m{number}", "--data-dir", str(self.folder / f"etcd-data{number}"),
            "--listen-client-urls", for_clients, "--advertise-client-urls", client,
            "--listen-peer-urls", for_peers, "--initial-advertise-peer-urls", peer,
            "--initial-cluster", members, "--initial-cluster-state", "new", "--initial-cluster-token", "compare",
            "--logger", "zap", "--log-level", "warn", "--quota-backend-bytes", str(8 << 30),
            *(self.securing(number) if self.secured else []),
        ]

    def securing(self, number: int) -> list[str]:
        arguments = []
        for peer in ("", "peer-"):
            arguments += [
                f"--{peer}client-cert-auth", f"--{peer}trusted-ca-file", self.certificate("ca"),
                f"--{peer}cert-file", self.certificate(f"m{number}"),
                f"--{peer}key-file", self.certificate(f"m{number}", "key"),
            ]
        return arguments

    def url(self, address: str) -> str:
        return f"{'https' if self.secured else 'http'}://{address}"

    def peer(self, number: int) -> str:
        return self.url(f"127.0.0.1:{self.ports[3 + number]}")

    def leader(self) -> int | None:
        for number, status in enumerate(self.statuses(self.addresses)):
            if status["leader"] == status["header"]["member_id"]:
                return number
        return None

    def applied(self, number: int) -> int:
        return int(self.statuses([self.addresses[number]])[0]["raftAppliedIndex"])

    def statuses(self, addresses: list[str]) -> list[dict[str, Any]]:
        return [one["Status"] for one in json.loads(self.etcdctl(addresses, "endpoint", "status", "-w", "json"))]

    def transfer(self, leader: int) -> None:
        other = self.statuses([self.addresses[leader - 1]])[0]["header"]["member_id"]
        self.etcdctl([self.addresses[leader]], "move-leader", f"{other:x}")

    def etcdctl(self, addresses: list[str], *arguments: str) -> str:
        command = ["etcdctl", "--endpoints", ",".join(map(self.url, addresses)), *self.shown("--cacert"), *arguments]
        environment = {**os.environ, "ETCDCTL_API": "3"}
        return subprocess.run(command, capture_output=True, text=True, timeout=10, env=environment, check=True).stdout

    def bench(self, operation: str) -> list[str]:
        endpoints = ",".join(self.endpoints)
        return [self.loader, operation, "--endpoints", endpoints, "--value-size", "256", *self.shown()]


class Nats(Cluster):
    """With JetStream."""

    name = "nats"

    def command(self, number: int) -> list[str]:
        """What runs one of the three."""
        routes = ",".join(f"nats://127.0.0.1:{port}" for port in self.ports[3:6])
        return ["nats-server", "-a", "127.0.0.1", "-p", str(self.ports[number]), "-n", f"m{number}", "-js",
                "-sd", str(self.folder / f"data{number}"), "--cluster_name", "compare",
                "--cluster", f"nats://127.0.0.1:{self.ports[3 + number]}", "--routes", routes]

    def wait_ready(self) -> None:
        """Waits until all listen. The load waits for the rest."""
        until = time.monotonic() + READY_WITHIN_S
        for port in self.ports[:3]:
            while True:
                try:
                    socket.create_connection(("127.0.0.1", port)).close()
                    break
                except OSError:
                    if time.monotonic() > until:
                        sys.exit(f"nats-server does not listen; logs in {self.folder}")
                    time.sleep(0.05)


class Quorate(Cluster):
    name = "quorate"
    binary = ""
    more_listen = ""

    def listening(self, number: int) -> list[str]:
        """Where a member is reached by clients and by members, and where its numbers are."""
        ports = self.ports[number:9:3] if number < 3 else self.ports[9:]
        return [f"127.0.0.1:{port}" for port in ports]

    def command(self, number: int) -> list[str]:
        member = number + 1
        client, peer, metrics = self.listening(number)
        client, peer = self.bound(client), self.bound(peer)
        rows = ",\n".join(
            f'  {{ id = {other + 1}, peer = "{self.listening(other)[1]}", client = "{self.addresses[other]}" }}'
            for other in range(3))
        members = f"initial_members = [\n{rows}\n]" if number < 3 else f'join = ["{self.listening(0)[1]}"]'
        config = self.folder / f"node{member}.toml"
        config.write_text(
            f'[node]\nid = {member}\n[listen]\nclient = "{client}"\npeer = "{peer}"\nmetrics = "{metrics}"\n{self.more_listen}'
            f'[cluster]\nname = "compare"\n{members}\n[log]\nfilter = "warn"\n'
            + (self.securing(number) if self.secured else ""))
        return [self.binary, "serve", "--config", str(config), "--data-dir", str(self.folder / f"quorate-data{member}")]

    def securing(self, number: int) -> str:
        name = f"m{number}"
        return (
            f'[security]\nmode = "tls"\nca = "{self.certificate("ca")}"\ncertificate = "{self.certificate(name)}"\n'
            f'key = "{self.certificate(name, "key")}"\nmembers = ["m0", "m1", "m2"]\nadmin = "load"\n')

    def leader(self) -> int | None:
        statuses = self.statuses(self.addresses)
        leaders = [status["endpoint"] for status in statuses if status["role"] == "leader"]
        return self.addresses.index(leaders[0]) if leaders and len(statuses) == 3 else None

    def applied(self, number: int) -> int:
        return int(self.metrics(number)["quorate_applied_index"])

    def metrics(self, number: int) -> dict[str, float]:
        with urllib.request.urlopen(f"http://{self.listening(number)[2]}/metrics", timeout=10) as answer:
            lines = [line.rpartition(" ") for line in answer.read().decode().splitlines() if line.startswith("quorate_")]
        return {name: float(value) for name, _, value in lines}

    def statuses(self, addresses: list[str]) -> list[dict[str, Any]]:
        command = [self.binary, "--endpoints", ",".join(addresses), *self.shown(), "--output", "json", "status"]
        answer = subprocess.run(command, capture_output=True, text=True, timeout=10, check=True).stdout
        return [json.loads(line) for line in answer.splitlines()]

    def run(self, *arguments: str) -> list[dict[str, Any]]:
        """A command of an operator."""
        command = [self.binary, "--endpoints", ",".join(self.endpoints), *self.shown(), "--timeout", "60s", "--output", "json"]
        done = subprocess.run([*command, *arguments], stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise RuntimeError(f"quorate {' '.join(arguments)}: {done.stderr[-500:]}")
        return [json.loads(line) for line in done.stdout.splitlines()]

    def transfer(self, leader: int) -> None:
        self.run("member", "transfer")

    @contextlib.contextmanager
    def further_member(self) -> Iterator[int]:
        """Adds a member, for the caller to start, and removes it again."""
        number = len(self.processes)
        client, peer, _ = self.listening(number)
        self.run("member", "add", str(number + 1), "--peer", peer, "--client", client)
        self.logs.append(open(self.folder / f"{self.name}{number + 1}.log", "w"))
        yield number
        self.processes[number].kill()
        self.processes[number].wait()
        self.run("member", "remove", str(number + 1))

    def slowest_ms(self, arguments: list[str], total: int) -> tuple[float, float]:
        """Only the table tells the longest. A wrong answer fails the command."""
        command = [self.binary, "--endpoints", ",".join(self.endpoints), *self.shown(), "bench", *arguments]
        table = subprocess.run(
            [*command, "--total", str(total)], capture_output=True, text=True, timeout=ROW_TIMEOUT_S, check=True).stdout
        _, p99, _, longest = (float(line.split()[-2]) for line in table.splitlines() if line.endswith(" ms"))
        return p99, longest

    def single_calls(self, operation: str) -> list[str]:
        return [Etcd.loader, operation, "--quorate", "--keep", "--endpoints", ",".join(self.endpoints), *self.shown()]

    def bench(self, operation: str) -> list[str]:
        endpoints = ",".join(self.endpoints)
        command = [self.binary, "--endpoints", endpoints, *self.shown(), "--output", "json", "bench", operation]
        return [*command, "--value-size", "256"]


class WithoutSessions(Quorate):
    name = "no-sessions"

    def bench(self, operation: str) -> list[str]:
        return [*super().bench(operation), "--no-sessions"]


class QuorateAsEtcd(Quorate):
    """Gets the load from etcd's client, through etcd's API."""

    name = "etcd-api"
    more_listen = "etcd = true\n"

    def bench(self, operation: str) -> list[str]:
        return [Etcd.loader, operation, "--endpoints", ",".join(self.endpoints), "--value-size", "256", *self.shown()]

    def slowest_ms(self, arguments: list[str], total: int) -> tuple[float, float]:
        return Cluster.slowest_ms(self, arguments, total)


def with_etcd() -> list[type[Cluster]]:
    """Who is measured: etcd too, where it is installed."""
    if shutil.which("etcd") and shutil.which("etcdctl"):
        return [Etcd, Quorate]
    reason = "etcd is not installed: apt-get install etcd-server etcd-client"
    subprocess.check_call([ROOT / "tests/skip", "dependency", "compare-etcd", reason])
    return [Quorate]


def build() -> None:
    command = ["cargo", "build", "--release", "--locked", "--bin", "quorate", "--bin", "etcd-load"]
    subprocess.run(command, cwd=ROOT, check=True)
    Quorate.binary, Etcd.loader = str(TARGET / "release/quorate"), str(TARGET / "release/etcd-load")


def show(who: str, what: str, values: list[float]) -> None:
    """Prints the median of a measurement, and each of its repetitions."""
    each = " ".join(f"{value:.2f}" for value in values)
    print(f"{who:8} {what:48} {statistics.median(values):10.2f}   ({each})", flush=True)
