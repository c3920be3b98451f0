#!/usr/bin/env python3
"""Sends large valid requests to a coordinator whose memory and processor time are capped, and prints what each cost.

Each case gets a new coordinator, which must respond, and then still accept a write. Needs Linux.
"""

import argparse
import http.client
import re
import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from cases import CASES, LIMIT, Case
from coordinator import Coordinator, RefusedError


def cause(coordinator: Coordinator, error: Exception) -> str:
    try:
        code = coordinator.process.wait(5)
    except subprocess.TimeoutExpired:
        return repr(error)
    if code == -signal.SIGXCPU:
        return "out of processor time"
    log = (coordinator.directory / "log").read_text(errors="replace")
    allocation = re.search("memory allocation.*", log)
    return allocation[0] if allocation else f"exit code {code}: {log[-500:]}"


def passes(name: str, case: Case, percent: int, options: argparse.Namespace) -> bool:
    print(f"{name:40}{percent:4}%", end="", flush=True)
    with ExitStack() as cleanup:
        coordinator = Coordinator(options.binary.resolve(), options.memory_mib, options.cpu_s, cleanup)
        try:
            coordinator.start()
            case(coordinator, LIMIT * percent // 100)
            coordinator.call("store/put", key="alive", value="yes")
            coordinator.kill()
        except (OSError, http.client.HTTPException, RefusedError) as error:
            print(f"  FAILED: {cause(coordinator, error)}", flush=True)
            return False
    print(f"{coordinator.request_bytes >> 10:13}{coordinator.peak_mib:10}{coordinator.cpu_s:8.1f}", flush=True)
    return True


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--binary", type=Path, default="target/debug/quorate", help="of any release with feature level 10")
    parser.add_argument("--percent", type=int, nargs="+", default=[10, 100], help="sizes, in percent of the limit")
    parser.add_argument("--memory-mib", type=int, default=2048, help="the cap on memory")
    parser.add_argument("--cpu-s", type=int, default=120, help="the cap on processor time")
    parser.add_argument("--only", default="", help="a regular expression for the names of cases")
    options = parser.parse_args()
    cases = {name: case for name, case in CASES.items() if re.search(options.only, name)}
    if not cases:
        parser.error(f"no case matches; there are: {', '.join(CASES)}")

    print(f"{'case':40}{'size':>5}{'request KiB':>13}{'peak MiB':>10}{'CPU s':>8}")
    results = [passes(name, case, percent, options) for name, case in cases.items() for percent in options.percent]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
