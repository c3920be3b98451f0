#!/usr/bin/env python3
"""How soon the page of a large cluster is there, and what 50 open pages cost.

    load_time.py --binary target/release/quorate

Makes 1,000 workers and 10,000 partitions on three coordinators. Needs what page_test.py needs.
"""

import argparse
import os
import pathlib
import statistics
import time

from harness import Cluster, start_browser
from selenium.webdriver.support.ui import WebDriverWait

WORKERS, PARTITIONS, PAGES, REPEAT = 1_000, 10_000, 50, 5
PATIENCE_S = 60
# What a view shows when it is there.
VIEWS = {
    "overview": ("", "document.querySelectorAll('#members tbody tr').length === 3 && document.querySelector('#events li')"
                 " && /10,000 partitions/.test(document.querySelector('#tile-census').innerText)"),
    "partitions": ("partitions", "document.querySelector('#routes td') && document.querySelector('.lane svg')"),
    "partition": ("partition/large/7", "document.querySelector('#explanation td') && document.querySelector('#history td')"),
    "workers": ("workers", "document.querySelectorAll('tbody tr').length === 100"),
    "network": ("network/large", "document.querySelector('.title .badge') && document.querySelector('#routes td')"),
}


def fill(cluster: Cluster) -> None:
    """Workers that nobody runs: a session of ten minutes is enough for them."""
    sessions = [cluster.call("session/open", {"ttl_ms": 600_000})["session"] for _ in range(10)]
    for number in range(WORKERS):
        worker = {"name": f"w{number:04}", "session": sessions[number % 10], "address": "127.0.0.1:1"}
        cluster.call("worker/register", worker)
    processes = [{"id": f"p{number:05}", "component": "none"} for number in range(PARTITIONS)]
    connections = [{"from": one["id"], "to": other["id"], "rate": 1} for one, other in zip(processes, processes[1:])]
    policy = {"partitions": PARTITIONS, "strategy": "round-robin"}
    spec = {"processes": processes, "connections": connections, "policy": policy}
    cluster.call("network/apply", {"name": "large", "spec": spec})
    until = time.monotonic() + PATIENCE_S
    while any(it["owner"] is None for it in cluster.call("partition/list", {"network": "large"})["partitions"]):
        if time.monotonic() > until:
            raise TimeoutError("some partitions get no worker")
        time.sleep(0.5)


def memory_mib(pid: int) -> int:
    status = pathlib.Path(f"/proc/{pid}/status").read_text(encoding="utf-8")
    return int(next(line for line in status.splitlines() if line.startswith("VmRSS")).split()[1]) >> 10


def family(pid: int) -> list[int]:
    """A process and all that come of it."""
    # Each thread has children of its own.
    files = pathlib.Path(f"/proc/{pid}/task").glob("*/children")
    children = [int(child) for file in files for child in file.read_text(encoding="utf-8").split()]
    return [pid] + [one for child in children for one in family(child)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", required=True, help="the quorate command, built with --release")
    cluster = Cluster(os.path.abspath(parser.parse_args().binary), workers=0)
    shown = start_browser()
    try:
        fill(cluster)
        for name, (view, is_there) in VIEWS.items():
            times = []
            for _ in range(REPEAT):
                shown.get("about:blank")
                began = time.monotonic()
                shown.get(f"{cluster.page}#/{view}")
                WebDriverWait(shown, PATIENCE_S, 0.01).until(lambda it, what=is_there: it.execute_script(f"return {what}"))
                times.append(time.monotonic() - began)
            print(f"{name}: there after {statistics.median(times):.2f} s, the median of {REPEAT}")
        coordinators = [member["pid"] for member in cluster.ready["members"]]
        before = memory_mib(coordinators[0]), sum(map(memory_mib, family(shown.service.process.pid)))
        for _ in range(PAGES):
            shown.switch_to.new_window("tab")
            shown.get(cluster.page)
        WebDriverWait(shown, PATIENCE_S).until(lambda it: it.execute_script(f"return {VIEWS['overview'][1]}"))
        after = memory_mib(coordinators[0]), sum(map(memory_mib, family(shown.service.process.pid)))
        print(f"{PAGES} more pages: coordinator {before[0]} to {after[0]} MiB, browser {before[1]} to {after[1]} MiB")
    finally:
        shown.quit()
        cluster.stop()


if __name__ == "__main__":
    main()
