"""A program for `quorate sidecar` that reports its loads and links, and can be a standby.

While the file `stuck` exists, it releases nothing, cannot load the set `broken`, and cannot reach the worker `a`.
"""

import json
import sys
from pathlib import Path


def send(message):
    print(json.dumps(message), flush=True)


for line in sys.stdin:
    event = json.loads(line)
    kind = event["type"]
    is_stuck = Path("stuck").exists()
    if kind == "start":
        send({"type": "started", "address": f"{sys.argv[1]}.invalid:8080", "reports": True, "links": event["shards"] is None})
    elif kind == "ping":
        send({**event, "type": "pong"})
    elif kind == "gained" and is_stuck and event["partition"].startswith("broken/"):
        send({**event, "type": "failed", "error": "corrupt state"})
    elif kind == "gained":
        send({**event, "type": "serving"})
    elif kind == "prepare":
        send({**event, "type": "ready"})
    elif kind == "lost" or (kind == "leaving" and not is_stuck):
        send({**event, "type": "released"})
    elif kind == "dial":
        seen = {"up": False, "error": "connection refused"} if is_stuck and event["to"] == "a" else {"up": True}
        send({"type": "link", "to": event["to"], "epoch": event["epoch"], **seen})
