"""How handlers are called: on which thread, how many at a time, and what a stop does to a call in progress."""

import asyncio
import collections
import enum
import json
import random
import sqlite3
import threading

import pytest
from test_worker import eventually, running, saved

import quorate
from quorate.testing import binary


class Rows:
    """Fails in any thread but the one that made it."""

    def __init__(self):
        self.base = sqlite3.connect(":memory:")
        self.base.execute("create table rows (text)")
        self.local = threading.local()
        self.local.value = 1
        self.events.append("made")

    def insert(self, *messages):
        self.base.executemany("insert into rows values (?)", [(it.text,) for it in messages])
        self.events.extend(["called"] * self.local.value)

    def __del__(self):
        self.base.close()
        self.events.append("closed")


@pytest.mark.parametrize("kind", ["plain", "batch", "async", "concurrent"])
def test_an_instance_stays_on_its_thread(client, kind):
    class Store(Rows):
        def handle(self, given):
            self.insert(*given) if kind == "batch" else self.insert(given)

    class AsyncStore(Rows):
        async def handle(self, message):
            self.insert(message)

    store = Store if kind in ("plain", "batch") else AsyncStore
    store.events = events = []
    options = {"batch": {"batch": 5}, "concurrent": {"concurrency": 4}}.get(kind, {})
    with running(client, quorate.Network("rows").add(quorate.process(name="store", **options)(store), instances=2)):
        for number in range(20):
            client.send("rows", "store", number, key=str(number))
    eventually("both are closed", lambda: collections.Counter(events) == {"made": 2, "called": 20, "closed": 2})


def test_the_constructor_of_an_async_handler_may_run_a_loop_of_its_own(client):
    seen = []

    class Greet:
        def __init__(self):
            self.greeting = asyncio.run(asyncio.sleep(0.01, "hello"))

        async def handle(self, message):
            await asyncio.sleep(0.01)
            seen.append(f"{self.greeting} {message.text}")

    with running(client, quorate.Network("greetings").add(quorate.process(name="greet")(Greet))):
        client.send("greetings", "greet", "you")
    assert seen == ["hello you"]


def test_concurrent_calls_are_bounded_ordered_and_counted_once(client):
    active, peak, seen = set(), [], collections.defaultdict(list)
    is_full = asyncio.Event()

    @quorate.source
    def numbers():
        for number in range(600):
            # The empty key has a state, too.
            yield quorate.Send(number, key="k" * (number % 20))

    @quorate.process(state=True, concurrency=8)
    async def count(message):
        seen[message.key].append(int(message.text) if message.key not in active else -1)
        active.add(message.key)
        peak.append(len(active))
        if len(active) == 8:
            is_full.set()
        await is_full.wait()
        before = int(message.state or 0)
        await asyncio.sleep(random.random() / 200)
        active.remove(message.key)
        message.save(before + 1)
        if int(message.text) % 7 == 0 and seen[message.key].count(int(message.text)) == 1:
            raise quorate.Retry("once more")

    network = quorate.Network("lanes").connect(numbers, count)
    with running(client, network):
        eventually("all are counted", lambda: list(saved(client, "lanes", "count").values()) == ["30"] * 20)
    assert max(peak) == 8
    assert all(numbers == sorted(numbers) and numbers[0] >= 0 for numbers in seen.values())


COUNTING = """
import asyncio, os, sys, quorate

@quorate.source
def numbers():
    return (quorate.Send(number, key=str(number % 20)) for number in range(400))

@quorate.process(state=True, concurrency=8)
async def tally(message):
    before = int(message.state or 0)
    await asyncio.sleep(0.001)
    if message.text == sys.argv[1]:
        os._exit(9)
    message.save(before + 1)

quorate.run(quorate.Network("tallies").connect(numbers, tally), ttl=3)
"""


def test_concurrent_calls_count_once_across_a_crash(programs, client):
    programs.python(COUNTING, "200").result(9)
    second = programs.python(COUNTING, "never")
    eventually(
        "all is finished", lambda: (at := client.get("networks/tallies/position/numbers")) and at.text.startswith("400 ")
    )
    assert list(saved(client, "tallies", "tally").values()) == ["20"] * 20
    second.process.terminate()
    second.result()
    client.delete_network("tallies")


def test_lanes_that_a_full_dead_letter_queue_blocks_handle_its_retries(programs, client):
    is_fixed = False

    @quorate.source
    def numbers():
        return (quorate.Send(number, key=str(number % 10)) for number in range(1_020))

    @quorate.process(state=True, concurrency=4)
    async def picky(message):
        if not is_fixed:
            refused.append(message.text)
            raise quorate.Refuse("not yet")
        before = int(message.state or 0)
        await asyncio.sleep(0.001)
        message.save(before + 1)

    def total():
        return sum(map(int, saved(client, "full", "picky").values()))

    refused = []
    with running(client, quorate.Network("full", dead_letter_overflow="block").connect(numbers, picky)):
        eventually("all lanes are blocked", lambda: len(set(refused)) >= 1_004)
        is_fixed = True
        eventually(
            "all are retried",
            lambda: programs.start(binary(), "network", "failed", "full", "--retry").result() and total() >= 1_020,
        )
        assert total() == 1_020


