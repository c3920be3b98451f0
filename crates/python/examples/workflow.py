"""Runs a recorded scientific workflow (WfFormat) for real: each task waits for those before it, and works with files.

workflow.py FILE FOLDER    config/networks/survey.json is a small one
"""

import json
import pathlib
import re
import sys
from collections.abc import Iterator
from typing import Any

import quorate

FILE, FOLDER = pathlib.Path(sys.argv[1]), pathlib.Path(sys.argv[2])


@quorate.source
def start() -> list[str]:
    return ["start"]


@quorate.process(state=True)
def task(message: quorate.Message, config: dict[str, Any]) -> Iterator[str]:
    done = {*json.loads(message.state or "[]"), message.text}
    message.save(sorted(done))
    if len(done) < config["waits_for"]:
        return
    # A file that nobody has written is one that the workflow began with.
    read = [path.read_text() for name in config["reads"] if (path := FOLDER / name).exists()]
    for name in config["writes"]:
        (FOLDER / name).write_text(f"made by {config['id']} of {len(read)} files\n")
    print(f"{config['id']} is done", flush=True)
    yield config["id"]


def name(text: str) -> str:
    """As networks write it; and files are all in one folder."""
    return re.sub("[^A-Za-z0-9._-]", "-", text)


network = quorate.Network("workflow", partitions=1)
tasks = json.loads(FILE.read_text())["workflow"]["specification"]["tasks"]
for one in tasks:
    files = {"reads": [*map(name, one.get("inputFiles", []))], "writes": [*map(name, one.get("outputFiles", []))]}
    network.add(task, id=name(one["id"]), config={"id": name(one["id"]), "waits_for": len(one["parents"]) or 1, **files})
for one in tasks:
    for parent in one["parents"] or [start]:
        network.connect(name(parent) if isinstance(parent, str) else parent, name(one["id"]))
quorate.run(network)
