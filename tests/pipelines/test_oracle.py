"""Each rule rejects the fault that it is for, and accepts what the guarantees allow."""

from dataclasses import replace

from oracle import DeadLetter, Delivery, Observed, Saved, check
from scenario import SOURCE, SOURCES, Event, Message, Node, Poison, Scenario

A, B = Message(0, "k", b"@0@k@"), Message(1, "k", b'["@1@k@", 0.1]')
COUNT, SINK = Node("count", "rust-state", (SOURCE,)), Node("sink", "http-sink", ("count",))
CHAIN = Scenario(SOURCES["http"], "chain", (COUNT, SINK), (A, B))
POST_A, POST_B = Delivery(A.data, "k", "a"), Delivery(B.data, "k", "b")


def seen(*posts: Delivery, counted: tuple[int, ...] = (0, 1), has_restarts: bool = False) -> Observed:
    return Observed({"sink": list(posts)}, {"count": [Saved("count", "k", it) for it in counted]}, has_restarts=has_restarts)


def rules(observed: Observed, scenario: Scenario = CHAIN) -> set[str]:
    return {it.rule for it in check(scenario, observed)}


def test_only_uncertain_messages_may_be_missing() -> None:
    assert not rules(seen(POST_A, POST_B))
    assert rules(seen(POST_A)) == {"lost"}
    assert rules(seen(POST_A, replace(POST_B, is_accepted=False))) == {"lost"}
    assert not rules(replace(seen(POST_A), uncertain={1}))


def test_counting_errors_do_not_cancel_out() -> None:
    assert rules(seen(POST_A, POST_B, counted=(0, 0), has_restarts=True)) == {"undercount", "overcount"}


def test_redelivery_needs_a_restart_and_keeps_its_id() -> None:
    assert rules(seen(POST_A, POST_B, POST_A)) == {"duplicate"}
    assert not rules(seen(POST_A, POST_B, POST_A, has_restarts=True))
    assert rules(seen(POST_A, POST_B, replace(POST_A, id="c"), has_restarts=True)) == {"id-changed"}
    assert rules(seen(POST_A, replace(POST_B, id="a"))) == {"id-reused"}


def test_order_holds_per_key_at_sinks_and_stages() -> None:
    assert rules(seen(POST_B, POST_A)) == {"order"}
    assert rules(replace(seen(POST_A, POST_B), traces={"count": [("count", 1), ("count", 0)]})) == {"order"}
    assert "order" not in rules(seen(POST_B, POST_A), replace(CHAIN, messages=(A, replace(B, key="other"))))


def test_json_may_change_its_spacing_only() -> None:
    assert not rules(seen(POST_A, replace(POST_B, data=b'["@1@k@",0.1]')))
    assert rules(seen(POST_A, replace(POST_B, data=b'["@1@k@",0.10000000000000002]'))) == {"payload"}
    assert rules(seen(POST_A, POST_B, Delivery(b"@9@k@"))) == {"payload"}


def test_a_torn_line_must_be_written_again() -> None:
    scenario = replace(CHAIN, nodes=(COUNT, replace(SINK, component="file-sink")))
    torn = Delivery(A.data), Delivery(B.data[:8])
    assert rules(seen(*torn, has_restarts=True), scenario) == {"payload"}
    assert not rules(seen(*torn, Delivery(B.data), has_restarts=True), scenario)


def test_only_poison_fails_and_a_retry_delivers_or_keeps_it() -> None:
    letters = [DeadLetter("count", B.data)]
    failed = replace(seen(POST_A, counted=(0,)), failed=letters)
    assert rules(failed) == {"collateral"}
    poisoned, cured = (replace(CHAIN, messages=(A, replace(B, poison=Poison("count", "refuse", it)))) for it in (False, True))
    assert not rules(replace(failed, retried=letters), poisoned)
    assert "lost" in rules(replace(failed, failed=[], retried=letters), poisoned)
    assert "lost" in rules(replace(failed, retried=letters), cured)
    assert not rules(replace(seen(POST_A, POST_B), retried=letters), cured)


