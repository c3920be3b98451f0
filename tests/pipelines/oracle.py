"""Checks what was observed against the documented guarantees. Pure, and independent of the product's code.

For each message and node, the topology and the dead-letter queue give the least and the most copies that may pass
(a diamond delivers two). Sinks and saved state are compared with those bounds. A node with timers sends one output
for each copy when its timer fires, to a node with state: that count shows whether each timer took effect once. A keeper's
state and the messages that it accepts are compared with a serial run of each key.

    lost         an acknowledged message is at every sink, or listed as failed on the way there
    undercount   saved state contains every message that passed
    overcount    ... and contains it once
    split        the state of a key is in one process
    serial       a keeper has the state that handling each key's messages once and in order gives
    kept         once its timers have fired, a process has neither state nor timers in the store
    duplicate    a sink gets a message again only after a process was restarted, and a JetStream stream never does
    id-changed   a redelivered message keeps its Idempotency-Key
    id-reused    no other message has that Idempotency-Key
    order        the first deliveries of messages with equal keys are in order
    key          a message keeps its key
    payload      a message keeps its data, also in the dead-letter queue
    collateral   only a message that is at fault fails
"""

import json
import re
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field

from programs.step import decide
from scenario import SOURCE, Message, Node, Scenario

# The rules that hold only once the pipeline has drained.
EVENTUAL = ("lost", "undercount", "serial", "kept")


@dataclass(frozen=True)
class Violation:
    rule: str
    detail: str


@dataclass(frozen=True)
class Delivery:
    """A line in a file, a POST with its `Message-Key` and `Idempotency-Key`, or a message in a stream with its headers."""

    data: bytes
    key: str | None = None
    id: str | None = None
    is_accepted: bool = True
    # Whether the response makes the message fail.
    is_refused: bool = False


@dataclass(frozen=True)
class DeadLetter:
    node: str
    data: bytes
    why: str = ""


@dataclass(frozen=True)
class Saved:
    """One occurrence of a message in saved state."""

    process: str
    key: str
    number: int


@dataclass
class Observed:
    """Dictionaries are indexed by node, and their lists are in order of arrival."""

    deliveries: dict[str, list[Delivery]] = field(default_factory=dict)
    saved: dict[str, list[Saved]] = field(default_factory=dict)
    # Process and message number of every call of a handler.
    traces: dict[str, list[tuple[str, int]]] = field(default_factory=dict)
    failed: list[DeadLetter] = field(default_factory=list)
    # What was listed before `network failed --retry`.
    retried: list[DeadLetter] = field(default_factory=list)
    # Messages that the source did not acknowledge.
    uncertain: set[int] = field(default_factory=set)
    # Whether any process was stopped or lost.
    has_restarts: bool = False
    # The store's keys for the state and timers of the nodes with timers.
    kept: dict[str, list[str]] = field(default_factory=dict)


def number_of(data: bytes) -> int | None:
    found = re.search(rb"@(\d+)@", data[:64])
    return int(found[1]) if found else None


def check(scenario: Scenario, observed: Observed) -> list[Violation]:
    found = list(_dead_letters(scenario, observed))
    arrived: dict[tuple[str, int | None], list[Delivery]] = defaultdict(list)
    for name, deliveries in observed.deliveries.items():
        for delivery in deliveries:
            arrived[name, number_of(delivery.data)].append(delivery)
    # By keeper and key. None: it is not known which messages have arrived.
    states: dict[str, dict[str, str | None]] = {it.name: {} for it in scenario.nodes if it.rule}
    counts = Counter((name, it.number) for name, saved in observed.saved.items() for it in saved)
    failed, retried = _nodes_by_message(observed.failed), _nodes_by_message(observed.retried)
    for message in scenario.messages:
        failures = _failures(message, failed[message.number], retried[message.number])
        for node, least, most in _bounds(scenario, observed, message, failures, states):
            if node.is_sink:
                found += _delivered(node, message, arrived[node.name, message.number], least, most, observed.has_restarts)
            elif node.has_state:
                found += _counted(node, message, counts[node.name, message.number], least, most)
    for node in scenario.nodes:
        found += _contents(scenario, observed, node)
        found += _split(observed, node)
        found += _serial(observed, node, states.get(node.name, {}))
        if _receives_keys(scenario, node):
            found += _keys(scenario, observed, node)
            # Timers fire in the order of their times.
            found += _order(scenario, observed, node) if node.port == "out" else []
        found += [Violation("kept", f"{key[:100]} is still in the store") for key in observed.kept.get(node.name, [])]
    return found


