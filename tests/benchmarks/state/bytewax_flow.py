"""The same word count in Bytewax, with a snapshot every second. Prints the seconds that it took and the counts, as JSON."""

import datetime
import json
import pathlib
import time

from bytewax import operators, recovery
from bytewax.connectors.files import FileSource
from bytewax.dataflow import Dataflow
from bytewax.testing import run_main


def split(line: str) -> list[tuple[str, str]]:
    return [(word, word) for word in line.split()]


def count(before: int | None, _word: str) -> tuple[int, int]:
    after = (before or 0) + 1
    return after, after


def record(_step: str, item: tuple[str, int]) -> None:
    counts[item[0]] = item[1]


counts: dict[str, int] = {}
flow = Dataflow("words")
lines = operators.input("lines", flow, FileSource("input"))
operators.inspect("record", operators.stateful_map("count", operators.flat_map("split", lines, split), count), record)

snapshots = pathlib.Path("snapshots")
snapshots.mkdir()
recovery.init_db_dir(snapshots, 1)
began = time.monotonic()
run_main(flow, epoch_interval=datetime.timedelta(seconds=1), recovery_config=recovery.RecoveryConfig(snapshots))
print(json.dumps({"seconds": time.monotonic() - began, "counts": counts}))
