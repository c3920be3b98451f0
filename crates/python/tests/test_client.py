"""The client for event loops, and the one without."""

import asyncio
import contextlib
import gc
import multiprocessing
import os
import signal
import subprocess
import threading
import time

import pytest

import quorate
from quorate import Condition, Step
from quorate.testing import binary

# Generous: waited for only when something is wrong.
PATIENCE_S = 180


def test_text_and_bytes_come_back(client):
    revision = client.put("a", "é")
    found = client.get(b"a")
    assert (found.key, found.value, found.text) == ("a", "é".encode(), "é")
    assert (found.created, found.modified, found.version) == (revision, revision, 1)
    client.put(b"\xff\x00", b"\xfe")
    [record] = client.entries(b"\xff")
    assert (os.fsencode(record.key), record.value) == (b"\xff\x00", b"\xfe")
    assert client.get(record.key).value == b"\xfe", "a key that is no text is accepted as it was given"
    assert client.get("nothing") is None
    with pytest.raises(TypeError, match="expected str or bytes, not int"):
        client.put("a", 1)


def test_entries_expire(client):
    client.put("ttl/kept", "1", ttl=3_600)
    assert abs(client.expires_at("ttl/kept") - time.time() - 3_600) < PATIENCE_S
    deadline = client.expires_at("ttl/kept")
    client.update("ttl/kept", lambda value: value + b"1")
    assert client.expires_at("ttl/kept") == deadline
    client.put("ttl/kept", "2")
    assert client.expires_at("ttl/kept") is None
    client.put("ttl/put", "1", ttl=0.05)
    client.update("ttl/update", lambda _: "1", ttl=0.05)
    client.transaction([], [Step.put("ttl/step", "1", ttl=0.05), Step.put("ttl/plain", "1")])
    until = time.monotonic() + PATIENCE_S
    while [it.key for it in client.entries("ttl/")] != ["ttl/kept", "ttl/plain"]:
        assert time.monotonic() < until
        time.sleep(0.02)
    for ttl in (0, -1, float("nan"), float("inf")):
        with pytest.raises(ValueError, match="positive number of seconds"):
            client.put("ttl/kept", "3", ttl=ttl)


def test_an_update_retries_after_conflicts(client):
    def change(value):
        if len(value or b"") < 3:
            client.put("contended", (value or b"") + b"x")
        return (value or b"") + b"!"

    client.update("contended", change)
    assert client.get("contended").text == "xxx!"


def test_entries_come_in_pages(client):
    for number in range(25):
        client.put(f"n/{number:02}", str(number))
    assert [int(it.text) for it in client.entries("n/", page=10)] == list(range(25))
    assert (client.count("n/"), client.delete("n/00"), client.delete("n/00")) == (25, True, False)
    assert client.delete_prefix("n/") == 24


def test_a_transaction_does_all_or_nothing(client):
    first = client.transaction([Condition.absent("t")], [Step.put("t", "1"), Step.put("u", "1")], [Step.get("t")])
    assert (first.succeeded, first.records) == (True, [])
    found = client.get("t")
    again = client.transaction([Condition.absent("t")], [Step.put("t", "2")], [Step.get("t"), Step.get("x")])
    assert (again.succeeded, again.records[0].text, again.records[1]) == (False, "1", None)
    conditions = [Condition.exists("t"), Condition.value("t", "1"), Condition.modified("t", found.modified)]
    assert client.transaction(conditions, [Step.delete_prefix("t"), Step.delete("u")]).succeeded
    assert client.count() == 0


def test_errors_say_whether_something_was_applied(client):
    with pytest.raises(quorate.Rejected) as refused:
        client.put("", "v")
    assert (refused.value.applied, refused.value.reason, refused.value.field) == (False, "INVALID_FIELD", "key")
    nobody = quorate.sync.Client("127.0.0.1:1", timeout=0.3)
    with pytest.raises(quorate.Unavailable) as unheard:
        nobody.put("a", "b")
    assert unheard.value.applied is False
    with pytest.raises(quorate.Rejected, match="nowhere"):
        quorate.Client("nowhere")


def test_many_calls_at_once(run):
    async def work(client):
        await asyncio.gather(*(client.put(f"k{number}", str(number)) for number in range(500)))
        found = await asyncio.gather(*(client.get(f"k{number}") for number in range(500)))
        assert [int(it.text) for it in found] == list(range(500))

    run(work)


