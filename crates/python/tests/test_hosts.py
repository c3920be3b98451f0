"""The package in real hosts: forking servers, gevent, and programs that configure `logging`."""

import signal
import socket
import sys
import time
import urllib.request

import pytest
from test_worker import PATIENCE_S, eventually, running, saved

import quorate

APPLICATION = """
import os, quorate.sync
inherited = quorate.sync.Client()
inherited.put("loaded", "before the fork")

def application(environ, start_response):
    start_response("200 OK", [])
    try:
        inherited.get("loaded")
    except RuntimeError as error:
        inherited.close()
        with quorate.sync.Client() as client, client.lock("request"):
            return [f"{os.getpid()} {client.get('loaded').text}: {error}".encode()]
"""


@pytest.mark.parametrize("worker_class", ["sync", "gthread", "gevent"])
def test_gunicorn_preloads_an_application(programs, worker_class):
    (programs.folder / "site_app.py").write_text(APPLICATION)
    options = ["--preload", "--workers=2", "--max-requests=1", "--bind=127.0.0.1:0", "--no-control-socket"]
    server = programs.start(sys.executable, "-m", "gunicorn", *options, "--worker-class", worker_class, "site_app")
    url = server.says("Booting worker").output.split("Listening at: ")[1].split()[0]
    direct, pids = urllib.request.build_opener(urllib.request.ProxyHandler({})), set()
    while len(pids) < 3:
        try:
            text = direct.open(url, timeout=PATIENCE_S).read().decode()
        except ConnectionResetError:  # by a worker that is being replaced
            continue
        assert "before the fork" in text and "create a new Client after the fork" in text
        pids.add(text.split()[0])
    server.process.terminate()
    assert "quorate:" not in server.result()


FORKS = """
import os, sys, quorate.sync
client = quorate.sync.Client()
client.send("forks", "count", "")

def fork(work):
    if not (pid := os.fork()):
        work()
        sys.exit(0)
    assert os.waitpid(pid, 0)[1] == 0

def send():
    quorate.sync.Client().send("forks", "count", "")

def child():
    assert not lock.is_held and not session.is_valid
    for use in (lambda: next(changes), lambda: quorate.sync.Client().put("k", "v", session=session)):
        try:
            use()
            os._exit(3)
        except RuntimeError:
            pass
    send()
    fork(send)

with client.session() as session, client.lock("parent", session=session) as lock:
    changes = client.watch("later")
    for _ in range(3):
        fork(child)
    assert client.get(lock.key)
    client.put("later", "yes")
    print(next(changes).text)
"""


def test_children_have_their_own_ids_and_leave_the_parent_its_lock(programs, client):
    @quorate.process(state=True)
    def count(message):
        ids.add(message.id)
        message.save(int(message.state or 0) + 1)

    ids = set()
    with running(client, quorate.Network("forks").add(count)):
        assert programs.python(FORKS).result() == "yes\n"
        assert (len(ids), saved(client, "forks", "count")) == (7, {"": "7"})


WORKER = """
import asyncio, quorate, quorate.sync

@quorate.source
async def words():
    yield "word"

@quorate.process
def look_up(message):
    return quorate.sync.Client().get("word").text

@quorate.process(concurrency=2)
async def show(message):
    await asyncio.sleep(0.01)
    print("shown", message.text)
    raise quorate.Refuse("seen enough")

def work(name):
    quorate.run(quorate.Network(name).connect(words, look_up, show))
"""


def test_a_forked_child_of_a_worker_is_a_worker(programs, client):
    client.put("word", "found")
    rest = "import os\nwork('parent')\nos.wait() if os.fork() else work('child')"
    program = programs.python(WORKER + rest).says("seen enough")
    client.delete_network("parent")
    program.process.terminate()
    eventually("the child logs, too", lambda: program.output.count("a message failed") == 2)
    assert program.output.count("shown found") == 2
    client.delete_network("child")


GREENLETS = """
import gevent, quorate.sync
client, inside = quorate.sync.Client(), []

def work(number):
    with client.lock("report"):
        inside.append(number)
        gevent.sleep(0.01)
        assert inside == [number]
        inside.clear()

gevent.joinall([gevent.spawn(work, number) for number in range(20)], raise_error=True)

watcher = gevent.spawn(next, client.watch("green"))
gevent.sleep(0)
client.put("green", "yes")
assert watcher.get().text == "yes"

with client.lock("report"):
    with gevent.Timeout(0.2, False), client.lock("report"):
        raise AssertionError("taken twice")
    killed = gevent.spawn(work, 0)
    gevent.sleep(0.1)
    killed.kill()
work(0)
print(client.count("lock/report/"), "left")
"""
PATCH = "from gevent import monkey\nmonkey.patch_all()\n"


@pytest.mark.parametrize("before", ["", PATCH, "import quorate.sync\nquorate.sync.Client().count()\n" + PATCH])
def test_greenlets_run_while_one_waits(programs, before):
    assert programs.python(before + GREENLETS).result().endswith("0 left\n")


