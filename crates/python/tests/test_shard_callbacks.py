"""Callbacks that hang or fail, finalizers that block, and requests for two keys cost no state."""

import asyncio
import signal
import threading

import pytest
from test_hosts import PATCH
from test_shards import until
from test_worker import PATIENCE_S, eventually

import quorate
from quorate.testing import cluster


async def nothing(*_):
    return None


def test_a_save_that_hangs_in_a_thread_cancels_the_move_and_is_not_overtaken(client):
    is_up = threading.Event()
    begun = []
    database = {}

    def save(shard, state):
        value = list(state)
        begun.append(shard.number)
        assert is_up.wait(PATIENCE_S)
        database[shard.number] = value

    def copy(address):
        return client.shards("hung", 2, address=address).with_state(lambda it, _: list(database.get(it.number, [])), save)

    def change(shards):
        with shards.router.guard(begun[0]) as route:
            if route.shard:
                route.state.append("later")
            return route.shard

    with copy("old:1") as old:
        eventually("all are loaded", lambda: len(old.owned()) == 2)
        with copy("new:1"):
            eventually("the owner serves again", lambda: begun and change(old))
            assert begun.count(begun[0]) == 1
            is_up.set()
    assert database[begun[0]] == ["later"]


def test_finalizers_of_discarded_states_do_not_run_on_the_event_loop(run):
    threads = []

    class State:
        def __del__(self):
            threads.append(threading.get_ident())

    async def work(client):
        async def load(*_):
            return State()

        async with client.shards("finalized", 8, address="a:1").with_state(load, nothing) as shards:
            await until(lambda: len(shards.owned()) == 8)
        await until(lambda: len(threads) == 8)
        assert threading.get_ident() not in threads

    run(work)


def test_a_request_routes_a_second_key_during_a_stop(run):
    async def work(client):
        has_first = asyncio.Event()

        async def request(router):
            async with router.route("first") as first:
                has_first.set()
                await first.shard.leaving()
                async with router.route("second") as second:
                    return second.shard.number

        async with client.shards("nested", 1, address="a:1").with_state(nothing, nothing) as shards:
            running = asyncio.create_task(request(shards.router))
            await has_first.wait()
        assert await running == 0

    run(work)


def test_every_attempt_of_a_load_gets_the_state_of_the_standby(run):
    async def work(client):
        attempts = []

        async def load(_, preloaded):
            attempts.append(preloaded)
            if len(attempts) == 2:
                raise OSError("planted")

        async def follow(_):
            return "followed"

        def copy(address):
            return client.shards("retried", 1, address=address).with_state(load, nothing, standbys=1, follow=follow)

        old = await copy("old:1").__aenter__()
        await until(old.owned)
        async with copy("new:1") as new:
            await old.__aexit__()
            await until(new.owned)
        assert attempts == [None, "followed", "followed"]

    run(work)


def test_a_load_that_exceeds_its_timeout_is_cancelled_and_tried_again(run):
    async def work(client):
        hanging = asyncio.get_running_loop().create_future()

        async def load(*_):
            if not hanging.cancelled():
                await hanging

        async with client.shards("limited", 1, address="a:1").with_state(load, nothing, load_timeout=1) as shards:
            await until(shards.owned)

    run(work)


def test_periodic_saves_run_beside_requests(run):
    async def work(client):
        database = {}

        async def load(*_):
            return []

        async def save(shard, state):
            database[shard.number] = list(state)

        periodic = client.shards("periodic", 1, address="a:1").with_state(load, save, save_every=0.05)
        async with periodic as shards, shards.router.route("key") as route:
            route.state.append("unsaved")
            await until(lambda: database.get(0) == ["unsaved"])

    run(work)


def test_a_loss_is_returned_once_and_the_wait_ends_with_the_copy(run):
    async def work(client):
        errors = [OSError("the disk is full")]

        async def save(*_):
            if errors:
                raise errors[0]

        async with client.shards("lossy", 1, address="a:1", handoff_timeout=1).with_state(nothing, save) as shards:
            await until(shards.owned)
            shards.owned()[0].give_back("planted")
            loss = await shards.lost()
            assert loss.shards == [0]
            assert "the disk is full" in loss.cause
            errors.clear()
            waiting = asyncio.create_task(shards.lost())
        assert await waiting is None

    run(work)


