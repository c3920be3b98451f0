"""Valid requests in which two sizes multiply.

Each case takes a size `n`, which is 100,000 at the limit, and derives its other sizes from it. A case with fewer
processes than that is near another limit: the size of a request, of a command or of the store.
"""

import re
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

from coordinator import Coordinator, Json, RefusedError

LIMIT = 100_000


def network(count: int, partitions: int, fields: Callable[[int], Json], edges: Iterable[tuple[int, int]] = ()) -> Json:
    plain = {"component": "c", "parallelism_min": 1, "parallelism_max": 1}
    return {
        "processes": [{"id": f"p{at}", **plain, **fields(at)} for at in range(count)],
        "connections": [{"from": f"p{a}", "to": f"p{b}", "rate": 1} for a, b in edges],
        "policy": {"partitions": partitions},
    }


def device(at: int) -> Json:
    return {"needs": {f"d{at}": 1}}


def cpu(at: int) -> Json:
    return {"needs": {"cpu": 1 + at * 7919 % 1000}}


def long_labels() -> Json:
    return {f"{at:0256}": "v" * 256 for at in range(62)}


def workers(count: int, fields: Callable[[int], Json] = lambda _: {}) -> list[Json]:
    return [{"name": f"w{at}", **fields(at)} for at in range(count)]


def sessions(it: Coordinator, count: int) -> list[str]:
    return [one["session"] for one in it.call_all("session/open", [{"ttl_ms": 3_600_000}] * count)]


def register(it: Coordinator, fleet: list[Json], **abilities: bool) -> None:
    ids = sessions(it, len(fleet))
    it.call_all("holder/declare", ({"session": one, **abilities} for one in ids if abilities))
    it.call_all("worker/register", ({"session": ids[at], "address": "127.0.0.1:0", **one} for at, one in enumerate(fleet)))


def count(it: Coordinator, kind: str) -> int:
    return int(it.call("store/range", selector={"kind": kind, "prefix": ""}, count_only=True)["count"])


def preview(it: Coordinator, spec: Json, **request: Any) -> None:
    plan = it.call("network/plan", name="n", spec=spec, **request)
    assert len(plan["after"]["partitions"]) == spec["policy"]["partitions"]


def too_large(it: Coordinator, method: str, **request: Any) -> None:
    """Sends a request whose result may exceed the size of a command, or the store."""
    try:
        it.call(method, **request)
    except RefusedError as error:
        if not re.search("command_(bytes|changes)_max|store quota", str(error)):
            raise


