"""A batch command: `cat` with injected faults."""

import os
import sys

from programs.step import label, step

SIGKILL = 9

for line in sys.stdin.buffer:
    fault = step(os.environ["QUORATE_PROCESS"], label(line)[0])
    if fault == "crash":
        os.kill(os.getpid(), SIGKILL)
    if fault:
        sys.exit(1)
    sys.stdout.buffer.write(line)