def test_a_save_stops_when_the_lease_runs_out_and_is_repeated_after_the_suspension():
    async def work(own):
        events = []

        async def save(*_):
            events.append("began")
            if len(events) == 1:
                own.pause(1)
                try:
                    await asyncio.sleep(PATIENCE_S)
                except asyncio.CancelledError:
                    events.append("cancelled")
                    raise

        async with quorate.Client(own.endpoints, timeout=20.0) as client:
            copy = client.shards("paused", 1, address="a:1", handoff_timeout=60).with_state(nothing, save, save_every=1)
            async with copy as shards:
                await until(lambda: "cancelled" in events)
                assert not shards.owned()
                own.resume(1)
                await until(lambda: events[:3] == ["began", "cancelled", "began"])

    with cluster(1) as own:
        asyncio.run(asyncio.wait_for(work(own), 180))


def test_a_default_save_holds_requests_and_the_task(run):
    async def work(client):
        began, may_end, ticks = asyncio.Event(), asyncio.Event(), []

        async def task(shard, _):
            while not await shard.leaving(0.01):
                ticks.append(shard.number)

        async def save(shard, _):
            # Of five shards, this one is the first to be saved.
            if shard.number == 4:
                began.set()
                await may_end.wait()

        async def request(shards):
            async with shards.router.guard(4) as route:
                return route.shard.number

        async with client.shards("default", 5, address="a:1").with_state(nothing, save, task=task) as shards:
            await began.wait()
            ticks.clear()
            waiting = asyncio.create_task(request(shards))
            await asyncio.sleep(0.3)
            was_held = 4 not in ticks and not waiting.done()
            may_end.set()
            assert was_held and await waiting == 4
            await until(lambda: 4 in ticks)

    run(work)


TERMINATED_ASYNC = """
import asyncio, quorate

async def load(*_):
    return []

async def save(shard, state):
    await shard.put("terminated", " ".join(state))

async def main():
    async with quorate.Client().shards("terminated", 1, address="a:1").with_state(load, save, periodic_saves=False) as shards:
        async with shards.router.route("key") as route:
            print("serving")
            await route.shard.leaving()
            route.state.append("last")
        await asyncio.sleep(600)

asyncio.run(main())
"""
TERMINATED_SYNC = """
import time, quorate.sync

def save(shard, state):
    shard.put("terminated", " ".join(state))

copy = quorate.sync.Client().shards("terminated", 1, address="a:1")
with copy.with_state(lambda *_: [], save, periodic_saves=False) as shards:
    with shards.router.route("key") as route:
        print("serving")
        route.shard.leaving()
        route.state.append("last")
    time.sleep(600)
"""
IN_THREAD = """
import threading

thread = threading.Thread(target=exec, args=({!r}, {{}}))
thread.start()
thread.join()
"""
TERMINATED = {
    "loop": TERMINATED_ASYNC,
    "sync": TERMINATED_SYNC,
    "green": PATCH + TERMINATED_SYNC,
    "loop in a thread": IN_THREAD.format(TERMINATED_ASYNC),
    "sync in a thread": IN_THREAD.format(TERMINATED_SYNC),
}
SERVED_BEFORE = """
import quorate.sync

with quorate.sync.Client().shards("served", 1, address="a:1").with_state(lambda *_: 0, lambda *_: None):
    pass
"""
TERMINATED_AFTERWARDS = """
import multiprocessing, time

context = multiprocessing.get_context("fork")
started = context.Event()
child = context.Process(target=lambda: (started.set(), time.sleep(600)))
child.start()
started.wait()
child.terminate()
child.join()
print("child:", child.exitcode)
time.sleep(600)
"""


def test_sigterm_still_ends_a_program_and_its_child_after_a_thread_has_served(programs):
    program = programs.python(IN_THREAD.format(SERVED_BEFORE) + TERMINATED_AFTERWARDS).says("child: -15")
    program.process.terminate()
    program.result(-signal.SIGTERM)


@pytest.mark.parametrize("source", TERMINATED.values(), ids=TERMINATED)
def test_an_unhandled_sigterm_saves_and_then_ends_the_program(programs, client, source):
    program = programs.python(source).says("serving")
    program.process.terminate()
    program.result(-signal.SIGTERM)
    assert client.get("terminated").text == "last"


def test_sigterm_is_left_to_the_program_and_restored(client):
    for handler in (lambda *_: None, signal.SIG_DFL):
        signal.signal(signal.SIGTERM, handler)
        with client.shards("handled", 1, address="a:1").with_state(lambda *_: 0, lambda *_: None):
            assert (signal.getsignal(signal.SIGTERM) is handler) == callable(handler)
        assert signal.getsignal(signal.SIGTERM) is handler
