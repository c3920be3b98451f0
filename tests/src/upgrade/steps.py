"""The steps of the upgrade test's job. Each appends the input numbers that it handles to `STEP.RELEASE`."""

import json
import os
import sys
import time
from typing import Any

STEP = os.environ["QUORATE_PROCESS"]


def handle(message: dict[str, Any]) -> dict[str, Any]:
    data = message["data"]
    if data == "ping":
        return {"answer": "pong"}
    if STEP == "sum" and os.path.exists("hold"):
        open("stalled", "w").close()
        while os.path.exists("hold"):
            time.sleep(0.01)
    with open(f"{STEP}.{os.environ['RELEASE']}", "a") as trace:
        trace.write(f"{data}\n")
    if STEP == "route":
        keys = int(os.environ["QUORATE_CONFIG"])
        return {"out": [{"data": data, "key": str(int(data) % keys), "port": "keyed"}]}
    state = int(message.get("state", 0)) + (1 if STEP == "count" else int(data))
    return {"save": state, "out": [{"data": data, "key": message["key"]}]}


for line in sys.stdin:
    received = json.loads(line)
    print(json.dumps({"done": received["id"], **handle(received)}), flush=True)
