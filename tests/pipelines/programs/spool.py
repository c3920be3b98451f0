"""A source command: prints each file in `spool` at most once, even across restarts."""

import sys
import time
from pathlib import Path

from programs.step import POLL_S

while True:
    for path in sorted(Path("spool").iterdir()):
        data = path.read_bytes()
        path.unlink()
        sys.stdout.buffer.write(data)
        sys.stdout.buffer.flush()
    time.sleep(POLL_S)
