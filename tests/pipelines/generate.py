"""Derives a scenario from a seed. Pure."""

import json
from collections.abc import Callable
from dataclasses import replace
from random import Random

from scenario import DRAINING, SOURCE, SOURCES, Event, Message, Node, Poison, Scenario, Source

# Any number with which `test_generate.py` passes.
SALT = 10563
# More than a dead-letter queue holds by default.
LONG_OUTAGE_MESSAGES = 1050
STATELESS = ("rust", "line", "python")
STATEFUL = ("rust-state", "line-state", "python-state")
TIMERS = ("rust-timer", "line-timer", "python-timer")
KEEPERS = ("line-keeper", "python-keeper")
RULES = ("stock", "unique", "join")
SINKS = ("file-sink", "http-sink", "nats-sink")
BATCHES = ("rust-batch", "command-batch", "python-batch")
# Each node with its inputs.
TOPOLOGIES = {
    "chain": {"stage1": SOURCE, "stage2": "stage1", "stage3": "stage2", "sink1": "stage3"},
    "fan-out": {"stage1": SOURCE, "stage2": "stage1", "stage3": "stage1", "sink1": "stage2", "sink2": "stage3"},
    "diamond": {"stage1": SOURCE, "stage2": "stage1", "stage3": "stage1", "stage4": "stage2 stage3", "sink1": "stage4"},
    "keyed": {"stage1": SOURCE, "stage2": "stage1", "shard1": "stage2", "sink1": "shard1"},
}
# Relative frequencies, where the event is possible. Stalls are rare because each waits for an alert.
EVENTS = {
    "kill": 10,
    "stop": 5,
    "move": 5,
    "rescale": 3,
    "reshard": 12,
    "reapply": 3,
    "suspend": 3,
    "kill-broker": 8,
    "retarget": 25,
    "insert": 8,
    "remove": 16,
    "reroute": 16,
    "rename": 6,
    "old-code": 3,
    "quota": 4,
    "outage": 5,
    "rename-input": 12,
    "truncate-input": 12,
    "rename-output": 2,
    "stall-hang": 0.6,
    "stall-retry": 0.6,
    "stall-outage": 1,
}
KEYS = ("k0", "k1", "k2", "k3", "a/b c", "ключ", "17")
PAYLOADS: dict[str, Callable[[bytes, Random], bytes]] = {
    "plain": lambda label, _: label,
    "unicode": lambda label, _: label + "é\u2028\u0085\ufeff🙂".encode(),
    "latin1": lambda label, _: label + b"caf\xe9 \xff",
    "control": lambda label, _: b" " + label + b'\x00\t\r\x1b"\\ ',
    "numbers": lambda label, rng: b'["%s",%s]' % (label, json.dumps([2**70 + 1, *(rng.random() for _ in range(30))]).encode()),
    "nested": lambda label, _: b'["%s",%s]' % (label, b"[" * 200 + b"]" * 200),
    "not-json": lambda label, _: b'{"label":"%s","value":NaN' % label,
    "reply": lambda label, _: b'{"done":1,"label":"%s","out":null}' % label,
    "large": lambda label, _: label + b"x" * 300_000,
    "long-key": lambda label, _: label,
    "oversized": lambda label, rng: label + b"x" * rng.choice((1 << 20, 18 << 20)),
}


