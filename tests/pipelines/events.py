"""Carries out the events of a scenario. To add one, list it in `generate.EVENTS` and handle it in `_begin`."""

import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace

import config
import observe
from cluster import RunError, Worker
from oracle import number_of
from pipeline import LINGER_S, Pipeline
from scenario import DRAINING, NETWORK, SOURCE, Event, Node, shard_names
from sinks import REFUSAL


def disturb(pipeline: Pipeline, event: Event) -> None:
    """Begins an event while its message is held, releases the message, and waits for the event to complete."""
    pipeline.await_arrival(event.gate, event.held)
    time.sleep(LINGER_S)
    pipeline.note(str(event))
    with ExitStack() as after_release:
        _begin(pipeline, event, after_release)
        time.sleep(LINGER_S)
        pipeline.fault(event.gate, event.held).unlink()
    pipeline.await_running()


def fail_for_long(pipeline: Pipeline) -> None:
    """A sink refuses the last wave until its dead-letter queue is full. The operator then repairs it, and retries."""
    scenario, cluster = pipeline.scenario, pipeline.cluster
    name, wave = scenario.failing_sink, len(scenario.events) + 1
    numbers = {it.number for it in scenario.messages if it.wave == wave}
    progress = -1

    def is_blocked_or_done() -> bool:
        nonlocal progress
        before, progress = progress, pipeline.progress()
        if progress != before:
            return False
        refused = {number_of(it.data) for it in pipeline.servers[name].deliveries()}
        return numbers <= refused | pipeline.uncertain() or any(
            name in it and "queue is full" in it for it in observe.alerts(cluster)
        )

    pipeline.note(f"{name} responds {REFUSAL}")
    pipeline.servers[name].outage = REFUSAL
    pipeline.feed(wave)
    if not pipeline.wait(is_blocked_or_done, 1):
        raise RunError("silent", f"no alert says that the queue of {name} is full; alerts: {observe.alerts(cluster)}")
    pipeline.servers[name].outage = None
    # 1: a poisoned message has failed again.
    cluster.call("network", "failed", NETWORK, "--process", pipeline.nodes[name].processes[0], "--retry", ok=(0, 1))


def rename_in_file(pipeline: Pipeline) -> None:
    """Gives a source with an offset, and then a process with state, a new id in the network file. Both must be refused."""
    cluster, prefix = pipeline.cluster, f"networks/{NETWORK}/position/"
    sources = [it["key"].removeprefix(prefix) for it in cluster.call("kv", "list", prefix) if len(it["value"].split()) > 2]
    counters = sorted({it.process for saved in observe.saved(cluster).values() for it in saved})
    network = config.toml(pipeline.network())
    for process in sources[:1] + counters[:1]:
        (pipeline.directory / "renamed.toml").write_text(network.replace(f'"{process}"', '"renamed1"'))
        try:
            cluster.call("network", "apply", "renamed.toml", "--name", NETWORK)
        except RunError as error:
            if f"lacks process {process}," not in error.args[1]:
                raise
        else:
            raise RunError("stranded", f"the cluster has applied a new id for {process}, without what it has stored")


def _begin(pipeline: Pipeline, event: Event, after_release: ExitStack) -> None:
    match event.kind:
        case "kill" | "stop" | "move":
            _evict(pipeline, event, after_release)
        case "rescale":
            pipeline.apply(replace(pipeline.nodes[event.node], instances=event.value))
        case kind if kind in DRAINING:
            _change(pipeline, event, after_release)
        case "quota":
            _reach_quota(pipeline, after_release)
        case "reshard":
            pipeline.apply(replace(pipeline.nodes[event.node], shards=event.value))
        case "suspend":
            _suspend(pipeline, after_release)
        case "kill-broker" if pipeline.broker:
            pipeline.broker.kill()
            after_release.callback(pipeline.broker.start)
            after_release.callback(time.sleep, LINGER_S)
        case "reapply":
            pipeline.apply(replace(pipeline.nodes[event.node], group=(pipeline.nodes[event.node].group + 1) % 3))
        case "outage" | "stall-outage":
            pipeline.servers[event.node].outage = event.value
            after_release.callback(_end_outage, pipeline, event)
        case "stall-hang" | "stall-retry":
            _await_alert(pipeline, event)
        case "rename-output":
            pipeline.files[event.node].rotate()
        case "rename-input":
            pipeline.await_fed()
            (pipeline.directory / "input").rename(pipeline.directory / f"input.{event.held}")
        case "truncate-input":
            after_release.callback(_truncate_input, pipeline, event)
        case _:
            raise ValueError(f"unknown event {event.kind}")


def _evict(pipeline: Pipeline, event: Event, after_release: ExitStack) -> None:
    """Takes a process away from its worker, with a spare worker ready."""
    node = pipeline.nodes.get(event.node)
    process = shard_names(node.processes[0], node.shards)[-1] if node else SOURCE
    [spare] = pipeline.add_workers(node.runtime if node else pipeline.scenario.source.runtime)
    host = pipeline.require(f"{process} to run", lambda: pipeline.host(process))
    if event.kind == "move":
        if host is not spare:

            def has_moved() -> bool:
                # Repeated, because the balancer may have begun to move the partition, and then cancelled that.
                if not (is_stopped := ("stopped", process) in host.history()):
                    _move(pipeline, host, spare)
                return is_stopped

            _move(pipeline, host, spare)
            after_release.callback(pipeline.require, f"{process} to move", has_moved)
        return
    if host is spare:
        pipeline.add_workers(host.runtime)
    host.is_retired = True
    if event.kind == "kill":
        host.process.kill()
        host.process.wait()
    else:
        host.process.terminate()
        after_release.callback(pipeline.require, f"{host.name} to exit", lambda: host.process.poll() is not None)


