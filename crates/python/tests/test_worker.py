"""Processes written in Python, on workers in this program."""

import contextlib
import signal
import subprocess
import sys
import threading
import time
import tomllib

import pytest

import quorate
import quorate.sync

# Generous: waited for only when something is wrong.
PATIENCE_S = 180


def eventually(what, attempt):
    until = time.monotonic() + PATIENCE_S
    while not (found := attempt()):
        assert time.monotonic() < until, what
        time.sleep(0.02)
    return found


@contextlib.contextmanager
def running(client, network, **options):
    """Runs a network on a worker in a thread."""
    worker = quorate.Worker(network.components.values(), client, ttl=2.0, **options)
    client.apply_network(network)
    thread = threading.Thread(target=worker.run)
    thread.start()
    try:
        yield worker
    finally:
        worker.stop()
        thread.join(PATIENCE_S)
        assert not thread.is_alive()
        client.delete_network(network.name)


def saved(client, network, process):
    prefix = f"networks/{network}/state/{process}/"
    return {it.key.removeprefix(prefix): it.text for it in client.entries(prefix)}


def test_a_stream_is_counted_once(client):
    @quorate.source
    def lines():
        for number in range(200):
            yield f"{'even' if number % 2 == 0 else 'odd'} {number}"

    @quorate.process
    def parse(message):
        kind, number = message.text.split()
        yield quorate.Send({"number": int(number)}, key=kind)

    @quorate.process(state=True)
    def total(message):
        message.save(int(message.state or 0) + message.json()["number"])

    network = quorate.Network("sums").connect(lines, parse, total)
    wanted = {"even": str(sum(range(0, 200, 2))), "odd": str(sum(range(1, 200, 2)))}
    with running(client, network):
        eventually("all is counted", lambda: saved(client, "sums", "total") == wanted)


def test_each_kind_of_handler_answers(client):
    @quorate.process
    class Scaled:
        def __init__(self, config):
            self.by = config["by"]

        def handle(self, message):
            message.answer(self.by * int(message.text))

    @quorate.process
    async def later(message):
        message.answer(message.text.upper())

    network = quorate.Network("kinds").add(Scaled, config={"by": 3}).add(later)
    with running(client, network):
        assert client.send("kinds", "Scaled", 14) == b"42"
        assert client.send("kinds", "later", "a") == b"A"
        with pytest.raises(quorate.NotFound, match="no process"):
            client.send("kinds", "nobody", "a")


def test_a_handler_may_use_a_client(client):
    client.put("prices/book", "12")

    @quorate.process
    def price(message):
        message.answer(client.get(f"prices/{message.text}").value)

    with running(client, quorate.Network("prices").add(price)):
        assert client.send("prices", "price", "book") == b"12"


def test_connections_are_as_they_were_named():
    @quorate.process
    def a(message):
        yield 1

    @quorate.process
    def b(message):
        yield 2

    network = quorate.Network("n", partitions=2).add(a, instances=(1, 4), needs={"cpu_millis": 500}, config=['"\n', 1.5, True])
    network.connect("a", b, port="high", by_key=True)
    assert tomllib.loads(network.to_toml()) == {
        "policy": {"partitions": 2},
        "processes": [
            {
                "id": "a",
                "component": "a",
                "config": ['"\n', 1.5, True],
                "needs": {"cpu_millis": 500},
                "parallelism": {"min": 1, "max": 4},
            },
            {"id": "b", "component": "b"},
        ],
        "connections": [{"from": "a", "to": "b", "port": "high", "share": "key"}],
    }


def test_a_failure_has_its_traceback(client):
    tried = []

    @quorate.process
    def divide(message):
        tried.append(message.text)
        if message.text == "x":
            raise quorate.Refuse("this is no number")
        if message.text == "later" and tried.count("later") < 3:
            raise quorate.Retry("not yet")
        return 1 // (0 if message.text == "0" else 1)

    with running(client, quorate.Network("failing").add(divide)):
        with pytest.raises(quorate.MessageFailed, match="this is no number"):
            client.send("failing", "divide", "x")
        with pytest.raises(quorate.MessageFailed, match=r"(?s)in divide.*ZeroDivisionError"):
            client.send("failing", "divide", "0")
        client.send("failing", "divide", "later")
        assert (tried.count("x"), tried.count("0"), tried.count("later")) == (1, 3, 3)


