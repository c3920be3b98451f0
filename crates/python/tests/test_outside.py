"""Systems outside the cluster: built-in sources and sinks, and a database with fenced writes."""

import contextlib
import json
import os
import pathlib
import re
import shutil
import socket
import subprocess
import threading

import pytest
from test_worker import PATIENCE_S, eventually, running, saved

import quorate

# tests/last-manual sets the variable, to run the examples of the last release.
PAGE = pathlib.Path(os.environ.get("QUORATE_MANUAL", pathlib.Path(__file__).parents[3])) / "docs/dataflow/workers.md"


@pytest.fixture
def nats(tmp_path):
    """The URL of a server, and a function that sends it a request."""
    if not shutil.which("nats-server"):
        pytest.skip("nats-server not found in PATH (see .ci/install-tools)")
    command = ["nats-server", "-js", "-a", "127.0.0.1", "-p", "-1", "-sd", tmp_path, "--ports_file_dir", tmp_path]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as server, contextlib.ExitStack() as stack:
        stack.callback(server.kill)
        ports = eventually("it listens", lambda: "".join(it.read_text() for it in tmp_path.glob("*.ports")))
        [url] = json.loads(ports)["nats"]
        connection = stack.enter_context(socket.create_connection(("127.0.0.1", int(url.rpartition(":")[2])), PATIENCE_S))
        lines = stack.enter_context(connection.makefile())
        connection.sendall(b"CONNECT {}\r\nSUB reply 1\r\n")

        def request(subject, body):
            data = json.dumps(body)
            connection.sendall(f"PUB {subject} reply {len(data)}\r\n{data}\r\n".encode())
            return json.loads(next(line for line in lines if line.startswith("{")))

        yield url, request


def test_a_stream_is_counted_into_another(client, nats):
    url, request = nats
    for name in ("in", "out"):
        request(f"$JS.API.STREAM.CREATE.{name}", {"name": name, "subjects": [name]})
    for user in ("ann", "bob", "ann"):
        request("in", {"user": {"id": user}})

    @quorate.process(state=True)
    def count(message):
        message.save(int(message.state or 0) + 1)
        yield message.key

    orders = quorate.builtin("orders", source={"nats": url, "stream": "in"}, key_field="user.id")
    users = quorate.builtin("users", sink={"nats": url, "subject": "out"})
    with running(client, quorate.Network("shop").connect(orders, count, users)):
        eventually("all is published", lambda: request("$JS.API.STREAM.INFO.out", {})["state"]["messages"] == 3)
        assert saved(client, "shop", "count") == {"ann": "2", "bob": "1"}


def test_an_unusable_table_is_refused_without_its_credentials(client):
    with pytest.raises(ValueError, match="worker run"):
        quorate.builtin("journal", source={"command": ["journalctl"]})
    network = quorate.Network("n").add(quorate.builtin("out", sink={"nats": "u:secret@127.0.0.1:1", "subject": "*"}))
    with pytest.raises(ValueError, match="without wildcards") as raised:
        quorate.Worker(network.components.values(), client)
    assert "secret" not in f"{raised.value} {network.components} {network.to_toml()}"


def test_the_documented_database_counts_once_and_refuses_a_former_owner(client, tmp_path):
    [example] = re.findall(r"^```python\n(import sqlite3.*?)^```", PAGE.read_text(), re.DOTALL | re.MULTILINE)
    names = {}
    exec(example, names)
    config, epochs, is_up = {"database": str(tmp_path / "totals.db")}, set(), threading.Event()

    @quorate.source
    def amounts():
        return (quorate.Send(amount, key="ann") for amount in range(1, 11))

    @quorate.process
    def gate(message):
        """Keeps the offset from moving, so that the second worker gets the same messages."""
        epochs.add(message.epoch)
        if not is_up.is_set():
            raise quorate.Retry("down")

    network = quorate.Network("books", partitions=1).add(names["Totals"], config=config)
    client.apply_network(network.connect(amounts, "totals").connect(amounts, gate))

    @contextlib.contextmanager
    def owner(name):
        worker = quorate.Worker(network.components.values(), client, name=name)
        thread = threading.Thread(target=worker.run)
        thread.start()
        try:
            yield
        finally:
            worker.stop()
            thread.join(PATIENCE_S)

    former = names["Totals"](config)

    def total():
        return former.db.execute("SELECT total FROM totals").fetchall()

    with owner("first"):
        eventually("all is added", lambda: epochs and total() == [(55,)])
    first = max(epochs)
    is_up.set()
    with owner("second"):
        eventually("all is replayed", lambda: client.get("networks/books/position/amounts").text.startswith("10 "))
    client.delete_network("books")
    assert max(epochs) > first
    with pytest.raises(quorate.Retry):
        former.handle(quorate.Message("100", key="ann", epoch=first))
    assert total() == [(55,)]
