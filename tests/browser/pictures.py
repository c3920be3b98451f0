#!/usr/bin/env python3
"""Takes screenshots of the web UI.

    pictures.py --binary target/debug/quorate [--scene SCENE]... DIR

dataflow  a healthy, a slow and a stuck network; dataflow-healthy.png is docs/dataflow/views.png
ingestion the service of docs/guides/ingestion.md: healthy, with a tenant that waits for a licence, and after a worker has died
links     the links among 1,000 workers; links.png is docs/concepts/links.png
8, 10000  that many shards: healthy, after a worker and the leader have died, and without a quorum, each also at phone
          width; 8-failover-overview.png is docs/guides/page.png, and 8-failover-set.png is docs/guides/owners.png
"""

import argparse
import contextlib
import os
import pathlib
import signal
import socket
import subprocess
import sys
import time
import urllib.parse

from harness import ROOT, Cluster, reported_ring, shard_set, start_browser, wait_for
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
DESKTOP_WIDTH = 1280
PHONE_WIDTH = 390
IS_LOADED = "return document.querySelector('main h1') && !/Loading( the history)?…|Checking…/.test(document.body.innerText)"


class Camera:
    def __init__(self, browser: webdriver.Chrome, page: str, folder: pathlib.Path) -> None:
        self.browser = browser
        self.page = page
        self.folder = folder
        browser.execute_cdp_cmd("Emulation.setScrollbarsHidden", {"hidden": True})

    def open(self, view: str) -> None:
        """Loads the page from scratch."""
        self.browser.get("about:blank")
        self.resize(DESKTOP_WIDTH, 860)
        self.browser.get(f"{self.page}#/{view}")
        wait_for(lambda: self.browser.execute_script(IS_LOADED), f"the view {view}")
        # Rates need two samples.
        time.sleep(2.5)

    def save(self, name: str, width: int = DESKTOP_WIDTH, height_max: int = 2_400) -> None:
        """Saves the page, without the empty space below it."""
        self.resize(width, 860)
        self.resize(width, min(height_max, self.browser.execute_script("return document.body.offsetHeight")))
        self.browser.save_screenshot(str(self.folder / f"{name}.png"))

    def resize(self, width: int, height: int) -> None:
        # A window cannot be as narrow as a phone.
        metrics = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self.browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)


def dataflow(cluster: Cluster, camera: Camera) -> None:
    for name in ("w1", "w2", "w3"):
        cluster.start_worker(name)
    wait_for(lambda: len(cluster.call("worker/list", {})["workers"]) == 3, "three workers")
    for name, configs in {"healthy": HEALTHY, "slow": SLOW, "stuck": STUCK}.items():
        cluster.apply("orders", EDGES, configs, partitions=3)
        time.sleep(SETTLE_S)
        camera.open("network/orders")
        camera.save(f"dataflow-{name}")
    for view in ("", "networks", "workers", "keys"):
        camera.open(view)
        camera.save(f"dataflow-{view or 'overview'}")


