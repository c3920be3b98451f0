"""`far rates`: puts and gets per second, and their latency as a multiple of the floor that the delays impose."""

import argparse
import contextlib
import statistics
from dataclasses import dataclass

from far_clusters import Delays, Far, FarEtcd

CLIENTS = (1, 16, 256)
HEAD = "| what | system | per second | to etcd | p50, ms | p99, ms | p50 to floor |\n| --- | --- |" + " ---: |" * 5


@dataclass(frozen=True)
class Variant:
    """A cluster, and whether it gets unary RPCs or the requests of Quorate's library."""

    cluster: Far
    is_unary: bool

    @property
    def name(self) -> str:
        return f"{self.cluster.name}, {'unary' if self.is_unary else 'library'}"

    def load(self, operation: str, clients: int, total: int) -> dict[str, float]:
        # A load of gets first writes every key, so many keys would take longer than the sample.
        keys = 1000 if operation == "put" else 4 * clients
        options = ["--clients", str(clients), "--keys", str(keys), "--warmup", str(8 * clients)]
        return self.cluster.load([operation, *options], total, self.is_unary)


def floor_ms(operation: str, delays: Delays) -> float:
    """A round trip from the client to the leader, and one from there to a majority. A put also needs one fsync."""
    return 2 * delays.round_trip_ms + (delays.fsync_ms if operation == "put" else 0)


def take_samples(
    variants: list[Variant], operation: str, clients: int, arguments: argparse.Namespace
) -> dict[Variant, list[dict[str, float]]]:
    # The loads take a number of requests, not a duration. The latest rate converts one into the other.
    rates = {variant: variant.load(operation, clients, 50 + 10 * clients)["ops_per_second"] for variant in variants}
    samples: dict[Variant, list[dict[str, float]]] = {variant: [] for variant in variants}
    for number in range(arguments.rounds):
        first = number % len(variants)
        for variant in variants[first:] + variants[:first]:
            sample = variant.load(operation, clients, max(clients, round(rates[variant] * arguments.seconds)))
            rates[variant] = sample["ops_per_second"]
            samples[variant].append(sample)
    return samples


def print_rows(what: str, samples: dict[Variant, list[dict[str, float]]], floor: float) -> None:
    def median(variant: Variant, field: str) -> float:
        return statistics.median(sample[field] for sample in samples[variant])

    etcd = next(variant for variant in samples if isinstance(variant.cluster, FarEtcd))
    for variant, own in samples.items():
        rates = [sample["ops_per_second"] for sample in own]
        rate = statistics.median(rates)
        p50_ms = median(variant, "p50_us") / 1000
        cells = [what, variant.name, f"{rate:,.0f} ({min(rates):,.0f} to {max(rates):,.0f})"]
        cells += [f"{rate / median(etcd, 'ops_per_second'):.2f}", f"{p50_ms:.1f}", f"{median(variant, 'p99_us') / 1000:.1f}"]
        cells.append(f"{p50_ms / floor:.2f}" if floor else "")
        print(f"| {' | '.join(cells)} |", flush=True)


def measure(kinds: list[type[Far]], arguments: argparse.Namespace) -> None:
    delays = Delays(arguments.round_trip_ms, arguments.fsync_ms)
    with contextlib.ExitStack() as stack:
        variants = []
        for kind in kinds:
            cluster = stack.enter_context(kind.delayed(delays))
            if kind is not FarEtcd:
                variants.append(Variant(cluster, is_unary=False))
            variants.append(Variant(cluster, is_unary=True))

        print(f"Round trip {delays.round_trip_ms:g} ms, fsync {delays.fsync_ms:g} ms.", end=" ")
        print(
            f"Floor: {floor_ms('put', delays):g} ms for a put, {floor_ms('get', delays):g} ms for a get.\n\n{HEAD}", flush=True
        )
        for operation in ("put", "get"):
            for clients in CLIENTS:
                what = f"{operation}s, {clients} client{'s' if clients > 1 else ''}"
                print_rows(what, take_samples(variants, operation, clients, arguments), floor_ms(operation, delays))
