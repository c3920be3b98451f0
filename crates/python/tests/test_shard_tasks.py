"""Tasks of shards, blobs, stop notices, and the takeover after a crash."""

import asyncio
import os

import pytest
from test_shards import until
from test_worker import PATIENCE_S, eventually

import quorate


def test_a_task_runs_between_load_and_save_and_starts_again_after_an_error(run):
    async def work(client):
        steps = []

        async def load(*_):
            return steps

        async def task(shard, state):
            state.append("task")
            if len(state) == 1:
                raise OSError("planted")
            assert await shard.leaving() and shard.is_leaving
            await shard.put("last", "words")
            state.append("returned")

        async def save(_, state):
            state.append("saved")

        shards = client.shards("tasks", 1, address="a:1").with_state(load, save, task=task)
        async with shards:
            await until(lambda: len(steps) == 2 and shards.is_ready)
            async with shards.router.guard(0) as here, shards.router.guard(1) as absent:
                assert here.state is steps and absent.shard is None
                assert not await here.shard.leaving(0.01) and not here.shard.is_leaving
        assert steps == ["task", "task", "returned", "saved"] and not shards.is_ready

    run(work)


def test_a_task_that_ignores_the_handoff_is_cancelled(run):
    async def work(client):
        began, cancelled = asyncio.Event(), asyncio.Event()

        async def task(_):
            began.set()
            try:
                await asyncio.Event().wait()
            finally:
                cancelled.set()

        async with client.shards("deaf", 1, address="a:1", handoff_timeout=0.3).with_task(task):
            await began.wait()
        await cancelled.wait()

    run(work)


def test_a_handoff_waits_for_a_thread_that_writes_a_blob(client):
    blob, owned = os.urandom(3 << 20), []

    def task(shard):
        owned.append((shard, shard.get_blob("blob")))
        shard.leaving()
        shard.put_blob("blob", blob)

    for count in (1, 2):
        with client.shards("blobs", 1, address="a:1", handoff_timeout=PATIENCE_S).with_task(task):
            eventually("the task runs", lambda count=count: len(owned) == count)
    assert [found for _, found in owned] == [None, blob]
    with pytest.raises(quorate.Rejected) as raised:
        owned[0][0].put_blob("blob", "late")
    assert raised.value.reason == "STALE_EPOCH" and client.get_blob("blob") == blob


@pytest.mark.parametrize("returns", [True, False])
def test_a_job_that_asks_for_a_stop_notice_gets_the_ttl_to_return(run, returns):
    async def work(client):
        began, ended = asyncio.Event(), asyncio.Event()

        async def job(context):
            try:
                assert not await context.stopping(0.01)
                began.set()
                assert await context.stopping() and context.is_stopping
                await asyncio.sleep(0.2)
                await context.transaction([], [quorate.Step.put("last", "words")])
                if not returns:
                    await asyncio.Event().wait()
            finally:
                ended.set()

        async with client.singleton("notice", job, ttl=PATIENCE_S if returns else 3):
            await began.wait()
        await ended.wait()
        assert await client.get("last") and await client.leader("notice") is None

    run(work)


# The TTL is longer than any test waits.
CRASHING = """
import sys, quorate.sync

def job(context):
    print("leading")
    context.stopping()

def task(shard):
    print("serving")
    shard.leaving()

client = quorate.sync.Client()
with client.shards("crash", 1, address="a:1", ttl=600).with_task(task), client.singleton("crash", job, ttl=600):
    sys.stdin.read()
"""


def test_a_restart_takes_over_from_a_killed_process_before_the_ttl(programs):
    killed = programs.python(CRASHING).says("serving").says("leading")
    killed.process.kill()
    killed.process.wait()
    restarted = programs.python(CRASHING).says("serving").says("leading")
    restarted.process.stdin.close()
    restarted.result()
