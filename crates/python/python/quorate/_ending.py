"""The end of the program: nobody may run Python code in the native part when the interpreter goes."""

import atexit
import logging
import os
import sys
from collections.abc import Callable

from quorate import _logs, _native

# How long handlers that still work may take.
_LEAVES_WITHIN_S = 2.0
# What lets them go.
releases: list[Callable[[], None]] = []


@atexit.register
def _end() -> None:
    for release in releases:
        release()
    have_left = _native.close(_LEAVES_WITHIN_S)
    _logs.deliver(_LEAVES_WITHIN_S)
    if not have_left:
        print("quorate: a handler or a source does not return; the program ends without it", file=sys.stderr)
        logging.shutdown()
        sys.stdout.flush()
        sys.stderr.flush()
        # Set by an exception that nobody caught.
        os._exit(1 if hasattr(sys, "last_value") else 0)
