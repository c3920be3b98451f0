"""Shards, routers and singletons."""

import asyncio
import contextlib
import threading
import time
import zlib

import pytest
from test_hosts import PATCH
from test_worker import PATIENCE_S, eventually

import quorate

KEYS = [f"key/{number}" for number in range(40)]


def owner(router, key):
    with router.route(key) as route:
        return route.address


async def until(holds):
    while not holds():
        await asyncio.sleep(0.02)


def test_two_copies_share_a_set_and_hand_off_with_fenced_state(run):
    async def work(client):
        saved, events = {}, []

        async def follow(shards):
            async for event in shards:
                events.append(event)
                if event.kind == "leaving":
                    await asyncio.sleep(0.05)
                    saved[event.shard.number] = await event.shard.put(f"saved/{event.shard.number}", "state")

        async with client.shards("shared", 8, address="a:1") as first:
            following = asyncio.create_task(follow(first))
            await until(lambda: len(events) == 8)
            async with client.shards("shared", 8, address="b:1") as second:
                await until(lambda: len(second.owned()) == 4)
                assert sorted(saved) == [it.number for it in second.owned()]
                old = {it.shard.number: it.shard for it in events[:8]}
                for new in second.owned():
                    assert new.is_owned and not old[new.number].is_owned and new.epoch > old[new.number].epoch
                    with pytest.raises(quorate.Rejected) as raised:
                        await old[new.number].delete(f"saved/{new.number}")
                    assert raised.value.reason == "STALE_EPOCH"
                    assert [await new.delete(f"saved/{new.number}") for _ in range(2)] == [True, False]
                    new.report_load(0.5)
                first.stop()
                await following
                await until(lambda: len(second.owned()) == 8)
        assert [it.kind for it in events] == ["gained"] * 8 + ["leaving"] * 8

    run(work)


def test_a_handoff_waits_for_a_request(client):
    with client.shards("guarded", 1, address="a:1", handoff_timeout=PATIENCE_S) as shards:
        with shards.router.route("key") as route:
            shards.stop()
            eventually("new requests are not routed here", lambda: not shards.owned())
            time.sleep(0.3)
            route.shard.put("key", "still ours")
        eventually("the handoff follows the request", lambda: not route.shard.is_owned)
        assert list(shards) == [], "a shard that is gone before its gain was read has no events"


def test_a_cancelled_wait_loses_no_event(run):
    async def work(client):
        async with client.shards("cancelled", 32, address="a:1") as shards:
            gained = set()
            while len(gained) < 32:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(0):
                        gained.add((await anext(shards)).shard.number)
            reader = asyncio.create_task(anext(shards, "ended"))
        assert await reader == "ended"

    run(work)


def test_a_router_that_owns_nothing_has_the_documented_hash(client):
    router = client.router("routed", 64)
    for key in ["", "cart/17", "123456789", "größe", *KEYS]:
        assert router.shard_of(key) == router.shard_of(key.encode()) == zlib.crc32(key.encode()) % 64
    with client.shards("routed", 64, address="a:1"):
        assert {owner(router, key) for key in KEYS} == {"a:1"}


def test_a_larger_count_needs_the_option_resizable(client):
    with client.shards("eight", 8, address="a:1"):
        with pytest.raises(quorate.Rejected, match="has 8 shards, not 32"), client.shards("eight", 32, address="b:1"):
            pass
        with pytest.raises(quorate.Rejected, match="has 8 shards, not 32"):
            client.router("eight", 32)


def test_mistakes_are_named(client):
    async def job(context):
        pass

    with client.shards("mistaken", 2, address="a:1"), pytest.raises(quorate.Rejected, match="has 2 shards, not 3"):
        client.router("mistaken", 3)
    with pytest.raises(quorate.Rejected, match="give an address"), client.shards("mistaken", 2, address="0.0.0.0:80"):
        pass
    with pytest.raises(RuntimeError, match="only inside `with`"):
        client.shards("mistaken", 2, address="a:1").owned()
    with pytest.raises(TypeError, match=r"needs quorate\.Client"):
        client.singleton("job", job)


BLOCKED = """
import asyncio, ctypes, quorate

async def job(context):
    global held
    held = context
    try:
        print("job began")
        await asyncio.Event().wait()
    finally:
        print("job cancelled")

async def main():
    client = quorate.Client()
    async with client.shards("blocked", 1, address="a:1", ttl=2) as shards, client.singleton("blocked", job, ttl=2):
        shard = (await anext(shards)).shard
        while "held" not in globals():
            await asyncio.sleep(0.01)
        print("blocking")
        # Keeps the GIL while it reads standard input.
        ctypes.PyDLL(None).getchar()
        print(f"resumed: {shard.is_owned} {held.is_held}")
        try:
            await held.transaction([], [quorate.Step.put("late", "write")])
        except quorate.Rejected:
            print("fenced")
        async for event in shards:
            print(event.kind)

asyncio.run(main())
"""


def test_a_blocked_loop_gives_up_its_shards_and_singleton_and_comes_back(programs, client):
    program, has_begun = programs.python(BLOCKED).says("blocking"), threading.Event()

    def job(context):
        has_begun.set()
        context.sleep(PATIENCE_S)

    with client.shards("blocked", 1, address="b:1") as shards, client.singleton("blocked", job):
        assert next(shards).kind == "gained" and has_begun.wait(PATIENCE_S)
        program.process.stdin.close()
        program.says("resumed: False False").says("job cancelled").says("fenced").says("lost\n")
    program.says("gained\n").says("the host is blocked")
    eventually("the job runs there again", lambda: program.output.count("job began") >= 2)