def test_a_slow_key_delays_no_other(client):
    others, are_done = [], asyncio.Event()

    @quorate.source
    def keys():
        yield from [quorate.Send("", key="slow")] * 10
        yield from (quorate.Send("", key=str(number)) for number in range(50))

    @quorate.process(concurrency=2)
    async def work(message):
        if message.key == "slow":
            return await are_done.wait()
        others.append(message.key)
        if len(others) == 50:
            are_done.set()

    with running(client, quorate.Network("slow").connect(keys, work)):
        eventually("the others have passed", are_done.is_set)


@pytest.mark.parametrize("concurrency", [1, 3])
def test_a_call_that_times_out_is_cancelled_before_it_is_retried(client, concurrency):
    events = []

    @quorate.process(concurrency=concurrency)
    async def hang(message):
        if message.text == "exit":
            raise SystemExit
        events.append("began")
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0.2)
            events.append("cleaned up")

    with running(client, quorate.Network("hangs").add(hang, timeout_ms=1000)):
        with pytest.raises(quorate.MessageFailed, match="SystemExit"):
            client.send("hangs", "hang", "exit")
        with pytest.raises(quorate.MessageFailed, match="timed out"):
            client.send("hangs", "hang", "", key="k")
    assert events == ["began", "cleaned up"] * 3


def test_concurrency_needs_an_async_handler():
    async def good(message):
        pass

    for function, options in [(print, {}), (good, {"batch": 2}), (good, {"concurrency": 0}), (good, {"concurrency": 1001})]:
        with pytest.raises(ValueError, match="concurrency"):
            quorate.process(**{"concurrency": 2, **options})(function)


SLOW = """
import asyncio, os, sys, time, quorate

@quorate.process
def blocking(message):
    print("began")
    while not os.path.exists("go"):
        time.sleep(0.02)
    return "result"

@quorate.process(concurrency=4)
async def awaiting(message):
    return await asyncio.to_thread(blocking, message)

@quorate.process
def last(message):
    message.answer(message.text)

network = quorate.Network("late", partitions=1).add(globals()[sys.argv[1]], id="slow").connect("slow", last)
quorate.run(network, name=sys.argv[2], ttl=60)
"""


@pytest.mark.parametrize(("handler", "how"), [("blocking", "stop"), ("awaiting", "stop"), ("blocking", "move")])
def test_a_call_that_outlasts_a_stop_or_a_move_is_not_repeated(programs, client, handler, how):
    first = programs.python(SLOW, handler, f"{handler}-{how}-1").says("started late/slow")
    second = programs.python(SLOW, handler, f"{handler}-{how}-2").says("registered")
    sender = programs.python("import quorate.sync\nprint(quorate.sync.Client().send('late', 'slow', '', within=180))")
    first.says("began")
    if how == "stop":
        first.process.terminate()
    else:
        programs.start(binary(), "worker", "drain", f"{handler}-{how}-1")
    first.says("waiting for a handler to return")
    (programs.folder / "go").touch()
    assert sender.result() == "b'result'\n"
    second.says("started late/slow").process.terminate()
    if how == "move":
        first.process.terminate()
    assert (first.result() + second.result()).count("began") == 1
    client.delete_network("late")


def test_messages_that_share_one_entry_into_python_keep_their_own_state_and_failures(client):
    calls = []

    @quorate.source
    def numbers():
        # Far more than a source reads ahead.
        return (quorate.Send(number, key=str(number % 2)) for number in range(3_000))

    @quorate.process(state=True)
    def total(message):
        calls.append(number := int(message.text))
        message.save(int(message.state or 0) + number)
        if number == 2_000 and calls.count(number) == 1:
            raise quorate.Retry("once more")
        if number == 2_001:
            raise quorate.Refuse("never")
        if number == 2_002:
            # Blocks on the worker's other threads.
            client.put("seen", "1")

    expected = {"0": str(sum(range(0, 3_000, 2))), "1": str(sum(range(1, 3_000, 2)) - 2_001)}
    with running(client, quorate.Network("entries").connect(numbers, total)):
        eventually("all are added", lambda: saved(client, "entries", "total") == expected)
    assert calls == sorted([*range(3_000), 2_000])


@pytest.mark.parametrize("value", [0, -7, 2**63, True, 1.5, None, [1, "é"], {"a": {"b": None}}, enum.IntEnum("E", "A").A])
def test_values_are_encoded_as_json_dumps_does(value):
    assert quorate.Message(value).text == json.dumps(value)


def test_a_value_that_json_lacks_is_refused():
    for value, error in [(float("nan"), ValueError), (object(), TypeError)]:
        with pytest.raises(error):
            quorate.Message(value)
    assert quorate.Message(bytearray(b"\xff")).data == b"\xff"
