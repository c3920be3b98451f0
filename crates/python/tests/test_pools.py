"""Pools and their grants."""

import asyncio
import signal
import threading

import pytest

import quorate


def test_a_pool_without_tenants_is_a_counting_semaphore(client):
    client.create_pool("slots", {"slot": 2})
    inside, most, lock = 0, 0, threading.Lock()
    both = threading.Barrier(2, timeout=60)

    def work():
        nonlocal inside, most
        with client.acquire("slots", slot=1):
            with lock:
                inside += 1
                most = max(most, inside)
            both.wait()
            with lock:
                inside -= 1

    threads = [threading.Thread(target=work) for _ in range(6)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert (most, both.broken, client.allocations("slots")) == (2, False, [])
    client.delete_pool("slots")


def test_a_request_says_why_it_is_not_granted(client):
    client.create_pool("why", {"cpu": 1.5, "gpu": ["a", "b"]}, tenants={"try": {"limit": {"gpu": 1}}})
    with pytest.raises(quorate.Rejected, match="no resource gpus"), client.acquire("why", gpus=1, tenant="try"):
        pass
    with client.acquire("why", gpu=1, cpu=0.5, tenant="try") as grant:
        assert grant.units == {"gpu": ["a"]}
        with pytest.raises(quorate.GrantTimeout, match="limited to 1 gpu"), client.acquire("why", gpu=1, tenant="try", wait=0):
            pass
        client.set_pool("why", tenants={"try": {"limit": {"gpu": None}}})
        with client.acquire("why", {"gpu": 1}, tenant="try", wait=0) as second:
            assert (second.units, second.epoch > grant.epoch and second.token > grant.token) == ({"gpu": ["b"]}, True)
    [pool] = [it for it in client.pools() if it.name == "why"]
    assert (pool.capacity, pool.granted, list(pool.tenants)) == ({"cpu_millis": 1500, "gpu": 2}, {}, ["try"])
    with pytest.raises(ValueError, match="wieght"):
        client.set_pool("why", tenants={"try": {"wieght": 2}})


def test_a_task_that_ignores_a_revocation_is_cancelled_before_the_next_holder_starts(run):
    async def work(client):
        await client.create_pool("licence", {"seat": 1}, tenants={"a": {}, "b": {"guarantee": {"seat": 1}}}, grace=1)
        events, started = [], asyncio.Event()

        async def borrow():
            with pytest.raises(quorate.GrantLost, match="preempted"):
                async with client.acquire("licence", seat=1, tenant="a") as grant:
                    started.set()
                    events.append(await grant.revoked() and grant.revocation.cause)
                    try:
                        await asyncio.Event().wait()
                    finally:
                        events.append("stopped")

        borrower = asyncio.create_task(borrow())
        await started.wait()
        async with client.acquire("licence", seat=1, tenant="b"):
            events.append("started")
        await borrower
        assert events == ["preempted", "stopped", "started"]

    run(work)


def test_the_loop_of_the_guide_ends_when_the_grant_is_lost(client):
    client.create_pool("lost", {"gpu": 1})
    causes = []
    with pytest.raises(quorate.GrantLost, match="was lost"), client.acquire("lost", gpu=1) as grant:
        # As the end of its session does.
        grant._grant.release()
        causes.append(grant.revocation.cause)
    assert (causes, grant.revocation) == (["lost"], None)


def test_cancelled_requests_leak_nothing(run):
    async def work(client):
        await client.create_pool("cancel", {"slot": 1})

        async def hold():
            async with client.acquire("cancel", slot=1, ttl=120):
                await asyncio.Event().wait()

        for step in range(30):
            task = asyncio.create_task(hold())
            await asyncio.sleep(step / 1000)
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
        async with client.acquire("cancel", slot=1, wait=60) as grant:
            assert [it.id for it in await client.allocations("cancel") if it.state == "granted"] == [grant.id]

    run(work)


def test_an_interrupted_wait_withdraws_its_request(client):
    def interrupt():
        while len(client.allocations("interrupted")) < 2:
            pass
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

    client.create_pool("interrupted", {"slot": 1})
    former = signal.signal(signal.SIGUSR1, signal.default_int_handler)
    with client.acquire("interrupted", slot=1):
        threading.Thread(target=interrupt).start()
        with pytest.raises(KeyboardInterrupt), client.acquire("interrupted", slot=1, ttl=120):
            pass
    signal.signal(signal.SIGUSR1, former)
    with client.acquire("interrupted", slot=1, wait=60) as grant:
        assert grant.is_held


def test_a_network_names_its_pool(client):
    @quorate.process
    def train(message):
        yield message.data

    client.create_pool("training", {"gpu": 1}, tenants={"team": {}})
    network = quorate.Network("pooled", pool="training", tenant="team", wait_for_grant=True).add(train, needs={"gpu": 1})
    client.apply_network(network)
    with pytest.raises(quorate.Rejected, match="network pooled names pool training"):
        client.delete_pool("training")
    client.delete_network("pooled")


def test_a_pool_that_is_created_if_absent_keeps_later_changes(client):
    def capacity():
        return next(pool.capacity for pool in client.pools() if pool.name == "kept")

    client.create_pool("kept", {"slot": 2}, if_absent=True)
    assert capacity() == {"slot": 2}
    client.set_pool("kept", {"slot": 50})
    client.create_pool("kept", {"slot": 2}, if_absent=True)
    assert capacity() == {"slot": 50}


@pytest.mark.parametrize("what", ["grant", "lock"])
def test_a_task_that_is_cancelled_as_it_leaves_still_releases(run, what):
    async def work(client):
        await client.create_pool("leaving", {"slot": 1})

        def hold():
            return client.acquire("leaving", slot=1, ttl=600) if what == "grant" else client.lock("leaving", session=600)

        async def job(held):
            async with held:
                asyncio.current_task().cancel()

        # They stay referenced, so only a release can free them. Each job waits for the one before it.
        all_held = [hold() for _ in range(10)]
        for held in all_held:
            [ended] = await asyncio.gather(job(held), return_exceptions=True)
            assert isinstance(ended, asyncio.CancelledError)
        async with hold():
            pass
        await client.delete_pool("leaving")

    run(work, within=30)