def _nodes_by_message(letters: list[DeadLetter]) -> dict[int | None, list[str]]:
    nodes: dict[int | None, list[str]] = defaultdict(list)
    for letter in letters:
        nodes[number_of(letter.data)].append(letter.node)
    return nodes


def _failures(message: Message, failed: list[str], retried: list[str]) -> list[str]:
    """The nodes at which a message may have stopped. After its cure, a retry must get it through."""
    poison = message.poison
    if poison and poison.is_cured and poison.node in retried:
        return [it for it in failed if it != poison.node]
    return failed


def _bounds(
    scenario: Scenario, observed: Observed, message: Message, failed: list[str], states: dict[str, dict[str, str | None]]
) -> Iterator[tuple[Node, int, int]]:
    """The least and most distinct copies of a message that each node handles successfully. Advances the keepers' `states`."""
    least, most = {SOURCE: int(message.number not in observed.uncertain and SOURCE not in failed)}, {SOURCE: 1}
    # The same for what keepers send on the port `fired`.
    accepted: dict[str, tuple[int, int]] = {}
    for node in scenario.nodes:
        name, inputs = node.name, [(least[it], most[it]) for it in node.inputs]
        if node.port == "fired" and node.inputs[0] in accepted:
            inputs = [accepted[node.inputs[0]]]
        least[name], most[name] = max(0, sum(it[0] for it in inputs) - failed.count(name)), sum(it[1] for it in inputs)
        if node.rule:
            state = states[name].setdefault(message.key, "")
            if state is None or message.number in observed.uncertain or message.kind == "long-key":
                states[name][message.key], accepted[name] = None, (0, 1)
            else:
                states[name][message.key], count = decide(node.rule, message.number, state) if least[name] else (state, False)
                accepted[name] = (count, count)
        yield node, least[name], most[name]


def _serial(observed: Observed, node: Node, states: dict[str, str | None]) -> Iterator[Violation]:
    for key, state in states.items():
        saved = [it.number for it in observed.saved.get(node.name, []) if it.key == key]
        if state is not None and saved != [int(it) for it in state.split()]:
            yield Violation("serial", f"{node.name} has {saved} for key {key!r}; the serial run has [{state}]")


def _delivered(
    node: Node, message: Message, copies: list[Delivery], least: int, most: int, has_restarts: bool
) -> Iterator[Violation]:
    accepted = [it for it in copies if it.is_accepted]
    distinct = len({it.id or index for index, it in enumerate(accepted)})
    what = f"message {message.number} ({message.kind}) at {node.name}"
    if distinct < least:
        yield Violation("lost", f"{what}: {distinct} of {least} copies, and not listed as failed")
    if len(accepted) > most and (node.component == "nats-sink" or not has_restarts):
        yield Violation("duplicate", f"{what}: {len(accepted)} copies instead of {most}")
    if len(ids := {it.id for it in copies}) > most:
        yield Violation("id-changed", f"{what}: {len(ids)} Idempotency-Keys instead of {most}")


def _counted(node: Node, message: Message, count: int, least: int, most: int) -> Iterator[Violation]:
    what = f"message {message.number} is counted {count} times at {node.name}"
    if count < least:
        yield Violation("undercount", f"{what} instead of {least}")
    if count > most:
        yield Violation("overcount", f"{what} instead of {most}")


