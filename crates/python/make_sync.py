#!/usr/bin/env python3
"""Makes `quorate.sync` of the classes for event loops, which differ from it only in words.

make_sync.py            writes the files
make_sync.py --check    says whether they are what it would write
"""

import pathlib
import re
import sys

PACKAGE = pathlib.Path(__file__).parent / "python/quorate"
FILES = ("client.py", "grants.py", "sessions.py", "sharding.py", "singletons.py", "tables.py", "watches.py")
WORDS = [
    (r"\basync (def|with|for)\b", r"\1"),
    (r"\bawait ", ""),
    (r"\basync for\b", "for"),
    (r"\b__a(enter|exit|iter)__\b", r"__\1__"),
    (r"\b__anext__\b", "__next__"),
    (r"\bAsyncIterator\b", "Iterator"),
    (r"\bStopAsyncIteration\b", "StopIteration"),
    (r"blocking=False", "blocking=True"),
    (r"from quorate\.(client|grants|sessions|sharding|singletons|tables|watches|_scope|_tasks) ", r"from quorate.sync.\1 "),
]


def made(name: str) -> str:
    """The text of a file."""
    text = (PACKAGE / name).read_text()
    for found, replacement in WORDS:
        text = re.sub(found, replacement, text)
    return f"# Made by make_sync.py from ../{name}.\n{text}"


def main() -> int:
    if sys.argv[1:] == ["--check"]:
        old = [name for name in FILES if (PACKAGE / "sync" / name).read_text() != made(name)]
        print(f"not up to date: {', '.join(old)}; run make_sync.py" if old else "quorate.sync is up to date")
        return 1 if old else 0
    for name in FILES:
        (PACKAGE / "sync" / name).write_text(made(name))
    return 0


if __name__ == "__main__":
    sys.exit(main())
