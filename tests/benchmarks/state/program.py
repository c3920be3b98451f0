"""The benchmark's components for the line protocol: program.py split|count|wait|clock"""

import json
import sys
import time
from collections.abc import Callable
from typing import Any

Object = dict[str, Any]


def split(message: Object) -> Object:
    """What follows an @ in a word is not part of its key."""
    return {"done": message["id"], "out": [{"key": word.partition("@")[0], "data": word} for word in message["data"].split()]}


def count(message: Object) -> Object:
    return {"done": message["id"], "save": int(message.get("state", 0)) + 1}


def wait(message: Object) -> Object:
    time.sleep(0.001)
    return count(message)


def clock(message: Object) -> Object:
    """Records when a word was due to be sent, and how much later it arrived."""
    due = float(message["data"].partition("@")[2])
    with open("delays", "a") as file:
        file.write(f"{due} {time.monotonic() - due}\n")
    return {"done": message["id"]}


handle: Callable[[Object], Object] = globals()[sys.argv[1]]
for line in sys.stdin:
    sys.stdout.write(json.dumps(handle(json.loads(line))) + "\n")
    sys.stdout.flush()