def _split(observed: Observed, node: Node) -> Iterator[Violation]:
    processes: dict[str, set[str]] = defaultdict(set)
    for saved in observed.saved.get(node.name, []):
        processes[saved.key].add(saved.process)
    for key, owners in processes.items():
        if len(owners) > 1:
            yield Violation("split", f"key {key[:20]!r} has started from zero: it has state in {sorted(owners)}")


def _refused(observed: Observed, node: str) -> set[int | None]:
    return {number_of(it.data) for it in observed.deliveries.get(node, []) if it.is_refused}


def _dead_letters(scenario: Scenario, observed: Observed) -> Iterator[Violation]:
    refused = _refused(observed, scenario.failing_sink)
    for letter in dict.fromkeys(observed.retried + observed.failed):
        message = _original(scenario, letter.data)
        if message and message.kind in ("oversized", "long-key"):
            continue
        if not message or not _is_same(message.data, letter.data):
            yield Violation("payload", f"dead letter at {letter.node} was never sent: {letter.data[:60]!r} ({letter.why})")
        elif letter.node == scenario.failing_sink and message.number in refused:
            continue
        elif not (message.poison and message.poison.node == letter.node):
            yield Violation("collateral", f"message {message.number} ({message.kind}) failed at {letter.node}: {letter.why}")


def _contents(scenario: Scenario, observed: Observed, node: Node) -> Iterator[Violation]:
    deliveries = observed.deliveries.get(node.name, [])
    owners: dict[str, int] = {}
    for delivery in deliveries:
        message = _original(scenario, delivery.data)
        if message and _is_same(message.data, delivery.data):
            if delivery.id is not None and (owner := owners.setdefault(delivery.id, message.number)) != message.number:
                yield Violation("id-reused", f"messages {owner} and {message.number} at {node.name} share {delivery.id!r}")
            continue
        # A kill can tear a line. The whole line must then follow.
        is_torn = any(it.data != delivery.data and it.data.startswith(delivery.data) for it in deliveries)
        if not (is_torn and node.component == "file-sink" and observed.has_restarts):
            yield Violation("payload", f"{node.name} got data that was never sent: {delivery.data[:60]!r}")


def _original(scenario: Scenario, data: bytes) -> Message | None:
    number = number_of(data)
    return scenario.messages[number] if number is not None and number < len(scenario.messages) else None


def _is_same(sent: bytes, received: bytes) -> bool:
    """JSON is compared by value, because line protocol programs parse and print it."""
    try:
        return sent == received or bool(json.loads(sent) == json.loads(received))
    except ValueError:
        return False


def _receives_keys(scenario: Scenario, node: Node) -> bool:
    if SOURCE in node.inputs:
        return scenario.source.has_keys
    return all(it.assigns_keys or _receives_keys(scenario, it) for it in scenario.nodes if it.name in node.inputs)


def _keys(scenario: Scenario, observed: Observed, node: Node) -> Iterator[Violation]:
    seen = [(_original(scenario, it.data), it.key) for it in observed.deliveries.get(node.name, [])]
    seen += [(scenario.messages[it.number], it.key) for it in observed.saved.get(node.name, []) if not node.rule]
    for message, key in seen:
        if message and key is not None and key != message.key:
            yield Violation("key", f"message {message.number} has key {key[:20]!r} at {node.name}, not {message.key[:20]!r}")


def _order(scenario: Scenario, observed: Observed, node: Node) -> Iterator[Violation]:
    exempt = {number_of(it.data) for it in observed.failed + observed.retried} | observed.uncertain
    exempt |= _refused(observed, node.name)
    if node.is_sink:
        numbers = [number_of(it.data) for it in observed.deliveries.get(node.name, []) if it.is_accepted]
    else:
        numbers = [number for _, number in observed.traces.get(node.name, [])]
    keys = {it.number: it.key for it in scenario.messages}
    newest: dict[str, int] = {}
    for number in dict.fromkeys(numbers):
        if number is None or number in exempt or not (key := keys.get(number)):
            continue
        newest[key] = max(number, newest.get(key, number))
        if number < newest[key]:
            yield Violation("order", f"message {number} reached {node.name} after {newest[key]}, with the same key")