def generate(seed: int) -> Scenario:
    """Consecutive seeds cycle through the sources and topologies, and odd ones have TLS. The rest is random."""
    rng = Random(SALT + seed)
    source = list(SOURCES.values())[seed % len(SOURCES)]
    topology = list(TOPOLOGIES)[(seed % len(SOURCES) + seed // len(SOURCES)) % len(TOPOLOGIES)]
    has_keys = topology == "keyed" or rng.random() < 0.75
    assigns_keys = has_keys and not source.has_keys
    nodes = tuple(
        _node(rng, name, tuple(inputs.split()), assigns_keys and inputs == SOURCE)
        for name, inputs in TOPOLOGIES[topology].items()
    )
    # A keeper's result depends on the order of its messages, and on which of them arrive.
    nodes = tuple(_keeper(rng, it) if has_keys and source.acknowledges and _has_one_order(it, nodes) else it for it in nodes)
    nodes += tuple(_collector(rng, it) for it in nodes if it.has_timers or it.rule)
    detour = first_detour = rng.choice(_detours(source, nodes)) if rng.random() < 0.4 else ""
    count = rng.choice((0, 1, 1, 2, 2, 2, 3)) if source.is_live else 1
    wave_size = rng.randint(60, 100) // (count + 1)
    events: list[Event] = []
    for wave in range(count):
        event = _event(rng, (source, detour), nodes, events, wave * wave_size + rng.randrange(2, wave_size - 2))
        if event.kind in ("insert", "remove", "reroute", "old-code"):
            detour = "" if detour == event.node else event.node
        events.append(event)
    messages = []
    for number in range(wave_size * (count + 1)):
        messages.append(_message(rng, number, rng.choice(KEYS) if has_keys else "", "plain", number // wave_size))
    _add_awkward(rng, source, nodes, events, messages)
    window, workers = rng.choice((8, 40, 1000)), rng.randint(1, 2)
    retries_failed = rng.random() < 0.6
    has_tls = seed % 2 == 1
    scenario = Scenario(
        source, topology, nodes, tuple(messages), tuple(events), window, workers, retries_failed, has_tls, first_detour
    )
    # It costs ten times the messages, so most seeds go without. A source without keys can have it in fewer networks.
    is_chosen = seed % 3 == 0 or (seed % 3 == 1 and not source.has_keys)
    return _with_long_outage(rng, scenario) if source.is_live and is_chosen else scenario


def _with_long_outage(rng: Random, scenario: Scenario) -> Scenario:
    sinks = [it.name for it in scenario.nodes if it.component == "http-sink"]
    keys = KEYS if scenario.messages[0].key else ("",)
    # Each message sets a timer, and one key can have at most 1,000. The others would fail before they reach the sink.
    has_too_many_timers = len(keys) == 1 and any(it.has_timers for it in scenario.nodes)
    if not sinks or has_too_many_timers:
        return scenario
    first, wave = len(scenario.messages), len(scenario.events) + 1
    more = [_message(rng, first + it, rng.choice(keys), "plain", wave) for it in range(LONG_OUTAGE_MESSAGES)]
    return replace(scenario, messages=(*scenario.messages, *more), failing_sink=rng.choice(sinks))


def _node(rng: Random, name: str, inputs: tuple[str, ...], assigns_keys: bool) -> Node:
    if name.startswith("sink"):
        component = rng.choice(SINKS)
    elif assigns_keys:
        component = rng.choice((*STATELESS, *STATEFUL, "rust-batch", "python-batch"))
    else:
        # Timers, like state, do not follow a key to another target.
        timers = () if name.startswith("shard") else TIMERS
        component = rng.choice((*STATELESS, *STATEFUL, *STATEFUL, *timers, *BATCHES, "command-batch", "command-batch"))
    # Messages have no order until they have keys, except on a single instance.
    instances = 1 if assigns_keys else rng.choice((1, 1, 2, 4))
    targets = rng.randint(2, 3) if name.startswith("shard") else 0
    node = Node(name, component, inputs, instances, targets, assigns_keys, rng.randrange(3))
    has_ttl = (node.has_state or node.has_timers) and rng.random() < 0.3
    return replace(node, shards=rng.choice((1, 1, 2, 3)) if _is_divisible(node) else 1, has_ttl=has_ttl)


def _has_one_order(node: Node, nodes: tuple[Node, ...]) -> bool:
    """Whether it is one process that gets each message once, with its key."""
    before = [it for it in nodes if it.name in node.inputs]
    return not (node.is_sink or node.targets or node.assigns_keys) and len(before) <= 1


def _keeper(rng: Random, node: Node) -> Node:
    return replace(node, component=rng.choice(KEEPERS), rule=rng.choice(RULES)) if rng.random() < 0.4 else node


def _detours(source: Source, nodes: tuple[Node, ...]) -> list[str]:
    """The nodes before which a step can be inserted. `network send` names the first one."""
    return [it.name for it in nodes if it.port == "out" and (source.name != "send" or SOURCE not in it.inputs)]


def _collector(rng: Random, node: Node) -> Node:
    """Counts what the timers of a node send, or what a keeper accepts."""
    name, component = node.name.replace("stage", "fired"), node.component.split("-")[0] + "-state"
    return Node(name, component, (node.name,), group=rng.randrange(3), port="fired")


def _is_divisible(node: Node) -> bool:
    """Whether it may have several instances or shards."""
    return not node.assigns_keys and node.component != "file-sink"


def _event(rng: Random, setting: tuple[Source, str], nodes: tuple[Node, ...], earlier: list[Event], held: int) -> Event:
    source, detour = setting
    subjects = {kind: _subjects(kind, source, nodes) for kind in EVENTS}
    others = [it for it in _detours(source, nodes) if it != detour]
    subjects |= {"insert": others * (not detour), "remove": [detour] * bool(detour), "reroute": others * bool(detour)}
    subjects["old-code"] = others
    [kind] = rng.choices(list(EVENTS), [weight if subjects[kind] else 0 for kind, weight in EVENTS.items()])
    name = rng.choice(subjects[kind])
    # Prefer a late gate: the stages before it have then handled messages that are not yet acknowledged.
    gates = _programmable(nodes)
    gate = name if kind.startswith("stall") else rng.choice([*gates, gates[-1]])
    value = 0
    if kind in ("rescale", "retarget", "reshard"):
        node = next(it for it in nodes if it.name == name)
        values = [{"rescale": node.instances, "retarget": node.targets, "reshard": node.shards}[kind]]
        values += [it.value for it in earlier if (it.kind, it.node) == (kind, name)]
        value = rng.choice([it for it in (1, 2, 3, 4) if it != values[-1]])
    elif kind.endswith("outage"):
        gate, value = name, rng.choice((0, 401, 429, 503))
    return Event(kind, name, gate, held, value, kind in DRAINING and rng.random() < 0.4)


def _subjects(kind: str, source: Source, nodes: tuple[Node, ...]) -> list[str]:
    """The nodes that an event can happen to."""
    match kind:
        case "kill" | "stop" | "move":
            return [it.name for it in nodes] + ([] if source.name == "send" else [SOURCE] * 3)
        case "rename-input" | "truncate-input":
            return [SOURCE] if source.name == "follow" else []
        case "rename-output":
            return [it.name for it in nodes if it.component == "file-sink"]
        case "outage" | "stall-outage":
            return [it.name for it in nodes if it.component == "http-sink"]
        case "rename":
            return [it.name for it in nodes if not it.targets and it.name in _detours(source, nodes)]
        case "retarget":
            return [it.name for it in nodes if it.targets]
        case "rescale":
            return [it.name for it in nodes if _is_divisible(it)]
        case "reshard":
            return [it.name for it in nodes if _is_divisible(it) for _ in range(3 if it.has_state or it.has_timers else 1)]
        case "kill-broker":
            sinks = [it.name for it in nodes if it.component == "nats-sink"]
            return [SOURCE] if source.name.startswith("jetstream") else sinks
        case "stall-hang":
            return [it.name for it in nodes if not it.is_sink and it.port == "out"]
        case "stall-retry":
            return [it.name for it in nodes if not it.is_sink and it.port == "out" and it.component != "command-batch"]
        case _:
            return [it.name for it in nodes if not it.is_sink]


def _programmable(nodes: tuple[Node, ...]) -> list[str]:
    """The nodes that can hold or refuse a message."""
    return [it.name for it in nodes if it.component not in ("file-sink", "nats-sink") and it.port == "out"]


def _message(rng: Random, number: int, key: str, kind: str, wave: int) -> Message:
    key = "k" * 5000 if kind == "long-key" else key
    return Message(number, key, PAYLOADS[kind](f"@{number}@{key}@".encode(), rng), kind, wave)


def _add_awkward(rng: Random, source: Source, nodes: tuple[Node, ...], events: list[Event], messages: list[Message]) -> None:
    """Changes a few messages. The runner waits for held messages and for the last of each wave, so those stay plain."""
    reserved = {it.held for it in events} | set({it.wave: it.number for it in messages}.values())
    free = [it for it in messages if it.number not in reserved]
    rng.shuffle(free)
    possible = {"oversized": source.accepts_oversized, "long-key": bool(messages[0].key)}
    for kind in rng.sample([it for it in PAYLOADS if possible.get(it, True)], rng.randint(0, 4)):
        old = free.pop()
        messages[old.number] = _message(rng, old.number, old.key, kind, old.wave)
    for old in free[: rng.choice((0, 0, 1, 4))]:
        # A retried message has no place in a keeper's serial run.
        is_cured = rng.random() < 0.5 and not any(it.rule for it in nodes)
        poison = Poison(rng.choice(_programmable(nodes)), rng.choice(("refuse", "crash")), is_cured)
        # An alert about dead letters must not pass for the alert about a stall.
        if not any(it.kind.startswith("stall") and it.node == poison.node for it in events):
            messages[old.number] = replace(old, poison=poison)
