"""A worker component for the browser tests. Its process's `config` says how it behaves.

delay_ms  time per message
reject    fail the messages with these numbers permanently, with `reason`
retry     fail every message transiently, with this reason
is_last   send no output
"""

import json
import os
import signal
import sys
import time

signal.signal(signal.SIGPIPE, signal.SIG_DFL)
config = json.loads(os.environ.get("QUORATE_CONFIG") or "{}")
for number, line in enumerate(sys.stdin, 1):
    message = json.loads(line)
    time.sleep(config.get("delay_ms", 0) / 1000)
    if "retry" in config:
        reply = {"retry": message["id"], "why": config["retry"]}
    elif number in config.get("reject", []):
        reply = {"failed": message["id"], "why": config["reason"]}
    elif config.get("is_last"):
        reply = {"done": message["id"]}
    else:
        order = {"order": 48000 + number, "customer": f"c-{number % 97}", "total": number * 7 % 500}
        reply = {"done": message["id"], "out": [{"data": order, "key": order["customer"]}]}
    print(json.dumps(reply), flush=True)
