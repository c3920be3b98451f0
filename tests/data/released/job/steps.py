"""The steps of the word count, over the line protocol. An input line is `SOURCE NUMBER WORD...`.

While the file `hold` exists, a step stalls after the line that its config names.
While the file `broken` exists, `split` refuses lines with "garbled", and `count` refuses the word "poison".
"""

import json
import os
import sys
import time
from typing import Any

STEP = sys.argv[1]


def handle(message: dict[str, Any]) -> dict[str, Any]:
    source, number, *words = message["data"].split()
    if STEP == "count":
        if message["key"] == "poison" and os.path.exists("broken"):
            return {"failed": message["id"], "why": "poisoned word"}
        count = int(message.get("state", 0)) + 1
        out = [{"data": f"{source} {number} {message['key']}"}]
        return {"done": message["id"], "save": count, "out": out}
    last = json.loads(os.environ["QUORATE_CONFIG"])["hold_after"]
    if os.path.exists("hold"):
        time.sleep(0.005)  # Slow enough that the worker acknowledges each line separately.
        if int(number) > last:
            return {"retry": message["id"], "why": "held"}
    if STEP == "gate":
        return {"done": message["id"]}
    if "garbled" in words and os.path.exists("broken"):
        return {"failed": message["id"], "why": "garbled line"}
    out = [{"data": f"{source} {number}", "key": word, "port": "words"} for word in words]
    return {"done": message["id"], "out": out}


for line in sys.stdin:
    print(json.dumps(handle(json.loads(line))), flush=True)
