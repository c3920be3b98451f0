"""The operating system processes of one scenario: a coordinator, workers and CLI calls.

All of them find the cluster through `Cluster.environment`. `quorate.testing` does not fit here: it probes for free
ports, which races when clusters start concurrently.
"""

import json
import os
import re
import socket
import subprocess
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import config
from scenario import NETWORK
from security import OPERATOR, SENDER, Environment, Security

SESSION_TTL_S = 5
CALL_TIMEOUT_S = 120


class RunError(Exception):
    """A violation that ends a scenario early. Its arguments are the rule and the detail."""


@dataclass(frozen=True)
class Programs:
    binary: str
    rust_worker: str
    python: str


@dataclass
class Worker:
    name: str
    runtime: str
    process: subprocess.Popen[bytes]
    log: Path
    # Its exit is expected.
    is_retired: bool = False

    def said(self, pattern: str) -> bool:
        return re.search(pattern, self.log.read_text(errors="replace"), re.MULTILINE) is not None

    def lost_session(self) -> bool:
        return self.said("session lost|lost its session|may not act any more and does not stop")

    def history(self) -> list[tuple[str, str]]:
        """Pairs of "started" or "stopped" and a process or shard."""
        process = r"[a-z]+\d(?:-\d)?(?:--shard-\d-of-\d)?"
        return re.findall(rf"(started|stopped) {NETWORK}/({process})", self.log.read_text(errors="replace"))

    def running(self) -> set[str]:
        latest = {process: what for what, process in self.history()}
        return set() if self.is_retired else {process for process, what in latest.items() if what == "started"}


class Cluster:
    """Everything that it starts ends when `cleanup` closes."""

    def __init__(self, programs: Programs, directory: Path, cleanup: ExitStack, has_tls: bool) -> None:
        self.programs, self.directory, self.cleanup = programs, directory, cleanup
        self.workers: list[Worker] = []
        client, peer = self.reserve_address(), self.reserve_address()
        inherited = {name: it for name, it in os.environ.items() if not re.search("^QUORATE_|^RUST_LOG$|_PROXY$", name.upper())}
        self.environment = inherited | {
            "QUORATE_ENDPOINTS": client,
            "QUORATE_RUN_DIR": str(directory / "run"),
            "XDG_CONFIG_HOME": str(directory),  # hides the user's profile
            "PYTHONPATH": str(Path(__file__).resolve().parent),
        }
        # The credentials of CLI calls, and of `network send`.
        self.operator: Environment = {}
        self.sender: Environment = {}
        self.security = Security(directory, lambda who, arguments: self.call(*arguments, who=who)) if has_tls else None
        node = config.coordinator(str(directory / "data"), client, peer)
        if self.security:
            node["security"] = self.security.coordinator()
        (directory / "node.toml").write_text(config.toml(node))
        self.coordinator = self.spawn("coordinator", [programs.binary, "serve", "--config", "node.toml"], {})
        self.call("status", "--wait", who=self.security.admin if self.security else {})
        if self.security:
            self.operator = self.security.token_holder("operator", *OPERATOR)
            self.sender = self.security.token_holder("sender", *SENDER)

    def reserve_address(self) -> str:
        """A port that stays bound without listening: a server can bind it by number, but port 0 never yields it."""
        holder = self.cleanup.enter_context(socket.socket())
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{holder.getsockname()[1]}"

    def spawn(self, name: str, command: list[str], who: Environment) -> subprocess.Popen[bytes]:
        with (self.directory / f"{name}.log").open("ab") as log:
            process = subprocess.Popen(
                command, cwd=self.directory, env=self.environment | who, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        self.cleanup.callback(process.wait)
        self.cleanup.callback(process.kill)
        return process

    def start_worker(self, runtime: str) -> Worker:
        name, ttl = f"{runtime}{len(self.workers)}", str(SESSION_TTL_S)
        options = f"--name {name} --ttl {ttl}s --listen 127.0.0.1:0 --components components.toml"
        command = {
            "cli": [self.programs.binary, "worker", "run", *options.split()],
            "rust": [self.programs.rust_worker, name, ttl],
            "python": [self.programs.python, "-m", "programs.worker", name, ttl],
        }[runtime]
        who = self.security.worker(name, has_token=runtime == "python") if self.security else {}
        self.workers.append(Worker(name, runtime, self.spawn(name, command, who), self.directory / f"{name}.log"))
        return self.workers[-1]

    def supervise(self) -> None:
        """Fails if a program has crashed. A starved worker may abort when its session expires, and is replaced."""
        if self.coordinator.poll() is not None:
            raise RunError("crash", f"the coordinator exited with {self.coordinator.returncode}")
        for worker in [it for it in self.workers if not it.is_retired and it.process.poll() is not None]:
            if not worker.lost_session():
                raise RunError("crash", f"worker {worker.name} exited with {worker.process.returncode}")
            worker.is_retired = True
            self.start_worker(worker.runtime)

    def command(self, *arguments: str) -> list[str]:
        return [self.programs.binary, "--timeout", "60s", "--output", "json", *arguments]

    def call(self, *arguments: str, ok: tuple[int, ...] = (0,), who: Environment | None = None) -> list[dict[str, Any]]:
        """Runs the CLI, by default as the operator, and returns its rows."""
        what = f"quorate {' '.join(arguments)}"
        environment = self.environment | (self.operator if who is None else who)
        try:
            result = subprocess.run(
                self.command(*arguments), cwd=self.directory, env=environment, capture_output=True, timeout=CALL_TIMEOUT_S
            )
        except subprocess.TimeoutExpired:
            raise RunError("command", f"{what} did not exit within {CALL_TIMEOUT_S} s") from None
        if result.returncode not in ok:
            raise RunError("command", f"{what} exited with {result.returncode}: {result.stderr.decode(errors='replace')}")
        return [json.loads(line) for line in result.stdout.splitlines()]
