#!/usr/bin/env python3
"""Generates pipelines from seeds, runs them on real workers, and checks that no message is lost, counted twice or stuck."""

import argparse
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

import runner
from broker import SERVER
from cluster import Programs
from generate import generate
from oracle import Violation

EXAMPLES_PER_RULE = 3


def seed_range(text: str) -> range:
    found = re.fullmatch(r"(\d+)(?:\.\.(\d+))?", text)
    if found and (seeds := range(int(found[1]), int(found[2] or int(found[1]) + 1))):
        return seeds
    raise argparse.ArgumentTypeError("expected a seed or a non-empty range, such as 7 or 0..200")


def executable(text: str) -> str:
    if found := shutil.which(text):
        # Symlinks stay unresolved: a virtual environment's Python is one.
        return os.path.abspath(found)
    raise argparse.ArgumentTypeError(f"{text} is not an executable; `tests/run --build` builds the defaults")


def run_seed(seed: int, programs: Programs, cancelled: threading.Event) -> tuple[list[str], str]:
    """Returns the violated rules and the report."""
    scenario, began = generate(seed), time.monotonic()
    directory = Path(tempfile.mkdtemp(prefix=f"quorate-pipeline-{seed}-"))
    try:
        violations = runner.run(scenario, programs, directory, cancelled)
    except Exception:
        violations = [Violation("test-error", traceback.format_exc())]
    rules = Counter(it.rule for it in violations)
    lines = [f"seed {seed}: {'FAILED' if rules else 'ok'} in {time.monotonic() - began:.0f} s: {scenario.summary()}"]
    if not rules or cancelled.is_set():
        shutil.rmtree(directory, ignore_errors=True)
        return list(rules), lines[0]
    lines += scenario.describe()
    for rule, count in rules.items():
        lines += [f"violated {rule} ({count}): {it.detail}" for it in violations if it.rule == rule][:EXAMPLES_PER_RULE]
    options = ["--binary", programs.binary, "--rust-worker", programs.rust_worker, "--python", programs.python]
    lines += [f"repeat: {shlex.join([sys.argv[0], *options, '--seeds', str(seed)])}", f"logs: {directory}"]
    return list(rules), "\n    ".join(lines)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--binary", type=executable, default="target/debug/quorate", help="the quorate binary")
    parser.add_argument("--rust-worker", type=executable, default="target/debug/pipeline_worker", help="the Rust worker")
    parser.add_argument("--python", type=executable, default="target/python-package/bin/python", help="has the quorate package")
    parser.add_argument("--seeds", type=seed_range, default="0..9", help="a seed, or a range that excludes its end")
    parser.add_argument("--jobs", type=int, default=6, help="number of concurrent scenarios")
    args = parser.parse_args()
    if args.jobs < 1:
        parser.error("--jobs must be at least 1")
    programs, cancelled = Programs(args.binary, args.rust_worker, args.python), threading.Event()
    seeds = [it for it in args.seeds if SERVER or not generate(it).needs_broker]
    if len(seeds) < len(args.seeds):
        what = f"{len(args.seeds) - len(seeds)} generated pipelines with JetStream"
        if subprocess.call([Path(__file__).resolve().parent.parent / "skip", "dependency", what, "needs nats-server"]):
            return 1
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    failures: list[list[str]] = []
    pool = ThreadPoolExecutor(args.jobs)
    try:
        for future in as_completed([pool.submit(run_seed, seed, programs, cancelled) for seed in seeds]):
            rules, report = future.result()
            print(report, flush=True)
            if rules:
                failures.append(rules)
    except KeyboardInterrupt:
        print("interrupted", file=sys.stderr)
        return 130
    finally:
        cancelled.set()
        pool.shutdown(cancel_futures=True)
    if failures:
        counts = Counter(rule for rules in failures for rule in rules).most_common()
        print(f"FAILED: {len(failures)} of {len(seeds)} seeds ({', '.join(f'{rule}: {n}' for rule, n in counts)})")
        return 1
    print(f"ok: {len(seeds)} of {len(args.seeds)} seeds")
    return 0


if __name__ == "__main__":
    sys.exit(main())