def start_ingest_worker(cluster: Cluster, name: str) -> subprocess.Popen:
    # The example announces the address that it is given, so it cannot take port 0.
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    endpoints = ",".join(urllib.parse.urlsplit(it["metrics"]).netloc for it in cluster.ready["members"])
    script = ROOT / "crates/cli/examples/workers/ingest.py"
    command = [sys.executable, script, name, address, cluster.folder / "totals.db", endpoints]
    cluster.children.append(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
    return cluster.children[-1]


def ingestion(cluster: Cluster, camera: Camera) -> None:
    def save_views(situation: str, views: dict[str, str]) -> None:
        for name, view in views.items():
            camera.open(view)
            camera.save(f"ingestion-{situation}-{name}")

    def routes() -> list[dict]:
        return cluster.call("partition/list-routes", {})["routes"]

    cluster.run("pool", "create", "licences", "--capacity", "licence=[l1,l2,l3]")
    cluster.run("shards", "create", "ingest", "--named", "--pool", "licences", "--needs", "licence=1")
    cluster.run("shards", "add", "ingest", "acme", "globex")
    cluster.run("shards", "add", "ingest", "initech", "--needs", "gpu=1")
    cluster.run("shards", "create", "totals", "4")
    cluster.run("shards", "connect", "ingest", "totals")
    workers = {name: start_ingest_worker(cluster, name) for name in "ab"}
    wait_for(lambda: len({it["owner"]["worker"] for it in routes() if it["state"] == "serving"}) == 4, "four owners")
    views = {"overview": "", "set": "network/ingest", "partition": "partition/ingest/initech"}
    save_views("healthy", views | {"totals": "network/totals", "links": "links", "workers": "workers"})

    cluster.run("shards", "add", "ingest", "hooli")
    save_views("waiting", views | {"partition": "partition/ingest/hooli", "pools": "pools"})

    for label in ("nightly", "by hand"):
        cluster.spawn("--label", label, "lock", "backup", "--", "sleep", "600")
    for limit in (100, 250):
        cluster.run("--label", "deploy", "kv", "put", "tenants/acme", f'{{"events_per_second": {limit}}}')
    save_views("store", {"locks": "locks", "sessions": "sessions", "keys": "keys", "key": "key?name=tenants/acme"})

    workers["a"].kill()
    wait_for(lambda: not any(it["owner"] and it["owner"]["worker"].endswith(".a") for it in routes()), "expired sessions")
    save_views("failover", {"overview": "", "partitions": "partitions", "worker": "worker/ingest.a", "history": "history"})


def links(cluster: Cluster, camera: Camera) -> None:
    with reported_ring(cluster, 1_000, unreachable="r0777", error="cannot connect: connection timed out"):
        camera.open("links")
        wait_for(lambda: camera.browser.find_elements("id", "matrix"), "the matrix")
        camera.save("links", height_max=1_260)


def shards(cluster: Cluster, camera: Camera, sets: dict[str, int]) -> None:
    def save_views(situation: str, partition: str) -> None:
        views = {"overview": "", "partitions": "partitions", "set": "network/carts", "partition": f"partition/{partition}"}
        for name, view in views.items():
            camera.open(view)
            camera.save(f"{sum(sets.values())}-{situation}-{name}")
            camera.save(f"{sum(sets.values())}-{situation}-{name}-phone", PHONE_WIDTH)

    def routes_of_victim() -> list[dict]:
        return cluster.call("partition/list-routes", {"worker": "carts.b", "page_size": 1})["routes"]

    # The page's coordinator must survive.
    cluster.call("cluster/transfer-leader", {"target_id": 2})
    cluster.run("pool", "create", "gpus", "--capacity", "gpu=8", "--tenant", "research")
    session = cluster.call("session/open", {"ttl_ms": 600_000})["session"]
    cluster.call(
        "resource/request", {"pool": "gpus", "tenant": "research", "amount": {"gpu": 6}, "holder": {"session": session}}
    )
    with contextlib.ExitStack() as stack:
        # A debug build needs seconds for thousands of grants.
        workers = {it: stack.enter_context(shard_set(cluster, it, count, "abcd", ttl_ms=20_000)) for it, count in sets.items()}
        partition = routes_of_victim()[0]["partition"]
        save_views("healthy", partition)

        os.kill(cluster.leader()["pid"], signal.SIGKILL)
        cluster.run("--exactly-once", "kv", "put", "elected", "yes")
        workers["carts"]["b"].kill()
        wait_for(lambda: not routes_of_victim(), "the worker's session has expired")
        save_views("failover", partition)

        os.kill(cluster.ready["members"][2]["pid"], signal.SIGKILL)
        wait_for(lambda: not cluster.call("cluster/status", {})["leader_id"], "no leader")
        save_views("no-quorum", partition)


SCENES = {
    "dataflow": dataflow,
    "ingestion": ingestion,
    "links": links,
    "8": lambda cluster, camera: shards(cluster, camera, {"carts": 8}),
    "10000": lambda cluster, camera: shards(cluster, camera, {"carts": 4_000, "sessions": 4_000, "users": 2_000}),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", required=True, help="the quorate command")
    parser.add_argument("--scheme", choices=["light", "dark"], default="light")
    parser.add_argument("--scene", choices=SCENES, action="append", help="default: all")
    parser.add_argument("folder", type=pathlib.Path)
    options = parser.parse_args()
    options.folder.mkdir(parents=True, exist_ok=True)
    for scene in options.scene or SCENES:
        with contextlib.ExitStack() as stack:
            cluster = Cluster(os.path.abspath(options.binary), workers=0)
            stack.callback(cluster.stop)
            browser = stack.enter_context(start_browser(options.scheme))
            SCENES[scene](cluster, Camera(browser, cluster.page, options.folder))


if __name__ == "__main__":
    main()