def test_who_is_called_away_loses_no_change(run):
    async def work(client):
        changes, seen = client.watch("w/"), []
        asking = asyncio.ensure_future(anext(changes))
        await asyncio.sleep(0.2)

        async def write():
            for number in range(300):
                await client.put("w/x", str(number))

        writing = asyncio.create_task(write())
        seen.append(int((await asking).text))
        while len(seen) < 300:
            with contextlib.suppress(TimeoutError):
                seen.append(int((await asyncio.wait_for(anext(changes), 0.001)).text))
        await writing
        assert seen == list(range(300))

    run(work)


def test_a_watch_goes_on_after_a_token(client):
    first = client.put("x/1", "a")
    client.transaction([], [Step.put("x/2", "b"), Step.put("x/3", "c")])
    client.delete("x/1")
    changes = client.watch("x/", since=first, previous=True)
    all_of_them = [next(changes) for _ in range(4)]
    assert [(it.key, it.text, it.deleted) for it in all_of_them] == [
        ("x/1", "a", False),
        ("x/2", "b", False),
        ("x/3", "c", False),
        ("x/1", None, True),
    ]
    assert all_of_them[3].previous == b"a"
    # In the middle of a revision all of it comes again.
    assert next(client.watch("x/", since=all_of_them[1].token)).key == "x/2"
    assert next(client.watch("x/", since=all_of_them[2].token)).deleted
    with pytest.raises(quorate.Rejected, match="not a valid change token"):
        client.watch("x/", since="yesterday")


def test_entries_are_of_one_revision(client):
    for key in ("one/a", "one/b", "one/c"):
        client.put(key, "old")
    entries = client.entries("one/", page=1)
    first = next(entries)
    client.put("one/c", "new")
    assert [it.text for it in (first, *entries)] == ["old"] * 3


def test_a_mapping_follows_entries(client):
    client.put("c/a", "1")
    states = client.follow("c/")
    assert dict(next(states)) == {"c/a": b"1"}
    client.put("c/b", "2")
    assert dict(next(states)) == {"c/a": b"1", "c/b": b"2"}
    client.delete("c/a")
    assert dict(next(states)) == {"c/b": b"2"}


def test_a_lock_keeps_others_out(client, run):
    with client.lock("l", wait=5) as lock:
        assert lock.is_held and client.get(lock.key) is not None
        with pytest.raises(quorate.LockTimeout), client.lock("l", wait=0):
            pass

        async def work(other):
            with pytest.raises(quorate.LockTimeout):
                async with other.lock("l", wait=0.2):
                    pass

        run(work)
        first = lock.epoch
    with client.session(ttl=5) as session, client.lock("l", session=session) as lock:
        assert lock.epoch > first
        assert lock.epoch == (0, lock.token)


def test_the_next_lock_uses_the_session_of_the_last_one_if_it_can(client):
    def session_of(**options):
        with client.lock("again", **options) as lock:
            return lock.key.split("/")[2]

    first = session_of()
    assert session_of() == first
    assert session_of(session=20) != first

    with client.lock("again") as outer, client.lock("other") as inner:
        assert outer.key.split("/")[2] != inner.key.split("/")[2]
    assert not list(client.entries("lock/"))

    last = session_of()
    client.close()
    assert session_of() != last


def test_closing_a_client_releases_its_locks_and_leaderships(client, run):
    with pytest.raises(quorate.LockLost), client.lock("report") as lock, client.lead("chair", "me") as leadership:
        client.close()
        held = lock.is_held, leadership.is_held, list(client.entries("lock/report/")), client.leader("chair")
    assert held == (False, False, [], None)

    async def work(other):
        entered = asyncio.Event()

        async def hold():
            async with other.lock("report"):
                entered.set()
                await asyncio.sleep(60)

        holding = asyncio.create_task(hold())
        await entered.wait()
        await other.close()
        assert not list(client.entries("lock/report/"))
        with pytest.raises(quorate.LockLost):
            await holding

    run(work)


