#!/usr/bin/env python3
"""Takes screenshots of a healthy, a slow and a stuck network, and of the links among 1,000 workers.

healthy.png is docs/guides/page.png, and links.png is docs/concepts/links.png.

pictures.py --binary target/debug/quorate DIR
"""

import argparse
import contextlib
import os
import pathlib
import time

from harness import Cluster, reported_ring, start_browser, wait_for
from selenium import webdriver

EDGES = "web>parse mobile>parse parse>validate validate>price price>billing price>archive"
HEALTHY = {"validate": {"delay_ms": 1}, "price": {"delay_ms": 6}, "billing": {"delay_ms": 3}}
REJECTS = {"reject": [5, 40, 70], "reason": "missing field: currency"}
SLOW = HEALTHY | {"price": {"delay_ms": 60}}
STUCK = HEALTHY | {
    "validate": REJECTS,
    "billing": {"retry": "POST https://billing.example.com/charges: 503 Service Unavailable"},
}
# Longer than the interval that workers average over.
SETTLE_S = 30


def save(browser: webdriver.Chrome, file: pathlib.Path) -> None:
    """Saves the whole page, without the empty space below it."""
    height = browser.execute_script("return document.body.offsetHeight + outerHeight - innerHeight")
    browser.set_window_size(1280, height)
    browser.save_screenshot(str(file))
    browser.set_window_size(1280, 860)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", required=True, help="the quorate command")
    parser.add_argument("--scheme", choices=["light", "dark"], default="light")
    parser.add_argument("folder", type=pathlib.Path)
    options = parser.parse_args()
    options.folder.mkdir(parents=True, exist_ok=True)
    with contextlib.ExitStack() as stack:
        cluster = Cluster(os.path.abspath(options.binary), workers=0)
        stack.callback(cluster.stop)
        browser = stack.enter_context(start_browser(options.scheme))
        for name in ("w1", "w2", "w3"):
            cluster.start_worker(name)
        wait_for(lambda: len(cluster.call("worker/list", {})["workers"]) == 3, "three workers")
        for name, configs in {"healthy": HEALTHY, "slow": SLOW, "stuck": STUCK}.items():
            cluster.apply("orders", EDGES, configs, partitions=3)
            browser.get(f"{cluster.page}#/network/orders")
            time.sleep(SETTLE_S)
            save(browser, options.folder / f"{name}.png")
        for view in ("", "networks", "keys"):
            browser.get(f"{cluster.page}#/{view}")
            time.sleep(3)
            save(browser, options.folder / f"{view or 'overview'}.png")
        cluster.run("network", "delete", "orders")
        with reported_ring(cluster, 1_000, unreachable="r0777", error="cannot connect: connection timed out"):
            browser.get(f"{cluster.page}#/links")
            time.sleep(5)
            browser.set_window_size(1280, 1400)
            browser.save_screenshot(str(options.folder / "links.png"))


if __name__ == "__main__":
    main()
