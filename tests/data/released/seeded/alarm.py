"""A process with timers, over the line protocol. Its state lists the messages and firings of a key.

"set" sets the timer `due`, which is overdue by any clock, and `later`, which no test reaches. "cancel" cancels `later`.
While the file `hold` exists, firings are retried, so they stay in the store.
"""

import json
import os
import sys
from typing import Any

YEAR_2200_MS = 7_258_118_400_000
TIMERS: dict[str, list[dict[str, Any]]] = {
    "set": [{"name": "due", "at_ms": 1000}, {"name": "later", "at_ms": YEAR_2200_MS}],
    "cancel": [{"name": "later", "cancel": True}],
}


def handle(message: dict[str, Any]) -> dict[str, Any]:
    if "timer" in message and os.path.exists("hold"):
        return {"retry": message["id"], "why": "held"}
    state = f"{message.get('state', '')} {message['data']}".strip()
    return {"done": message["id"], "save": state, "answer": state, "timers": TIMERS.get(message["data"], [])}


for line in sys.stdin:
    print(json.dumps(handle(json.loads(line))), flush=True)