def test_a_worker_runs_under_gevent(programs, client):
    client.put("word", "found")
    rest = "import gevent, logging\nlogging.basicConfig()\ngevent.spawn_later(0.5, print, 'not blocked')\nwork('green')"
    program = programs.python(PATCH + WORKER + rest)
    program.says("shown found").says("WARNING:quorate.worker:a message failed").says("not blocked")
    program.process.terminate()
    assert "Traceback" not in program.result()
    client.delete_network("green")


def test_a_failure_reaches_logging(client, caplog):
    @quorate.process
    def divide(message):
        return 100 % int(message.text)

    with running(client, quorate.Network("logged").add(divide)), pytest.raises(quorate.MessageFailed):
        client.send("logged", "divide", "0")
    [record] = eventually("it is logged", lambda: [it for it in caplog.records if "a message failed" in it.getMessage()])
    assert "ZeroDivisionError" in record.getMessage()
    assert (record.name, record.levelname) == ("quorate.worker", "WARNING")


UNREACHABLE = """
import contextlib, logging, sys, time, quorate, quorate.sync
client = quorate.sync.Client(sys.argv[1], timeout=0.2)
exec(sys.argv[2])
for _ in range(15):
    with contextlib.suppress(quorate.Unavailable):
        client.get("key")
    time.sleep(0.1)
"""


@pytest.mark.parametrize(
    ("setup", "environment", "shown"),
    [
        ("logging.basicConfig(level='WARNING')", {}, None),
        ("logging.basicConfig(level='DEBUG')", {}, "DEBUG:quorate.client:"),
        ("logging.basicConfig(); logging.getLogger('quorate.client').setLevel('DEBUG')", {}, "DEBUG:quorate.client:"),
        ("logging.basicConfig(level='DEBUG'); logging.getLogger('quorate').setLevel('ERROR')", {}, None),
        ("", {"QUORATE_LOG": "debug"}, " DEBUG quorate.client: "),
    ],
)
def test_levels_are_those_of_the_loggers(programs, setup, environment, shown):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        output = programs.python(UNREACHABLE, f"127.0.0.1:{closed.getsockname()[1]}", setup, **environment).result()
    assert shown in output if shown else "DEBUG" not in output


FLOOD = """
import logging, sys, threading, time, quorate, quorate.sync
client, refused, may_log = quorate.sync.Client(), threading.Semaphore(0), threading.Event()

class Slow(logging.Handler):
    def emit(self, record):
        may_log.wait()
        print(record.getMessage()[:60])
        client.count()
        time.sleep(0.05)

logging.getLogger("quorate").addHandler(Slow())

@quorate.source
def numbers():
    return range(1200)

@quorate.process
def refuse(message):
    refused.release()
    raise quorate.Refuse("no")

network = quorate.Network("flood", dead_letter_overflow="drop").connect(numbers, refuse)
threading.Thread(target=quorate.run, args=[network], daemon=True).start()
for _ in range(1200):
    refused.acquire()
may_log.set()
sys.exit(7)
"""


def test_a_slow_log_handler_holds_up_neither_the_worker_nor_the_exit(programs, client):
    assert "log events were dropped" in programs.python(FLOOD).result(7)
    client.delete_network("flood")


STUCK = """
import asyncio, sys, time, quorate

@quorate.process
def blocks(message):
    print("began")
    time.sleep(600)

@quorate.process
async def blocks_the_loop(message):
    blocks(message)

@quorate.process
async def awaits(message):
    try:
        print("began")
        await asyncio.Event().wait()
    finally:
        print("cancelled")

quorate.run(quorate.Network("stuck").add(globals()[sys.argv[1]], id="it"), ttl=2)
"""


def outlive_the_lease(programs, handler, is_stopping=False):
    program = programs.python("import resource\nresource.setrlimit(resource.RLIMIT_CORE, (0, 0))" + STUCK, handler)
    program.says("started stuck/it")
    programs.python("import quorate.sync\nquorate.sync.Client().send('stuck', 'it', '')")
    program.says("began")
    if is_stopping:
        program.process.terminate()
        program.says("stopping")
    program.process.send_signal(signal.SIGSTOP)
    time.sleep(3)
    program.process.send_signal(signal.SIGCONT)
    return program


@pytest.mark.parametrize("handler", ["blocks", "blocks_the_loop"])
def test_a_handler_that_outlives_its_lease_ends_the_program_with_a_reason(programs, client, handler):
    assert "may not act any more and does not stop" in outlive_the_lease(programs, handler).result(-signal.SIGABRT)
    client.delete_network("stuck")


@pytest.mark.parametrize("is_stopping", [False, True])
def test_a_handler_that_awaits_is_cancelled_with_its_lease(programs, client, is_stopping):
    assert (
        "does not stop"
        not in outlive_the_lease(programs, "awaits", is_stopping).says("stopped stuck/it").says("cancelled").output
    )
    client.delete_network("stuck")
