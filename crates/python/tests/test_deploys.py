"""A job with shards and timers is changed in rolling deploys while its input keeps coming."""

import json
import subprocess
import threading
import time

from test_worker import eventually, saved

import quorate.testing

KEYS = 23
JOB = """
import json, sys
import quorate

version, name = int(sys.argv[1]), sys.argv[2]
orders = quorate.builtin("orders", source={"follow": "orders.jsonl"}, key_field="item")

@quorate.process
def audit(message):
    return quorate.Send(message.data, key=message.key)

@quorate.process
def check(message):
    return quorate.Send(message.data, key=message.key)

@quorate.process(name="keeper" if version < 4 else "stock", state=True)
def keeper(message):
    if message.timer:
        return quorate.Send(message.timer, key=message.key)
    number, items = json.loads(message.data)["number"], int(message.state or 0)
    if number % 5 == 0:
        message.save(items + 3)
    elif items:
        message.save(items - 1)
        message.set_timer(str(number), after=0.3)

@quorate.process(state=True)
def shipped(message):
    message.save((message.state or b"") + message.data + b" ")

steps = {1: [audit], 2: [audit, check]}.get(version, [check])
network = quorate.Network("shop").add(keeper, shards=3).connect(orders, *steps, keeper, shipped)
quorate.run(network, name=name)
"""


def serial_run(count):
    """The stock and the shipped orders of each item."""
    stock, shipped = {}, {}
    for number in range(count):
        item = f"item-{number % KEYS}"
        if number % 5 == 0:
            stock[item] = stock.get(item, 0) + 3
        elif stock.get(item):
            stock[item] -= 1
            shipped.setdefault(item, []).append(number)
    return stock, shipped


class Feeder(threading.Thread):
    """Appends 100 orders per second."""

    def __init__(self, path):
        super().__init__(daemon=True)
        self.path, self.count, self.done = path, 0, threading.Event()
        path.touch()

    def run(self):
        began = time.monotonic()
        with self.path.open("a") as file:
            while not self.done.wait(max(0, began + self.count / 100 - time.monotonic())):
                print(json.dumps({"number": self.count, "item": f"item-{self.count % KEYS}"}), file=file, flush=True)
                self.count += 1


def test_rolling_deploys_with_kills_equal_the_serial_run(quorate_cluster, client, programs):
    def cli(*arguments):
        command = [quorate.testing.binary(), "--endpoints", ",".join(quorate_cluster.endpoints), "--timeout", "30s", *arguments]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout

    def position():
        return int(cli("kv", "get", "networks/shop/position/orders").split()[0])

    def start(version, index):
        return programs.python(JOB, str(version), f"v{version}-{index}").says("registered")

    def flows_through(*processes):
        def is_deployed():
            rows = [json.loads(it) for it in cli("--output", "json", "network", "top", "shop").splitlines()]
            return {it["process"].split("--")[0] for it in rows if it["worker"]} == {"orders", "shipped", *processes}

        eventually(processes, is_deployed)
        eventually("a first offset", lambda: client.get("networks/shop/position/orders"))
        fed = feeder.count
        eventually("input flows", lambda: position() > fed)

    def roll(workers, version, disturb=lambda old: old.process.terminate()):
        for index, old in enumerate(list(workers)):
            workers[index] = start(version, index)
            disturb(old)
            old.process.wait()

    def kill_with_leader(old):
        old.process.kill()
        leader = quorate_cluster.leader()
        quorate_cluster.restart(leader)

    feeder = Feeder(programs.folder / "orders.jsonl")
    feeder.start()
    try:
        workers = [start(1, index) for index in range(2)]
        flows_through("audit", "keeper")
        roll(workers, 2, kill_with_leader)
        flows_through("audit", "check", "keeper")
        # A worker without the removed step cannot finish its messages, so the old ones stay until the switch.
        successor = start(3, "first")
        flows_through("check", "keeper")
        roll(workers, 3)
        cli("network", "rename", "shop", "keeper", "stock")
        stale = start(3, "stale").says("stays as it is")
        roll(workers, 4)
        for old in (successor, stale):
            old.process.terminate()
        flows_through("check", "stock")
    finally:
        feeder.done.set()
        feeder.join()
    eventually(
        "the end", lambda: position() == feeder.count and not cli("--output", "json", "kv", "list", "networks/shop/timers/")
    )
    stock = {key: int(value) for key, value in saved(client, "shop", "stock").items()}
    shipped = {key: sorted(map(int, value.split())) for key, value in saved(client, "shop", "shipped").items()}
    assert (stock, shipped) == serial_run(feeder.count)
    assert cli("--output", "json", "network", "failed", "shop") == ""
    print(f"{feeder.count} orders, {sum(map(len, shipped.values()))} shipped: equal to the serial run, no dead letters")

    # Otherwise the rollback would strand the state, and be refused.
    cli("network", "rename", "shop", "stock", "keeper")
    programs.python(JOB, "1", "back", QUORATE_ROLLBACK="1").says("registered")
    eventually("the rollback", lambda: "audit" in cli("network", "get", "shop"))
    client.delete_network("shop")