def test_a_singleton_ends_its_job_before_the_next_copy_starts(run):
    async def work(client):
        events, epochs = [], []

        async def job(context):
            events.append("began")
            epochs.append(context.epoch)
            try:
                await asyncio.Event().wait()
            finally:
                await asyncio.sleep(0.3)
                assert (await context.transaction([], [quorate.Step.put("last", "words")])).succeeded
                events.append("ended")

        async with contextlib.AsyncExitStack() as second:
            async with client.singleton("turns", job):
                await until(lambda: events)
                await second.enter_async_context(client.singleton("turns", job))
            await until(lambda: len(events) == 3)
        assert events == ["began", "ended"] * 2 and epochs[0] < epochs[1]
        assert await client.leader("turns") is None

    run(work)


def test_a_job_that_ends_in_any_way_starts_again(run, caplog):
    async def work(client):
        endings = [ZeroDivisionError("in the job"), asyncio.CancelledError(), None, None]

        async def job(context):
            if error := endings.pop(0):
                raise error

        async with client.singleton("again", job):
            await until(lambda: not endings)

    run(work)
    assert "ZeroDivisionError: in the job" in caplog.text


SYNC = """
import signal, quorate.sync

def job(context):
    print("job began")
    while context.sleep(60):
        pass
    print("job ended")

client = quorate.sync.Client()
with client.shards("threads", 2, address="a:1") as shards, client.singleton("threads", job):
    signal.signal(signal.SIGTERM, lambda *_: shards.stop())
    for event in shards:
        print(event.kind, event.shard.number)
"""


@pytest.mark.parametrize("before", ["", PATCH])
def test_a_program_without_a_loop_stops_on_a_signal(programs, client, before):
    program = programs.python(before + SYNC).says("job began").says("gained 0").says("gained 1")
    program.process.terminate()
    output = program.result()
    assert output.count("leaving") == 2 and output.endswith("job ended\n")
    assert client.leader("threads") is None


def test_a_move_waits_for_the_warm_up_and_shards_wait_for_a_restart(run):
    async def work(client):
        options = {"warm_up": 600, "restart_grace": 600}
        async with client.shards("warm", 2, address="a:1", identity="a", **options) as first:
            await until(lambda: len(first.owned()) == 2)
            async with client.shards("warm", 2, address="b:1", identity="b", zone="z", **options) as second:
                warm_up = await anext(second.warm_ups())
                [hold] = await client.holds("warm")
                assert (hold.partition, hold.policy, hold.worker) == (f"warm/{warm_up.number}", "warm_up", "warm.b")
                assert len(first.owned()) == 2
                assert await warm_up.ready()
            assert "restart_grace" in [it.policy for it in await client.holds("warm")]
            assert len(first.owned()) == 1
            await client.resume(hold.partition)
            await until(lambda: len(first.owned()) == 2)
            await client.pin(hold.partition)
            assert [(it.policy, it.worker) for it in await client.holds("warm")] == [("pin", "warm.a")]
            await client.unpin(hold.partition)
            await client.cordon("warm.a")
            assert len(first.owned()) == 2
            await client.cordon("warm.a", force=True)
            await until(lambda: not first.owned())
            await client.uncordon("warm.a")
            await until(lambda: len(first.owned()) == 2)

    run(work)


def test_state_is_preloaded_saved_and_loaded_by_the_next_owner(run):
    async def work(client):
        preloads = []

        async def preload(number):
            return f"warm {number}"

        async def load(shard, preloaded):
            preloads.append(preloaded)
            found = await shard.get(f"seen/{shard.number}")
            return found.value.decode().split() if found else []

        async def save(shard, state):
            await shard.put(f"seen/{shard.number}", " ".join(state))

        def serve(address):
            return client.shards("stateful", 2, address=address, warm_up=600).with_state(load, save, preload=preload)

        async with serve("a:1") as first:
            for key in KEYS:
                async with first.router.route(key) as route:
                    route.state.append(key)
            async with serve("b:1") as second:
                await until(second.owned)
                assert preloads == [None, None, f"warm {second.owned()[0].number}"]
        async with serve("c:1") as third:
            for key in KEYS:
                assert await third.router.wait_for_move(key, "a:1", PATIENCE_S)
                async with third.router.route(key) as route:
                    assert route.state.count(key) == 1

    run(work)


@pytest.mark.parametrize(
    ("force_stop_after", "save"), [(0.5, lambda _, it: 1 / it), (None, lambda shard, _: shard.put("large", "x" * 1_100_000))]
)
def test_a_save_that_fails_in_a_forced_stop_or_is_refused_is_raised(client, force_stop_after, save):
    copy = client.shards("unsaved", 1, address="a:1", handoff_timeout=0.5, force_stop_after=force_stop_after)
    shards = copy.with_state(lambda *_: 0, save)
    with pytest.raises(quorate.Unavailable, match=r"shards \[0\] of unsaved is lost"), shards:
        eventually("it is loaded", shards.owned)
