"""A watch skips no change silently, and a cancelled wait loses nothing."""

import asyncio
import contextlib
import subprocess
import time
import urllib.request

import pytest

import quorate
import quorate.testing


async def cancelling(call):
    """Cancels the call after one turn of the event loop, then after two, and so on."""
    turns = 0
    while True:
        turns += 1
        task = asyncio.ensure_future(call())
        for _ in range(turns):
            await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait([task])
        with contextlib.suppress(asyncio.CancelledError):
            return task.result()


def test_a_change_after_a_read_is_delivered_or_reported_as_compacted():
    with quorate.testing.cluster(1) as cluster, cluster.client() as client:
        # The first read of a new cluster is at revision 0.
        assert client.get("config/mode") is None
        early, late = client.watch("config/"), client.watch("config/")
        client.put("config/mode", "new")
        assert next(early).text == "new"

        command = [quorate.testing.binary(), "--endpoints", cluster.endpoints[0], "settings", "set", "history_bytes_max", "0"]
        subprocess.run(command, check=True)
        client.put("other", "1")
        for _ in range(2):
            with pytest.raises(quorate.Rejected) as raised:
                next(late)
            assert raised.value.reason == "COMPACTED"


def test_a_new_client_gets_a_change_from_before_its_first_wait():
    with quorate.testing.cluster(1) as cluster, cluster.client() as writer, cluster.client() as reader:
        changes = reader.watch("orders/")
        writer.put("orders/17", "paid")
        writer.put("orders/18", "paid")
        assert next(changes).key == "orders/17"

        async def watch_and_write():
            async with quorate.Client(cluster.endpoints) as client:
                changes = client.watch("parcels/")
                writer.put("parcels/17", "sent")
                return await asyncio.wait_for(anext(changes), 60)

        assert asyncio.run(watch_and_write()).key == "parcels/17"


def test_cancelled_waits_lose_no_change(run):
    async def work(client):
        await client.get("n")
        changes, states = client.watch("n"), client.follow("n")
        assert await cancelling(states.__anext__) == {}
        for number in range(10):
            change, state, _ = await asyncio.gather(
                cancelling(changes.__anext__), cancelling(states.__anext__), client.put("n", str(number))
            )
            assert change.value == state["n"] == b"%d" % number

    run(work)


def test_cancelled_waits_lose_no_warm_up(run):
    async def work(client):
        async with client.shards("warmed", 2, address="a:1", warm_up=600) as old:
            assert [(await anext(old)).kind for _ in range(2)] == ["gained", "gained"]
            async with client.shards("warmed", 2, address="b:1", warm_up=600) as new:
                warm_up = await cancelling(lambda: anext(new.warm_ups()))
                assert warm_up.number in (0, 1)

    run(work)


def test_closing_a_watch_ends_its_stream_although_the_object_is_kept():
    with quorate.testing.cluster(1) as cluster, cluster.client() as client:

        def watchers():
            with urllib.request.urlopen(f"http://127.0.0.1:{cluster._metrics[0]}/metrics") as page:
                return next(float(line.split()[1]) for line in page if line.startswith(b"quorate_watchers "))

        changes = client.watch("key", since=client.put("key", "value"))
        next(changes)
        assert watchers() == 1
        changes.close()
        deadline = time.monotonic() + 60
        while watchers() > 0:
            assert time.monotonic() < deadline
            time.sleep(0.05)
