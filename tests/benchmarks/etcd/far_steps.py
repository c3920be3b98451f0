"""`far steps`: how many round trips and fsyncs an operation waits for in sequence.

Each operation is timed on three clusters: without delay, with a long round trip, and with a long fsync. The added time,
divided by the delay, is the count. Other work on the machine can only add time, so the fastest try counts.
"""

import argparse
import contextlib
import json
import os
import pathlib
import select
import subprocess
import sys
import time
import uuid
from collections.abc import Callable

from far_clusters import TIMEOUT_S, Delays, Far, FarQuorate, expect_line, running

# Idle times, in multiples of the long delay: until the previous try has left no work, and until a waiter is queued.
PAUSE_STEPS, QUEUE_STEPS = 5, 15


def output(command: list[str], timeout_s: float = TIMEOUT_S) -> str:
    return subprocess.check_output(command, stdin=subprocess.DEVNULL, text=True, timeout=timeout_s)


def timed(command: list[str]) -> float:
    began = time.monotonic()
    with running(command) as process:
        # `wait` with a timeout polls at intervals of up to 50 ms, which is too coarse.
        with open(os.pidfd_open(process.pid), "rb") as exited:
            select.select([exited], [], [], TIMEOUT_S)
        seconds = time.monotonic() - began
        expect_success(process)
    return seconds


def expect_success(process: subprocess.Popen[bytes]) -> None:
    if process.wait(TIMEOUT_S) != 0:
        raise RuntimeError(f"{process.args!r}: exit code {process.returncode}")


def cli_put(cluster: Far) -> float:
    value = uuid.uuid4().hex
    seconds = timed(cluster.cli("put", "far/cli", value))
    if value not in output(cluster.cli("get", "far/cli")):
        raise RuntimeError(f"{cluster.name} did not return the value that was written")
    return seconds


def cli_handoff(cluster: Far, queue_s: float) -> float:
    """From the end of the holder's command to the start of the waiter's."""
    # The command holds the lock until it reads a line. It reads from a FIFO, since etcdctl gives it no standard input.
    fifo = cluster.folder / f"release-{uuid.uuid4().hex}"
    os.mkfifo(fifo)
    command = cluster.cli("lock", "handoff", "--", "sh", "-c", 'echo held && read -r line <"$0"', str(fifo))

    with contextlib.ExitStack() as stack:
        release = stack.enter_context(open(fifo, "r+b", buffering=0))
        holder = stack.enter_context(running(command))
        expect_line(holder, "held")
        waiter = stack.enter_context(running(command))
        if select.select([waiter.stdout], [], [], queue_s)[0]:
            raise RuntimeError(f"the second client of {cluster.name} did not wait for the lock")

        began = time.monotonic()
        release.write(b"\n")
        expect_line(waiter, "held")
        seconds = time.monotonic() - began

        release.write(b"\n")
        expect_success(holder)
        expect_success(waiter)
    return seconds


def request(cluster: Far, operation: str, endpoints: list[str]) -> float:
    """One request of a client that is connected already."""
    # Quorate's library needs a few writes to open its session and to find the leader. etcd's load needs none, and earlier
    # writes would only make the measured one wait for a commit of etcd's backend.
    warmup = 6 if operation == "put" and isinstance(cluster, FarQuorate) else 0
    with cluster.through(endpoints):
        result = cluster.load([operation, "--clients", "1", "--keys", "1", "--warmup", str(warmup)], 1)
    return result["p50_us"] / 1e6


def python_rows(cluster: Far, arguments: argparse.Namespace) -> dict[str, float]:
    step_s = arguments.step_ms / 1000
    command = [arguments.python, str(pathlib.Path(__file__).with_name("far_client.py")), "--leader", cluster.endpoints[0]]
    command += [
        f"--tries={arguments.tries}",
        f"--pause-seconds={PAUSE_STEPS * step_s}",
        f"--queue-seconds={QUEUE_STEPS * step_s}",
    ]
    tries = json.loads(output(command, arguments.tries * (TIMEOUT_S + 100 * step_s)))
    return {f"Python: {name}": min(seconds) for name, seconds in tries.items()}


def fastest_tries(kind: type[Far], delays: Delays, arguments: argparse.Namespace) -> dict[str, float]:
    """Returns the seconds of each row."""
    print(f"{kind.name}: round trip {delays.round_trip_ms:g} ms, fsync {delays.fsync_ms:g} ms", file=sys.stderr)
    step_s = arguments.step_ms / 1000
    with kind.delayed(delays) as cluster:
        leader, *followers = cluster.endpoints
        rows: dict[str, Callable[[], float]] = {
            "put on the leader": lambda: request(cluster, "put", [leader]),
            "put, three endpoints, a follower first": lambda: request(cluster, "put", [*followers, leader]),
            "get, three endpoints, a follower first": lambda: request(cluster, "get", [*followers, leader]),
            "linearizable get on the leader": lambda: request(cluster, "get", [leader]),
            "linearizable get on a follower": lambda: request(cluster, "get", followers[:1]),
            "CLI: a new client's first put": lambda: cli_put(cluster),
            "CLI: `lock -- true`": lambda: timed(cluster.cli("lock", "free", "--", "true")),
            "CLI: a lock's handoff": lambda: cli_handoff(cluster, QUEUE_STEPS * step_s),
        }

        fastest = {}
        for name, attempt in rows.items():
            seconds = []
            for _ in range(arguments.tries):
                time.sleep(PAUSE_STEPS * step_s)
                seconds.append(attempt())
            fastest[name] = min(seconds)
        if arguments.python and kind is FarQuorate:
            fastest |= python_rows(cluster, arguments)
        return fastest


def count_steps(kind: type[Far], arguments: argparse.Namespace) -> dict[str, str]:
    """Returns the cell of each row."""
    undelayed = fastest_tries(kind, Delays(), arguments)
    slow_links = fastest_tries(kind, Delays(round_trip_ms=arguments.step_ms), arguments)
    slow_disks = fastest_tries(kind, Delays(fsync_ms=arguments.step_ms), arguments)

    cells = {}
    for name, base_s in undelayed.items():
        round_trips, fsyncs = (max(0, slow[name] - base_s) * 1000 / arguments.step_ms for slow in (slow_links, slow_disks))
        cells[name] = f"{round_trips:.1f} + {fsyncs:.1f}"
    return cells


def measure(kinds: list[type[Far]], arguments: argparse.Namespace) -> None:
    columns = [count_steps(kind, arguments) for kind in kinds]
    print(f"| round trips + fsyncs | {' | '.join(kind.name for kind in kinds)} |\n| --- |" + " ---: |" * len(kinds))
    for name in columns[0]:
        print(f"| {name} | {' | '.join(column.get(name, '') for column in columns)} |")