def _change(pipeline: Pipeline, event: Event, after_release: ExitStack) -> None:
    """Begins a change that must wait for the held message."""
    node, background = pipeline.nodes[event.node], after_release.enter_context(ThreadPoolExecutor(1))
    if event.kind == "old-code":
        shutil.copy(pipeline.directory / f"{NETWORK}.toml", pipeline.directory / "old.toml")
        _run_old_code(pipeline)
        after_release.callback(_check_old_code, pipeline)
    if event.follows_kill:
        entry = pipeline.scenario.nodes[0].name if pipeline.scenario.source.name == "send" else SOURCE
        _evict(pipeline, replace(event, kind="kill", node=entry), after_release)
    if event.kind == "rename":
        renamed = pipeline.nodes[node.name] = replace(node, suffix="-8" if node.suffix == "-9" else "-9")
        done = background.submit(pipeline.cluster.call, "network", "rename", NETWORK, *node.processes, *renamed.processes)
    elif event.kind == "retarget":
        done = background.submit(_retarget, pipeline, node, event.value)
    else:
        pipeline.detour = "" if pipeline.detour == node.name else node.name
        done = background.submit(pipeline.apply)
    after_release.callback(done.result)


def _retarget(pipeline: Pipeline, node: Node, targets: int) -> None:
    """The cluster may refuse this only for targets with state. If it does not, the oracle sees what became of the state."""
    try:
        pipeline.apply(replace(node, targets=targets))
    except RunError as error:
        if not (node.has_state and "start from zero" in error.args[1]):
            raise
        pipeline.nodes[node.name] = node


def _run_old_code(pipeline: Pipeline) -> None:
    cluster = pipeline.cluster
    name = f"job{len(list(pipeline.directory.glob('job*.log')))}"
    who = cluster.security.admin if cluster.security else {}
    job = cluster.spawn(name, [cluster.programs.python, "-m", "programs.deploy", "old.toml"], who)
    log = pipeline.directory / f"{name}.log"
    pipeline.require("the job to apply its network", lambda: job.poll() is not None or "registered" in log.read_text())
    if job.poll() is not None:
        raise RunError("crash", f"{name} exited with {job.returncode}")
    job.terminate()
    job.wait()


def _check_old_code(pipeline: Pipeline) -> None:
    def generation() -> object:
        return pipeline.cluster.call("network", "get", NETWORK)[0]["generation"]

    before = generation()
    _run_old_code(pipeline)
    if generation() != before or pipeline.cluster.call("kv", "list", f"networks/{NETWORK}/deploy/pending"):
        raise RunError("reverted", "a restart of the job with the former network has applied it again")


def _reach_quota(pipeline: Pipeline, after_release: ExitStack) -> None:
    """Leaves no space for a while."""
    cluster = pipeline.cluster
    who = cluster.security.admin if cluster.security else {}
    cluster.call("quota", "set", "1", "--network", NETWORK, who=who)
    after_release.callback(cluster.call, "quota", "reset", "--network", NETWORK, who=who)
    after_release.callback(time.sleep, 2)


def _move(pipeline: Pipeline, host: Worker, spare: Worker) -> None:
    rows = pipeline.cluster.call("partition", "list", "--network", NETWORK)
    if partitions := [it["id"] for it in rows if it.get("owner") == host.name and it["state"] == "assigned"]:
        pipeline.cluster.call("partition", "move", *partitions, "--to", spare.name)


def _suspend(pipeline: Pipeline, after_release: ExitStack) -> None:
    """Resets what a removed process has left. That restarts all others, and must not change their results."""
    pipeline.cluster.call("kv", "put", f"networks/{NETWORK}/state/removed/key", "0")
    background = after_release.enter_context(ThreadPoolExecutor(1))
    after_release.callback(background.submit(pipeline.cluster.call, "network", "reset", NETWORK, "removed").result)


def _end_outage(pipeline: Pipeline, event: Event) -> None:
    if event.kind == "stall-outage":
        _await_alert(pipeline, event)
    else:
        time.sleep(1)
    pipeline.servers[event.node].outage = None


def _truncate_input(pipeline: Pipeline, event: Event) -> None:
    """Truncation destroys unread lines whatever the reader does, so it waits until the last one was read."""
    pipeline.await_arrival(pipeline.scenario.nodes[0].name, max(pipeline.fed))
    shutil.copy(pipeline.directory / "input", pipeline.directory / f"input.{event.held}")
    (pipeline.directory / "input").write_bytes(b"")


def _await_alert(pipeline: Pipeline, event: Event) -> None:
    def is_raised() -> bool:
        return any(NETWORK in it and event.node in it for it in observe.alerts(pipeline.cluster))

    if not pipeline.wait(is_raised, 2) and event.held not in pipeline.uncertain() and not pipeline.has_failed(event.held):
        raise RunError("silent", f"no alert names {NETWORK} and {event.node}; alerts: {observe.alerts(pipeline.cluster)}")
