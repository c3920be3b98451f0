"""A program written against the line protocol of release 0006497. Do not adapt it to later releases."""

import json
import os
import sys
from typing import Any

retried: set[str] = set()


def handle(message: dict[str, Any]) -> dict[str, Any]:
    number, data = message["id"], message["data"]
    assert isinstance(number, int)
    if os.environ["QUORATE_PROCESS"] != "first":
        return {"done": number, "answer": f"{os.environ['QUORATE_CONFIG']} {message['key']!r} {data!r}"}
    match data:
        case {"reply": reply}:
            return {"done": number, **reply}
        case "state":
            return {"done": number, "answer": repr(message.get("state", "absent"))}
        case "environment":
            network, partition, epoch, config = (
                os.environ[f"QUORATE_{name}"] for name in ("NETWORK", "PARTITION", "EPOCH", "CONFIG")
            )
            assert [part.isdigit() for part in epoch.split(".")] == [True, True]
            return {"done": number, "answer": f"{network} {partition} {json.loads(config)}"}
        case "noise":
            print("plain text", '{"level": "info"}', "7", "", json.dumps({"done": number + 1000}), sep="\n")
        case "retry" if data not in retried:
            retried.add(data)
            return {"retry": number, "why": "not yet"}
        case "refuse":
            return {"failed": number, "why": "refused on request"}
        case "crash":
            with open("crashes.txt", "a") as crashes:
                crashes.write("crash\n")
            sys.exit(1)
    return {"done": number, "answer": f"{message['key']!r} {data!r}"}


for line in sys.stdin:
    print(json.dumps(handle(json.loads(line))), flush=True)