def test_a_diamond_delivers_two_copies() -> None:
    branches = Node("left", "line", (SOURCE,)), Node("right", "line", (SOURCE,))
    diamond = replace(CHAIN, nodes=(*branches, replace(COUNT, inputs=("left", "right")), SINK), messages=(A,))
    assert not rules(seen(POST_A, replace(POST_A, id="c"), counted=(0, 0)), diamond)
    assert rules(seen(POST_A, POST_A, counted=(0,)), diamond) == {"lost", "undercount"}


def test_a_batch_command_keeps_keys() -> None:
    batch, count = Node("batch", "command-batch", (SOURCE,)), replace(COUNT, inputs=("batch",))
    keyless = seen(POST_A, replace(POST_B, key=""))
    assert rules(keyless, replace(CHAIN, nodes=(batch, count, SINK))) == {"key"}


def test_a_change_of_targets_excuses_no_miscount() -> None:
    changed = replace(CHAIN, nodes=(replace(COUNT, targets=2), SINK), events=(Event("retarget", "count", "count", 0, 1),))
    twice = replace(seen(POST_A, POST_B, counted=(0, 1, 1)), traces={"count": [("count-1", 1), ("count-0", 1)]})
    assert rules(replace(twice, has_restarts=True), changed) == {"overcount"}


def test_a_keeper_equals_its_serial_run() -> None:
    keeper, collector = Node("keeper", "line-keeper", (SOURCE,), rule="stock"), replace(COUNT, inputs=("keeper",), port="fired")
    stock = replace(CHAIN, nodes=(keeper, replace(SINK, inputs=("keeper",)), collector))

    def result(items: int, *accepted: int) -> set[str]:
        observed = seen(POST_A, POST_B, counted=accepted)
        return rules(replace(observed, saved=observed.saved | {"keeper": [Saved("keeper", "k", items)]}), stock)

    # Message 0 delivers two items, and message 1 orders one.
    assert not result(1, 1)
    assert result(2) == {"serial", "undercount"}
    assert result(1, 0, 1) == {"overcount"}


def test_a_stream_takes_no_duplicate_even_after_a_restart() -> None:
    stream = replace(CHAIN, nodes=(COUNT, replace(SINK, component="nats-sink")))
    assert not rules(seen(POST_A, POST_B, has_restarts=True), stream)
    assert rules(seen(POST_A, POST_B, POST_A, has_restarts=True), stream) == {"duplicate"}


def test_resharding_excuses_no_miscount() -> None:
    resharded = replace(CHAIN, nodes=(replace(COUNT, shards=2), SINK), events=(Event("reshard", "count", "count", 0, 3),))
    assert rules(seen(POST_A, POST_B, counted=(1, 1), has_restarts=True), resharded) == {"undercount", "overcount"}


def test_each_timer_takes_effect_once_and_leaves_nothing() -> None:
    window, collector = Node("window", "line-timer", (SOURCE,)), replace(COUNT, inputs=("window",), port="fired")
    timers = replace(CHAIN, nodes=(window, replace(SINK, inputs=("window",)), collector))
    assert not rules(replace(seen(POST_A, POST_B), traces={"count": [("count", 1), ("count", 0)]}), timers)
    assert rules(seen(POST_A, POST_B, counted=(1, 1), has_restarts=True), timers) == {"undercount", "overcount"}
    assert rules(replace(seen(POST_A, POST_B), kept={"window": ["state/window/k"]}), timers) == {"kept"}


def test_a_key_keeps_its_state_in_one_process() -> None:
    moved = {"count": [Saved("count-0", "k", 0), Saved("count-1", "k", 1)]}
    assert rules(replace(seen(POST_A, POST_B), saved=moved)) == {"split"}


def test_what_a_failing_sink_refused_is_listed_or_delivered_later() -> None:
    scenario, refused = replace(CHAIN, failing_sink="sink"), replace(POST_A, is_accepted=False, is_refused=True)
    assert rules(seen(refused, POST_B), scenario) == {"lost"}
    assert not rules(replace(seen(refused, POST_B), failed=[DeadLetter("sink", A.data)]), scenario)
    assert not rules(seen(refused, POST_B, POST_A), scenario)
    assert rules(replace(seen(POST_B), failed=[DeadLetter("sink", A.data)]), scenario) == {"collateral"}