# Previewed with each strategy.
NETWORKS: dict[str, Callable[[int], Json]] = {
    "processes_x_resources": lambda n: network(n, 4, device),
    "processes_x_partitions": lambda n: network(n, n // 2, cpu),
    "partitions_x_resources": lambda n: network(n // 2, n // 4, lambda at: {"needs": {f"d{at}": 1, f"s{at % 100}": 1}}),
    "partitions_x_groups": lambda n: network(n, n // 2, lambda at: {"anti_affinity": f"g{at % 2}"}),
    "partitions_x_label_values": lambda n: network(n // 2, n // 2, lambda at: {"requires": {"host": str(at)}}),
    "partitions_x_labels": lambda n: network(n, n // 4, lambda at: {"requires": {f"l{at // 2}": str(at % 2)}}),
}

Case = Callable[[Coordinator, int], None]


def partitioned(name: str, strategy: str, it: Coordinator, n: int) -> None:
    spec = NETWORKS[name](n)
    spec["policy"]["strategy"] = strategy
    preview(it, spec)


CASES: dict[str, Case] = {
    f"{name}/{strategy}": partial(partitioned, name, strategy)
    for name in NETWORKS
    for strategy in ("multilevel", "load-based", "round-robin")
}


def case(function: Case) -> Case:
    CASES[function.__name__] = function
    return function


@case
def affinity_groups_x_resources(it: Coordinator, n: int) -> None:
    preview(it, network(n // 4, 4, lambda at: {"affinity": f"g{at // 2}", "needs": {f"d{at}-{k}": 1 for k in range(16)}}))


@case
def partitions_x_connections(it: Coordinator, n: int) -> None:
    size = max(n // 5, 60)
    edges = ((at, (at + step) % size) for at in range(size) for step in range(1, 26))
    too_large(it, "network/plan", name="n", spec=network(size, size, cpu, edges))


@case
def shards_x_labels(it: Coordinator, n: int) -> None:
    spec = network(n // 110, 1, lambda _: {"requires": long_labels()})
    options = {"processes": {one["id"]: {"shards": 64} for one in spec["processes"]}}
    too_large(it, "definition/plan", name="n", spec=spec, options=options)


@case
def shards_x_labels_x_callers(it: Coordinator, n: int) -> None:
    spec = network(1 + n // 11_000, 1, lambda _: {"requires": long_labels()})
    options = {"processes": {one["id"]: {"shards": 64} for one in spec["processes"]}}
    it.call_all("definition/plan", [{"name": "n", "spec": spec, "options": options}] * 8)


@case
def workers_x_resources(it: Coordinator, n: int) -> None:
    preview(it, network(n // 5, n // 5, device), workers=workers(n // 10, lambda at: {"capacity": {f"d{at}": 1}}))


@case
def workers_x_labels(it: Coordinator, n: int) -> None:
    spec = network(n // 2, n // 2, lambda at: {"requires": {"host": str(at)}})
    preview(it, spec, workers=workers(n // 10, lambda at: {"labels": {"host": str(at)}}))


@case
def workers_x_groups(it: Coordinator, n: int) -> None:
    spec = network(n // 2, n // 2, lambda at: {"anti_affinity": f"g{at // 3}", "needs": {"cpu": 1}})
    preview(it, spec, workers=workers(n // 10, lambda at: {"labels": {"zone": str(at % 3)}, "capacity": {"cpu": 3}}))


@case
def workers_x_components(it: Coordinator, n: int) -> None:
    register(it, workers(n // 100, lambda at: {"labels": {} if at else {"component:c": "known"}}))
    preview(it, network(n, 4, lambda at: {"component": f"c{at}"}))


@case
def workers_x_standbys(it: Coordinator, n: int) -> None:
    register(it, workers(n // 100), serves_at_once=True, keeps_standbys=True)
    size = 4096 * n // LIMIT
    it.call("definition/apply", name="n", spec=network(size, size, device), options={"ownership": {"standbys": 4}})
    it.until(lambda: count(it, "replicas") == size)


@case
def stored_x_resources(it: Coordinator, n: int) -> None:
    """The leader plans for what is stored, also after a restart."""
    spec = network(n // 5, n // 5, device)
    spec["policy"]["strategy"] = "round-robin"
    it.call("network/apply", name="n", spec=spec)
    it.kill()
    it.start()
    register(it, workers(16))
    it.until(
        lambda: it.call("store/range", selector={"kind": "partition", "prefix": ""}, limit=1)["records"][0]["value"]["owner"]
    )
    it.call("partition/explain", partition="n/0")
    it.call("partition/plan-balance")
    it.call("worker/what-if-lost", name="w0")
    it.call("network/plan-scale", name="n")
    it.call("partition/plan-merge", partitions=[f"n/{at}" for at in range(n // 10, n // 5)])


@case
def repartition_x_resources(it: Coordinator, n: int) -> None:
    it.call("network/apply", name="n", spec=network(n // 2, 1, device))
    it.call("partition/plan-split", partition="n/0", into=n // 4)
    preview(it, network(n, n // 2, device))


@case
def drawing_x_connections(it: Coordinator, n: int) -> None:
    size = n // 4
    edges = ((at, at + step) for at in range(size) for step in (1, *range(22, 41)) if at + step < size)
    it.call("network/apply", name="n", spec=network(size, 1, cpu, edges))
    assert len(it.call("network/draw", name="n")["boxes"]) == size


@case
def tenants_x_resources_x_units(it: Coordinator, n: int) -> None:
    """Half of the tenants fill the pool, and the others then preempt them."""
    size = n // 100
    amount = {f"r{at}": 1 for at in range(63)}
    tenants = {f"t{at}": {"guarantee": dict.fromkeys([*amount, "gpu"], at % 2 * 2)} for at in range(size)}
    units = {"gpu": {"names": [str(at) for at in range(size)]}}
    it.call("pool/create", name="p", capacity=dict.fromkeys(amount, size), units=units, tenants=tenants, grace_ms=3_600_000)
    for parity in range(2):
        leases = [{"pool": "p", "tenant": name, "amount": {"gpu": 1, **amount}} for name in list(tenants)[parity::2] * 2]
        ids = sessions(it, len(leases))
        it.call_all("pool/enqueue", [{"request": one, "session": ids[at]} for at, one in enumerate(leases)])
    assert it.call("pool/list-waits", pool="p")["waits"]
