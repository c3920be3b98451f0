"""Line protocol programs. The argument selects one: `forward`, `state`, `timer`, `keeper` or `lookup`."""

import base64
import json
import os
import sys
from typing import Any

from programs.step import decide, delays_ms, fire, label, step


def encode(value: object) -> bytes:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode()


def forward(message: dict[str, Any]) -> dict[str, Any]:
    data = message["data"]
    number, key = label(base64.b64decode(data["base64"]) if isinstance(data, dict) and "base64" in data else encode(data))
    fault = step(os.environ["QUORATE_PROCESS"], number)
    if fault == "crash":
        sys.exit(1)
    if fault:
        return {"retry" if fault == "retry" else "failed": message["id"], "why": "injected fault"}
    config = json.loads(os.environ["QUORATE_CONFIG"])
    reply: dict[str, Any] = {
        "done": message["id"],
        "out": [{"data": data, "key": key if config["assigns_keys"] else message["key"]}],
    }
    if sys.argv[1] == "keeper":
        state, is_accepted = decide(config["rule"], number, message.get("state", ""))
        if state != message.get("state", ""):
            reply |= {"save": state} if state else {"forget": True}
        reply["out"] += [{"data": f"@{number}@{key}@", "key": key, "port": "fired"}] * is_accepted
    elif sys.argv[1] != "forward":
        reply["save"] = f"{message.get('state', '')}{number} "
    if sys.argv[1] == "timer":
        reply["timers"] = [{"name": name, "after_ms": it} for name, it in delays_ms(number).items()]
    return reply


def on_timer(message: dict[str, Any]) -> dict[str, Any]:
    state, labels, cancelled = fire(message["timer"], message["key"], message.get("state", ""))
    out = [{"data": it, "key": message["key"], "port": "fired"} for it in labels]
    change = {"save": state} if state else {"forget": True}
    return {"done": message["id"], "out": out, "timers": [{"name": cancelled, "cancel": True}], **change}


def lookup(message: dict[str, Any]) -> dict[str, Any]:
    """Turns tick N of a timer into lines 4N-3 to 4N of the input file, so that one message has several outputs."""
    end = 4 * int(message["data"])
    with open("input", "rb") as file:
        lines = file.readlines()[end - 4 : end]
    return {"done": message["id"], "out": [{"data": {"base64": base64.b64encode(it[:-1]).decode()}} for it in lines]}


handle = lookup if sys.argv[1] == "lookup" else forward
for line in sys.stdin.buffer:
    received = json.loads(line)
    sys.stdout.buffer.write(encode(on_timer(received) if "timer" in received else handle(received)) + b"\n")
    sys.stdout.buffer.flush()
