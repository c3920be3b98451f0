"""Reads traces, saved state, dead letters and alerts from a running scenario."""

import base64
import json

from cluster import Cluster
from oracle import DeadLetter, Saved
from scenario import NETWORK


def trace(cluster: Cluster, node: str) -> list[tuple[str, int]]:
    path = cluster.directory / "trace" / node
    lines = path.read_text().split("\n")[:-1] if path.exists() else []
    return [(process, int(number)) for process, number in map(str.split, lines)]


def saved(cluster: Cluster) -> dict[str, list[Saved]]:
    prefix = f"networks/{NETWORK}/state/"
    found: dict[str, list[Saved]] = {}
    for row in cluster.call("kv", "list", prefix):
        process, key = row["key"].removeprefix(prefix).split("/", 1)
        found.setdefault(process.split("-")[0], []).extend(Saved(process, key, int(it)) for it in row["value"].split())
    return found


def kept(cluster: Cluster, process: str) -> list[str]:
    """The store's keys for the state and timers of a process."""
    prefixes = (f"networks/{NETWORK}/{area}/{process}/" for area in ("state", "timers"))
    return [row["key"] for prefix in prefixes for row in cluster.call("kv", "list", prefix, "--keys-only")]


def dead_letters(cluster: Cluster) -> list[DeadLetter]:
    rows = cluster.call("network", "failed", NETWORK)
    return [DeadLetter(it["process"].split("-")[0], _bytes(it["data"]), it["why"]) for it in rows]


def alerts(cluster: Cluster) -> list[str]:
    return [json.dumps(it) for it in cluster.call("health", ok=(0, 1))]


def _bytes(data: str | dict[str, str]) -> bytes:
    return data.encode() if isinstance(data, str) else base64.b64decode(data["base64"])
