"""Drives `worker_fleet`, the load of `million`, `assignment` and `heartbeats`. Its `fleet.rs` lists the commands."""

import argparse
import contextlib
import json
import pathlib
import resource
import subprocess
from collections.abc import Iterator
from typing import Self

from clusters import ROOT, TARGET, Cluster, Quorate


class Fleet:
    """The process that runs all workers."""

    binary = ""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process

    @classmethod
    @contextlib.contextmanager
    def on(cls, cluster: Cluster, *options: object) -> Iterator[Self]:
        """Runs a fleet, as yet without workers, until the `with` ends."""
        command = [cls.binary, "fleet", "--endpoints", ",".join(cluster.endpoints), *map(str, options)]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            try:
                yield cls(process)
            finally:
                process.kill()

    def run(self, *command: object) -> dict[str, float]:
        """Waits until a command is complete, and returns its figures."""
        assert self.process.stdin and self.process.stdout
        print(*command, file=self.process.stdin, flush=True)
        response = self.process.stdout.readline()
        if not response:
            raise RuntimeError(f"the fleet has failed during `{command[0]}`")
        figures: dict[str, float] = json.loads(response)
        return figures


def add_binary_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--built", type=pathlib.Path, help="a folder with `quorate` and `worker_fleet` (default: build a release)"
    )
    parser.add_argument("--quorate", help="the `quorate` binary to measure, instead of the one in that folder")


def prepare(arguments: argparse.Namespace) -> None:
    """Finds or builds the binaries, and allows a connection for each worker."""
    if not arguments.built:
        binaries = ["--bin", "worker_fleet"] + ([] if arguments.quorate else ["--bin", "quorate"])
        subprocess.run(["cargo", "build", "--release", "--locked", *binaries], cwd=ROOT, check=True)
    built = arguments.built or TARGET / "release"
    Quorate.binary = arguments.quorate or str(built / "quorate")
    Fleet.binary = str(built / "worker_fleet")
    TARGET.mkdir(exist_ok=True)

    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
