"""A program for `quorate sidecar` that releases nothing while the file `stuck` exists."""

import json
import sys
from pathlib import Path

leaving = []
for line in sys.stdin:
    event = json.loads(line)
    replies = []
    if event["type"] == "start":
        replies.append({"type": "started", "address": "sidecar.invalid:8080", "reports": True})
    elif event["type"] == "ping":
        replies.append({**event, "type": "pong"})
    elif event["type"] == "gained":
        replies.append({**event, "type": "serving"})
    elif event["type"] in ("leaving", "lost"):
        leaving.append({**event, "type": "released"})

    if not Path("stuck").exists():
        replies += leaving
        leaving = []
    for reply in replies:
        print(json.dumps(reply), flush=True)
