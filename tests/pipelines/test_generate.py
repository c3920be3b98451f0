"""Seeds are reproducible, and those of `tests/run --long` cover every dimension."""

from itertools import product

from generate import BATCHES, EVENTS, PAYLOADS, STATEFUL, STATELESS, TOPOLOGIES, generate
from scenario import SOURCES


def test_a_seed_determines_its_scenario() -> None:
    assert generate(7) == generate(7) != generate(8)


def test_200_seeds_cover_every_dimension() -> None:
    seen: set[object] = set()
    for scenario in map(generate, range(200)):
        seen.add((scenario.source.name, scenario.topology))
        seen.add((scenario.source.name, scenario.has_tls))
        seen.update((scenario.source.name, it.component) for it in scenario.nodes)
        seen.update((it.component, it.instances > 1) for it in scenario.nodes)
        seen.update(it.kind for it in scenario.events)
        seen.update(it.kind for it in scenario.messages)
    components = (*STATELESS, *STATEFUL, *BATCHES, "file-sink", "http-sink")
    pairs = {*product(SOURCES, (*TOPOLOGIES, *components)), *product((*SOURCES, *components), (False, True))}
    assert not {*pairs, *EVENTS, *PAYLOADS} - seen
