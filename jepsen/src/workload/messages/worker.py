"""A worker of the workload `messages`: NAME ENDPOINTS TTL ADDRESS TOKEN OUTAGE_START OUTAGE_END.

Writes what its processes do to its standard output, a line of JSON each,
and reads from its standard input how many messages there will be."""

import json
import signal
import sys
import threading
import time

import quorate

name, endpoints, ttl = sys.argv[1], sys.argv[2], float(sys.argv[3])
posts = quorate.builtin("posts", source={"http": sys.argv[4]}, server={"bearer_token": sys.argv[5]})
outage = range(int(sys.argv[6]), int(sys.argv[7]))
last = 0


def listen():
    global last
    for line in sys.stdin:
        last = int(line)


def say(**line):
    sys.stdout.write(json.dumps(line) + "\n")
    sys.stdout.flush()


def now_us():
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) // 1_000


def handled(process, message):
    from_us = now_us()
    # Long enough for a copy to be beside it.
    time.sleep(0.001)
    say(process=process, number=int(message.text), worker=name, from_us=from_us, until_us=now_us())


@quorate.source
def numbers(position):
    number = int(position or 0)
    while True:
        time.sleep(0.01)
        number += 1
        if last and number > last:
            return
        say(handed_in=number)
        yield quorate.Send(number, key=f"k{number % 7}", position=number)


@quorate.process
def work(message):
    handled("work", message)
    if int(message.text) % 50 == 0:
        raise quorate.Refuse("as it is to be")
    yield quorate.Send(message.data, key=message.key)


@quorate.process(state=True)
def count(message):
    message.save(int(message.state or 0) + 1)
    handled("count", message)
    yield quorate.Send(message.data, key=message.key)


@quorate.process
def sink(message):
    handled("sink", message)


@quorate.process
def detour(message):
    yield quorate.Send(message.data, key=message.key)


@quorate.process(state=True)
def tally(message):
    message.save(int(message.state or 0) + 1)
    handled("tally", message)
    yield quorate.Send(message.data, key=message.key)


@quorate.process
def store(message):
    if int(message.text) in outage:
        raise quorate.Refuse("the store is down")
    handled("store", message)


threading.Thread(target=listen, daemon=True).start()
client = quorate.sync.Client(endpoints, timeout=20.0)
quorate.run(numbers, work, count, sink, posts, detour, tally, store, client=client, name=name, ttl=ttl, address="127.0.0.1:0", plain=True)
