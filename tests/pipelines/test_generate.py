"""Seeds are reproducible, and those of `tests/run --long` cover every dimension."""

from itertools import product

from generate import BATCHES, EVENTS, KEEPERS, PAYLOADS, RULES, SINKS, STATEFUL, STATELESS, TIMERS, TOPOLOGIES, generate
from scenario import DRAINING, SOURCES


def test_a_seed_determines_its_scenario() -> None:
    assert generate(7) == generate(7) != generate(8)


def test_200_seeds_cover_every_dimension() -> None:
    seen: set[object] = set()
    for scenario in map(generate, range(200)):
        seen.add((scenario.source.name, scenario.topology))
        seen.add((scenario.source.name, scenario.has_tls))
        seen.update((scenario.source.name, it.component) for it in scenario.nodes)
        seen.update((it.component, it.instances > 1) for it in scenario.nodes)
        seen.update((it.component, "shards", scenario.has_tls) for it in scenario.nodes if it.shards > 1)
        seen.update((it.kind, scenario.has_tls) for it in scenario.events)
        seen.update(it.kind for it in scenario.events)
        seen.update(it.kind for it in scenario.messages)
        seen.update((it.component, it.rule) for it in scenario.nodes)
        seen.update((it.kind, "after a kill") for it in scenario.events if it.follows_kill)
        seen.add((scenario.source.name, "long-outage" if scenario.failing_sink else ""))
    components = (*STATELESS, *STATEFUL, *BATCHES, *SINKS)
    pairs = {*product(SOURCES, (*TOPOLOGIES, *components)), *product((*SOURCES, *components), (False, True))}
    pairs |= {*product((*STATEFUL, *TIMERS, *BATCHES, "nats-sink"), ["shards"], (False, True))}
    pairs |= {*product(("reshard", "suspend", "kill-broker"), (False, True))}
    pairs |= {*product(KEEPERS, RULES), *product(DRAINING, ["after a kill"])}
    pairs |= {*product(("http", "send", "follow"), ["long-outage"])}
    assert not {*pairs, *EVENTS, *PAYLOADS} - seen


def test_the_7_seeds_of_every_run_cover_shards_timers_changes_http_and_jetstream() -> None:
    scenarios = [generate(seed) for seed in range(7)]
    nodes = [(node, it) for it in scenarios for node in it.nodes]
    assert any(node.has_timers and node.shards > 1 for node, _ in nodes)
    assert any(
        node.has_state for node, it in nodes for event in it.events if (event.kind, event.node) == ("reshard", node.name)
    )
    assert any(node.rule and event.follows_kill for node, it in nodes for event in it.events)
    assert "kill" in {event.kind for it in scenarios for event in it.events}
    assert {"jetstream", "nats-sink"} <= {name for node, it in nodes for name in (it.source.name, node.component)}
    assert any(it.source.name == "http" and it.failing_sink for it in scenarios)