def test_a_lock_that_nobody_waits_for_any_more_is_free(run):
    async def work(client):
        async with client.session(ttl=60) as session:
            for number in range(60):
                taking = asyncio.create_task(client.lock("fleeting", session=session).__aenter__())
                # Before, while and after it is taken.
                await asyncio.sleep(number / 5_000)
                taking.cancel()
                [taken] = await asyncio.gather(taking, return_exceptions=True)
                if not isinstance(taken, asyncio.CancelledError):
                    await taken.__aexit__(None, None, None)
            async with client.lock("fleeting", wait=20):
                pass

    run(work)


def test_work_is_cancelled_when_its_lock_is_lost(quorate_cluster, client, run):
    def evict(lock):
        session = lock.key.split("/")[-2]
        endpoints = ",".join(quorate_cluster.endpoints)
        subprocess.run([binary(), "--endpoints", endpoints, "session", "evict", session], check=True, timeout=30)

    async def work(other):
        with pytest.raises(quorate.LockLost):
            async with other.lock("broken", session=3.0) as lock:
                await asyncio.to_thread(evict, lock)
                await asyncio.sleep(60)
        # The task itself goes on.
        await asyncio.sleep(0)
        assert asyncio.current_task().cancelling() == 0

    run(work)
    with pytest.raises(quorate.LockLost), client.lock("broken", session=3.0) as lock:
        evict(lock)
        until = time.monotonic() + 20
        while lock.is_held and time.monotonic() < until:
            time.sleep(0.01)


def test_an_error_in_the_work_is_not_hidden(run):
    async def work(client):
        with pytest.raises(KeyError):
            async with client.lock("e"):
                raise KeyError("x")
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.1), client.lock("e"):
                await asyncio.sleep(60)

    run(work)


def test_a_leader_is_seen(client):
    assert client.leader("e") is None
    with client.lead("e", "one") as leadership:
        leadership.proclaim("two")
        assert (client.leader("e").text, client.leader("e").epoch) == ("two", leadership.epoch)
    assert client.leader("e") is None


def test_ctrl_c_ends_a_watch_that_waits(client):
    main = threading.main_thread().ident
    threading.Timer(0.3, lambda: signal.pthread_kill(main, signal.SIGINT)).start()
    changes = client.watch("nothing/")
    with pytest.raises(KeyboardInterrupt):
        next(changes)
    client.put("nothing/a", "b")
    assert next(changes).text == "b", "nothing was lost"


def _in_a_fork(client, queue):
    try:
        client.get("a")
    except RuntimeError as error:
        queue.put(str(error))


def test_a_fork_is_told_what_to_do(client):
    client.get("a")
    context = multiprocessing.get_context("fork")
    queue = context.Queue()
    process = context.Process(target=_in_a_fork, args=(client, queue))
    process.start()
    assert "spawn" in queue.get(timeout=20)
    process.join(20)
    assert process.exitcode == 0


def test_event_loops_come_and_go(quorate_cluster):
    client = quorate.Client(quorate_cluster.endpoints)

    async def work():
        await client.put("loop", "x")

    def descriptors():
        gc.collect()
        return len(os.listdir("/proc/self/fd"))

    asyncio.run(work())
    before = descriptors()
    for _ in range(20):
        asyncio.run(work())
    assert descriptors() <= before + 2


def test_each_thread_may_have_a_loop(quorate_cluster):
    client, failed = quorate.Client(quorate_cluster.endpoints, timeout=20.0), []

    async def work(number):
        for one in range(50):
            await client.put(f"thread/{number}", str(one))

    def loops(number):
        try:
            for _ in range(5):
                asyncio.run(work(number))
        except Exception as error:
            failed.append(error)

    threads = [threading.Thread(target=loops, args=(number,), daemon=True) for number in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(PATIENCE_S)
        assert not thread.is_alive()
    assert failed == []


def test_a_killed_leader_is_no_matter(quorate_cluster, client):
    leader = quorate_cluster.leader()
    quorate_cluster.kill(leader)
    try:
        for number in range(20):
            client.put("after", str(number))
        assert client.get("after").text == "19"
        client.delete("after")
    finally:
        quorate_cluster.start(leader)
    quorate_cluster.restart(quorate_cluster.leader())
    client.put("after", "a restart")
    leader = quorate_cluster.leader()
    quorate_cluster.pause(leader)
    client.put("after", "a pause")
    quorate_cluster.resume(leader)