def test_batches_are_lists(client):
    sizes = []

    @quorate.source
    def numbers():
        return range(1_000)

    @quorate.process(batch=100, wait=0.05)
    def insert(messages):
        sizes.append(len(messages))
        yield sum(int(message.text) for message in messages)

    @quorate.process(state=True)
    def total(message):
        message.save(int(message.state or 0) + int(message.text))

    with running(client, quorate.Network("batches").connect(numbers, insert, total)):
        eventually("all is there", lambda: saved(client, "batches", "total") == {"": str(sum(range(1_000)))})
    assert max(sizes) > 10 and max(sizes) <= 100


def test_a_source_goes_on_where_it_was(client):
    opened, seen = [], []

    @quorate.source
    def letters(position):
        opened.append(position)
        letters = "abcdefgh"
        for at in range(int(position or 0), len(letters)):
            yield quorate.Send(letters[at], position=at + 1)
            if at == 3 and len(opened) == 1:
                eventually("what came is stored", lambda: client.get("networks/letters/position/letters"))
                raise OSError("the file is gone")

    @quorate.process
    def keep(message):
        seen.append(message.text)

    with running(client, quorate.Network("letters").connect(letters, keep)):
        eventually("all came", lambda: len(set(seen)) == 8)
    assert opened[0] is None and int(opened[1]) >= 1
    assert seen[-4:] == list("efgh")


def test_a_function_without_a_mark_is_named():
    with pytest.raises(TypeError, match=r"make @quorate\.process"):
        quorate.Network("x").add(print)


FILE = """
import quorate
import quorate.sync

tried = []

@quorate.process
def shout(message):
    if not tried:
        tried.append(message)
        raise quorate.Retry("not loud enough")
    message.answer(message.text.upper())

quorate.run(quorate.Network("file").add(shout), name="from-a-file", ttl=2.0)
"""


def test_a_file_is_a_whole_worker(client, quorate_cluster, tmp_path):
    file = tmp_path / "worker.py"
    file.write_text(FILE)
    environment = {"QUORATE_ENDPOINTS": ",".join(quorate_cluster.endpoints), "PATH": "/usr/bin:/bin"}
    process = subprocess.Popen([sys.executable, file], env=environment, stderr=subprocess.PIPE, text=True)
    try:
        eventually("it is registered", lambda: "registered" in process.stderr.readline())
        eventually("it runs", lambda: "started file/shout" in process.stderr.readline())
        assert client.send("file", "shout", "hello") == b"HELLO"
        assert "not loud enough" in process.stderr.readline()
    finally:
        process.send_signal(signal.SIGINT)
    assert process.wait(PATIENCE_S) == 0
    assert "Traceback" not in process.stderr.read()


def test_options_are_applied_with_the_network(client: quorate.sync.Client) -> None:
    @quorate.process
    def step(message: quorate.Message) -> None:
        pass

    client.apply_network(quorate.Network("optioned", dead_letter_overflow="block").add(step, timeout_ms=500))
    with pytest.raises(quorate.Rejected, match="timeout_ms"):
        client.apply_network(quorate.Network("optioned").add(step, timeout_ms=0))
    stored = [it.text for it in client.entries("networks/optioned/options")]
    assert stored == ['{"processes":{"step":{"timeout_ms":500}},"dead_letter_overflow":"block"}']
    client.delete_network("optioned")


@pytest.mark.parametrize("is_async", [False, True])
def test_a_constructor_that_raises_fails_the_partition_and_not_the_message(client, caplog, is_async):
    class Plain:
        def __init__(self):
            if "process Model cannot start: OSError('no model file')" not in caplog.text:
                raise OSError("no model file")

        def handle(self, message):
            message.answer("ready")

    class Async(Plain):
        async def handle(self, message):
            message.answer("ready")

    @quorate.process
    class Model(Async if is_async else Plain):
        pass

    with running(client, quorate.Network("models").add(Model)):
        assert client.send("models", "Model", "x", within=PATIENCE_S) == b"ready"
