"""Each example does what it says."""

import contextlib
import os
import pathlib
import signal
import socket
import subprocess
import sys

import pytest
from test_shards import owner
from test_worker import PATIENCE_S, eventually, saved

ROOT = pathlib.Path(__file__).parents[3]
EXAMPLES = pathlib.Path(__file__).parents[1] / "examples"
RECORDED = os.environ.get("QUORATE_WORKFLOWS", "")


@pytest.fixture
def start(quorate_cluster, client):
    """Starts an example; it is ended with the test."""
    environment = {**os.environ, "QUORATE_ENDPOINTS": ",".join(quorate_cluster.endpoints)}
    with contextlib.ExitStack() as running:

        def start(name, *arguments):
            command = [sys.executable, EXAMPLES / name, *arguments]
            process = subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True)
            running.enter_context(process)
            running.callback(process.send_signal, signal.SIGTERM)
            return process

        yield start


def test_a_lock_around_a_job(start, client):
    assert start("clean_up.py").communicate(timeout=PATIENCE_S)[0] == "cleaning up\n"
    with client.lock("clean-up"):
        assert start("clean_up.py").communicate(timeout=PATIENCE_S)[0] == "another machine does it\n"


def test_another_leader_takes_over(start, client):
    first = start("scheduler.py")
    assert first.stdout.readline() == "started job 1\n"
    epoch = client.leader("scheduler").epoch
    second = start("scheduler.py")
    first.kill()
    assert second.stdout.readline() == "started job 1\n"
    assert client.leader("scheduler").epoch > epoch


def test_settings_follow_what_is_written(start, client):
    program = start("settings.py")
    assert program.stdout.readline() == "Hi everybody\n"
    client.put("config/greeter/greeting", "Hello")
    assert program.stdout.readline() == "Hello everybody\n"
    client.delete("config/greeter/greeting")
    assert program.stdout.readline() == "Hi everybody\n"


def test_visits_are_counted_though_a_worker_is_killed(start, client):
    killed = start("visits.py")
    eventually("it has begun", lambda: saved(client, "shop", "count"))
    killed.kill()
    start("visits.py")
    wanted = {"books": "1000", "games": "1000", "music": "1000"}
    eventually("all are counted", lambda: saved(client, "shop", "count") == wanted)


def test_each_click_is_in_one_window(start, client):
    program = start("windows.py")
    wanted = {"home": "100", "cart": "100", "help": "100"}
    eventually("all windows are closed", lambda: saved(client, "clicks", "total") == wanted)
    assert saved(client, "clicks", "window") == {}
    program.terminate()
    assert program.stdout.read().count("home") > 1, "the clicks take longer than a window"


def test_counters_continue_on_another_copy(start, client):
    def count(address, key):
        while True:
            host, port = address.split(":")
            with socket.create_connection((host, port), PATIENCE_S) as connection:
                connection.sendall(f"{key}\n".encode())
                reply = connection.makefile().readline().strip()
            if not reply.startswith("ask "):
                return reply
            address = reply.removeprefix("ask ")

    first, second = start("counters.py", "127.0.0.1"), start("counters.py", "127.0.0.1")
    addresses = [it.stdout.readline().strip() for it in (first, second)]
    assert [it.stdout.readline().split()[0] for it in (first, second)] == ["gained", "gained"]
    assert {count(addresses[0], key) for key in range(20)} == {"1"}
    first.terminate()
    assert "leaving" in first.stdout.read() and first.wait() == 0
    router = client.router("counters", 16)
    eventually("the second has all", lambda: all(owner(router, f"counters/{key}") == addresses[1] for key in range(20)))
    assert {count(addresses[1], key) for key in range(20)} == {"2"}
    eventually("the singleton reports", lambda: (found := client.get("keys")) and found.text == "20")


def recorded():
    yield ROOT / "config/networks/survey.json"
    missing = pytest.mark.skip(reason="data: QUORATE_WORKFLOWS is not set")
    name = "srasearch-chameleon-10a-003.json"
    yield pytest.param(pathlib.Path(RECORDED, name), marks=[] if RECORDED else missing)


@pytest.mark.parametrize("file", list(recorded()), ids=lambda file: file.stem)
def test_a_recorded_workflow_runs(start, file, tmp_path):
    program = start("workflow.py", file, tmp_path)
    tasks, done = file.read_text().count('"parents"'), ""
    # Lines of several threads may be mixed.
    while done.count(" is done") < tasks:
        done += program.stdout.readline()
    assert any(path.read_text().startswith("made by") for path in tmp_path.iterdir())
