"""What people do wrong, or in another way than most, gives the right result or says what is wrong."""

import concurrent.futures
import functools
import signal
import subprocess
import sys
import threading
import time

import pytest
from test_worker import PATIENCE_S, eventually, running

import quorate


def test_nothing_is_lost_between_reading_and_watching(client):
    client.put("jobs/1", "a")
    changes = client.watch("jobs/")
    client.put("jobs/2", "b")
    assert next(changes).key == "jobs/2"


def test_a_watch_can_be_closed_from_elsewhere(client):
    changes = client.watch("nothing/")
    threading.Timer(0.2, changes.close).start()
    assert list(changes) == []


def test_an_object_takes_its_lock_once_at_a_time(client):
    lock = client.lock("once")
    with lock, pytest.raises(RuntimeError, match="one `with` at a time"), lock:
        pass
    with lock:
        assert lock.is_held


def test_an_election_is_won_or_not_at_once(client):
    with client.lead("free", "me", wait=0):
        with pytest.raises(quorate.LockTimeout), client.lead("free", "you", wait=0):
            pass
        assert client.leader("free").text == "me"


def test_times_are_not_negative(client):
    with pytest.raises(ValueError, match="non-negative number of seconds"), client.lock("x", wait=-1):
        pass


def test_components_are_what_they_seem_to_be():
    @quorate.process
    def inner(message):
        pass

    @functools.wraps(inner)
    def wrapped(message):
        pass

    with pytest.raises(TypeError, match="its outermost decorator"):
        quorate.Network("x").add(wrapped)

    @quorate.process(name="inner")
    def another(message):
        pass

    with pytest.raises(ValueError, match="two components have the name 'inner'"):
        quorate.Network("x").connect(inner, another)
    with pytest.raises(ValueError, match="cannot keep state"):
        quorate.process(state=True, batch=5)
    with pytest.raises(TypeError, match=r"quorate\.sync\.Client"):
        quorate.run(inner, client=quorate.Client())
    network = quorate.Network("x").add(inner, id="first").connect(inner, "second")
    assert 'from = "first"' in network.to_toml()
    with pytest.raises(ValueError, match="inf"):
        quorate.Network("x").add(inner, config=float("inf")).to_toml()


def test_what_is_returned_is_one_message(client):
    seen = []

    @quorate.process
    def several(message):
        if message.text == "list":
            return [1, 2]
        return bytearray(b"ab")

    @quorate.process
    def keep(message):
        seen.append(message.text)

    with running(client, quorate.Network("returned").connect(several, keep)):
        client.send("returned", "several", "list")
        client.send("returned", "several", "bytes")
    assert seen == ["[1, 2]", "ab"]


def test_a_handler_may_send_from_several_threads(client):
    seen = []

    @quorate.process
    def spread(message):
        with concurrent.futures.ThreadPoolExecutor(4) as threads:
            list(threads.map(lambda number: message.send([{"n": number}] * 500), range(40)))

    @quorate.process
    def keep(message):
        seen.append(message.json()[0]["n"])

    with running(client, quorate.Network("spread").connect(spread, keep)):
        client.send("spread", "spread", "")
    assert sorted(seen) == list(range(40))


def test_a_position_is_kept_over_items_without_one(client):
    opened, seen = [], []

    @quorate.source
    def some(position):
        opened.append(position)
        if position is None:
            yield quorate.Send("a", position=7)
            yield "b"

    @quorate.process
    def keep(message):
        seen.append(message.text)

    network, key = quorate.Network("kept").connect(some, keep), "networks/kept/position/some"
    for _ in range(2):
        with running(client, network):
            eventually("both are finished", lambda: len(seen) == 2)
            eventually("the position is stored", lambda: [it for it in client.entries(key) if it.text.endswith(" 7")])
    assert opened[0] is None and set(opened[1:]) <= {"7"}


def test_who_hears_of_a_worker_may_use_a_client(client):
    @quorate.process
    def idle(message):
        pass

    worker = quorate.Worker([idle.__quorate_component__], client, ttl=2.0)
    heard = []

    def tell(what, of):
        client.put("heard", what)
        heard.append(what)
        worker.stop()

    worker.run(tell)
    assert heard[0] == "registered"
    with pytest.raises(RuntimeError, match="runs once"):
        worker.run()


BUSY = """
import asyncio, itertools, sys, threading, time
import quorate

@quorate.source
def numbers():
    for number in itertools.count():
        time.sleep(0.002)
        yield number

@quorate.process
def work(message):
    time.sleep(0.002)
    yield message.data

@quorate.process
async def last(message):
    await asyncio.sleep(0.001)

network = quorate.Network("busy").connect(numbers, work, last)
if sys.argv[1] == "daemon":
    threading.Thread(target=lambda: quorate.run(network, ttl=3.0), daemon=True).start()
    time.sleep(1)
else:
    quorate.run(network, ttl=3.0)
"""


@pytest.mark.parametrize("way", ["daemon", "interrupted"])
def test_a_program_ends_well_though_handlers_work(client, quorate_cluster, way):
    environment = {"QUORATE_ENDPOINTS": ",".join(quorate_cluster.endpoints), "PATH": "/usr/bin:/bin"}
    for _ in range(4):
        command = [sys.executable, "-c", BUSY, way]
        process = subprocess.Popen(command, env=environment, stderr=subprocess.PIPE, text=True)
        if way == "interrupted":
            eventually("it works", lambda process=process: "started busy/last" in process.stderr.readline())
            process.send_signal(signal.SIGINT)
            time.sleep(0.02)
            process.send_signal(signal.SIGINT)
        _, said = process.communicate(timeout=PATIENCE_S)
        # No signal but that of Ctrl-C ended it.
        assert process.returncode in (0, 1, 130, -signal.SIGINT), said
    client.delete_network("busy")


def test_a_batch_that_saves_fails_its_messages(client):
    @quorate.process(batch=5, wait=0.01)
    def total(messages):
        messages[0].save(1)

    with running(client, quorate.Network("saving").add(total)), pytest.raises(quorate.MessageFailed, match="state"):
        client.send("saving", "total", "x")


def test_generated_stubs_are_importable_beside_the_package(tmp_path):
    (tmp_path / "quorate/v1").mkdir(parents=True)
    (tmp_path / "quorate/v1/store_pb2.py").write_text("NAME = 'stub'")
    (tmp_path / "main.py").write_text("from quorate.v1 import store_pb2\nfrom quorate import Client\nprint(store_pb2.NAME)")
    assert subprocess.check_output([sys.executable, tmp_path / "main.py"], text=True) == "stub\n"
