"""A program for `quorate sidecar --shards 2 --map`. It exits with 0 once it has gained both shards and seen their owners."""

import json
import sys

gained, mapped = set(), set()
for line in sys.stdin:
    event = json.loads(line)
    if event["type"] == "start":
        assert (event["network"], event["shards"]) == ("carts", 2), event
        print(json.dumps({"type": "started", "address": "carts.invalid:8080"}), flush=True)
    elif event["type"] == "ping":
        print(json.dumps({**event, "type": "pong"}), flush=True)
    elif event["type"] == "gained":
        assert event["partition"] == f"carts/{event['shard']}" and "." in event["epoch"], event
        gained.add(event["shard"])
    elif event["type"] == "map":
        own = ("carts.copy", "carts.invalid:8080")
        mapped |= {it["shard"] for it in event["owners"] if (it["worker"], it["address"]) == own}
    if gained == mapped == {0, 1}:
        sys.exit(0)
sys.exit(9)
