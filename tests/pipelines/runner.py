"""Runs one scenario on real processes and passes the observations to the oracle.

Besides the oracle's rules, the runner reports:

    stalled   the pipeline stopped although the scenario does not block it
    silent    the scenario blocks a process, and no alert names the network and the process
    crash     a worker or the coordinator exited unexpectedly
    reverted  a job with old code has undone a change of the network
    stranded  the cluster has applied a network file that renames a process with state or an offset
    command   a CLI call failed
"""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import observe
import oracle
from cluster import Cluster, Programs, RunError
from events import disturb, fail_for_long, rename_in_file
from oracle import Violation
from pipeline import Pipeline
from scenario import NETWORK, Scenario


def run(scenario: Scenario, programs: Programs, directory: Path, cancelled: threading.Event) -> list[Violation]:
    with ThreadPoolExecutor(1) as feeder, ExitStack() as cleanup:
        try:
            return _play(Pipeline(scenario, Cluster(programs, directory, cleanup, scenario.has_tls), feeder, cancelled))
        except RunError as error:
            return [Violation(*error.args)]


def _play(pipeline: Pipeline) -> list[Violation]:
    scenario = pipeline.scenario
    for message in scenario.messages:
        if message.poison:
            pipeline.fault(message.poison.node, message.number).write_text(message.poison.fault)
    for event in scenario.events:
        pipeline.fault(event.gate, event.held).write_text("retry" if event.kind == "stall-retry" else "hold")
    pipeline.start()
    for wave, event in enumerate(scenario.events):
        pipeline.feed(wave)
        disturb(pipeline, event)
    pipeline.feed(len(scenario.events))
    violations = _drain(pipeline)
    if not violations and scenario.failing_sink:
        fail_for_long(pipeline)
        violations = _drain(pipeline)
    if not violations and scenario.retries_failed:
        violations = _retry(pipeline)
    if not violations:
        rename_in_file(pipeline)
    return violations


def _retry(pipeline: Pipeline) -> list[Violation]:
    scenario = pipeline.scenario
    pipeline.retried = observe.dead_letters(pipeline.cluster)
    if not pipeline.retried:
        return []
    for message in scenario.messages:
        if message.poison and message.poison.is_cured:
            pipeline.fault(message.poison.node, message.number).unlink()
    pipeline.note("retrying failed messages")
    failed = ("network", "failed", NETWORK)
    running = {it["process"].split("--shard-")[0] for it in pipeline.cluster.call("network", "top", NETWORK)}
    # What a keyed target had refused before it was removed goes to the first target, which always stays.
    for removed in sorted({it["process"] for it in pipeline.cluster.call(*failed)} - running):
        pipeline.cluster.call(*failed, "--process", removed, "--retry", "--to", removed.split("-")[0] + "-0", ok=(0, 1))
    # 1: some messages have failed again, which the oracle judges.
    pipeline.cluster.call(*failed, "--retry", ok=(0, 1))
    return _drain(pipeline)


def _drain(pipeline: Pipeline) -> list[Violation]:
    """Waits until every message is accounted for, and returns the verdict."""
    violations: list[Violation] = []
    progress = -1
    scenario = pipeline.scenario
    if scenario.source.is_live:
        scenario = replace(scenario, messages=scenario.messages[: len(pipeline.fed)])

    def is_drained() -> bool:
        nonlocal violations, progress
        before, progress = progress, pipeline.progress()
        # A quiet interval lets late duplicates arrive, and saves CLI calls while messages are flowing.
        if progress != before:
            return False
        violations = oracle.check(scenario, pipeline.observed())
        return not any(it.rule in oracle.EVENTUAL for it in violations)

    pipeline.await_fed()
    if not pipeline.wait(is_drained, 1):
        pipeline.note(f"not drained; alerts: {observe.alerts(pipeline.cluster)}")
    return violations
