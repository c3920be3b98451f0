"""A running pipeline: its source, sinks and workers, and the conditions that one can wait for.

A wait fails only after `PATIENCE_S` without any progress. Progress is finite, so every wait is bounded.
"""

import shutil
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import TypeVar

import config
import observe
import oracle
from broker import Broker
from cluster import Cluster, RunError, Worker
from oracle import DeadLetter, Observed
from scenario import DRAINING, NETWORK, SOURCE, Node, Scenario, shard_names
from sinks import FileSink, HttpSink, NatsSink
from sources import driver

# Alerts are due within 30 s. Only time spent sleeping counts, so a loaded machine gets longer still.
PATIENCE_S = 45
# Lets messages pile up behind a held one, and workers notice an event. No rule depends on it.
LINGER_S = 0.4

T = TypeVar("T")


class Pipeline:
    def __init__(self, scenario: Scenario, cluster: Cluster, feeder: ThreadPoolExecutor, cancelled: threading.Event) -> None:
        self.scenario, self.cluster, self.feeder, self.cancelled = scenario, cluster, feeder, cancelled
        self.directory = cluster.directory
        for name in ("trace", "faults"):
            (self.directory / name).mkdir()
        # Releases whatever is still held.
        cluster.cleanup.callback(shutil.rmtree, self.directory / "faults")
        self.broker = broker = Broker(cluster) if scenario.needs_broker else None
        self.source = driver(scenario.source.name, cluster, broker)
        self.files = {it.name: FileSink(cluster, it.name) for it in scenario.nodes if it.component == "file-sink"}
        self.servers = {it.name: HttpSink(cluster, it.name) for it in scenario.nodes if it.component == "http-sink"}
        streams = {it.name: NatsSink(broker, it.name) for it in scenario.nodes if broker and it.component == "nats-sink"}
        self.sinks: dict[str, FileSink | HttpSink | NatsSink] = {**self.files, **self.servers, **streams}
        # As last applied.
        self.nodes = {it.name: it for it in scenario.nodes}
        self.detour = scenario.detour
        self.feeding: Future[None] = feeder.submit(lambda: None)
        self.fed: set[int] = set()
        self.at_risk: set[int] = set()
        self.source_starts = 1
        self.retried: list[DeadLetter] = []

    def start(self) -> None:
        scenario = self.scenario
        sinks = {name: it.table for name, it in self.sinks.items()}
        source = {"source": self.source.table, **self.source.options} if self.source.table else None
        components = config.components(self.cluster.programs.python, source, sinks)
        (self.directory / "components.toml").write_text(config.toml(components))
        if not scenario.source.is_live:
            self.source.feed(scenario.messages)
        runtimes = {scenario.source.runtime, *(it.runtime for it in scenario.nodes)}
        self.add_workers(*sorted(runtimes), *["cli"] * (scenario.cli_workers - 1))
        self.apply()
        self.await_running()

    def feed(self, wave: int) -> None:
        if self.scenario.source.is_live:
            self.await_fed()
            messages = [it for it in self.scenario.messages if it.wave == wave]
            self.fed.update(it.number for it in messages)
            self.feeding = self.feeder.submit(self.source.feed, messages)

    def apply(self, *changed: Node) -> None:
        self.nodes.update({it.name: it for it in changed})
        (self.directory / f"{NETWORK}.toml").write_text(config.toml(self.network()))
        self.cluster.call("network", "apply", f"{NETWORK}.toml")

    def network(self) -> config.Table:
        return config.network(replace(self.scenario, nodes=tuple(self.nodes.values()), detour=self.detour))

    def add_workers(self, *runtimes: str) -> list[Worker]:
        workers = [self.cluster.start_worker(it) for it in runtimes]
        self.require("workers to register", lambda: all(it.said("registered") for it in workers))
        return workers

    def host(self, process: str) -> Worker | None:
        return next((it for it in self.cluster.workers if process in it.running()), None)

    def fault(self, node: str, number: int) -> Path:
        return self.directory / f"faults/{node}.{number}"

    def observed(self) -> Observed:
        # Results are read before whatever may excuse them.
        deliveries = {name: it.deliveries() for name, it in self.sinks.items()}
        saved = observe.saved(self.cluster)
        traces = {name: observe.trace(self.cluster, name) for name in self.nodes}
        failed = observe.dead_letters(self.cluster)
        only_drains = all(it.kind in DRAINING for it in self.scenario.events)
        has_restarts = any(
            it.is_retired or it.lost_session() or (not only_drains and "stopped" in dict(it.history()))
            for it in self.cluster.workers
        )
        kept = {it.name: observe.kept(self.cluster, it.processes[0]) for it in self.nodes.values() if it.has_timers}
        return Observed(deliveries, saved, traces, failed, self.retried, self.uncertain(), has_restarts, kept)

    def uncertain(self) -> set[int]:
        """The messages that the source has not acknowledged. All others must be accounted for."""
        if not self.scenario.source.acknowledges:
            starts = sum(it.history().count(("started", SOURCE)) for it in self.cluster.workers)
            if starts > self.source_starts:
                self.source_starts = starts
                self.at_risk |= self.fed - self.complete()
        return self.at_risk | self.source.unacknowledged

    def complete(self) -> set[int | None]:
        """The messages that have certainly passed every node. Behind a join, one arrival does not prove that."""
        if any(len(it.inputs) > 1 for it in self.scenario.nodes):
            return set()
        arrived = [{oracle.number_of(it.data) for it in sink.deliveries() if it.is_accepted} for sink in self.sinks.values()]
        return set.intersection(*arrived)

    def await_fed(self) -> None:
        self.require("the source to take its messages", self.feeding.done)
        self.feeding.result()

    def await_running(self) -> None:
        shards = [name for it in self.network()["processes"] for name in shard_names(it["id"], it.get("shards", 1))]
        self.require("all processes to run", lambda: all(map(self.host, shards)))

    def await_arrival(self, node: str, number: int) -> None:
        def has_arrived() -> bool:
            return number in self.uncertain() or any(it == number for _, it in observe.trace(self.cluster, node))

        # The oracle judges a message that has failed instead.
        self.note(f"waiting for message {number} at {node}")
        if not self.wait(has_arrived) and not self.has_failed(number):
            raise self.stalled(f"message {number} at {node}")

    def has_failed(self, number: int) -> bool:
        return any(oracle.number_of(it.data) == number for it in observe.dead_letters(self.cluster))

    def require(self, what: str, attempt: Callable[[], T | None]) -> T:
        self.note(f"waiting for {what}")
        if result := self.wait(attempt):
            return result
        raise self.stalled(what)

    def stalled(self, what: str) -> RunError:
        return RunError("stalled", f"no progress while waiting for {what}; alerts: {observe.alerts(self.cluster)}")

    def wait(self, attempt: Callable[[], T | None], interval_s: float = 0.1) -> T | None:
        """Returns the first true result, or None once there has been no progress for too long."""
        idle_s, progress = 0.0, self.progress()
        while idle_s < PATIENCE_S:
            self.cluster.supervise()
            result = attempt()
            self.uncertain()
            if result:
                return result
            if self.cancelled.wait(interval_s):
                raise InterruptedError
            before, progress = progress, self.progress()
            idle_s = idle_s + interval_s if progress == before else 0
        return None

    def progress(self) -> int:
        return sum(len(set(observe.trace(self.cluster, name))) for name in self.nodes)

    def note(self, text: str) -> None:
        with (self.directory / "runner.log").open("a") as log:
            log.write(f"{datetime.now(UTC).isoformat()} {text}\n")
