"""Delivers the log events of the native part to `logging`. See `src/logs.rs`, whose thread calls `deliver`."""

import contextlib
import logging
import os
import sys
import time

from quorate import _native
from quorate._threads import unpatched

_OFF = logging.CRITICAL + 1
# The values of QUORATE_LOG, which may also be their positions.
_LEVELS = {"off": _OFF, "error": 40, "warn": 30, "info": 20, "debug": 10, "trace": 5}
_LEVELS |= {str(position): level for position, level in enumerate(_LEVELS.values())}
# Logger names by crate. Other events go to `quorate`.
_LOGGERS = {"quorate_client": "quorate.client", "quorate_worker": "quorate.worker"}
_FORMAT = logging.Formatter("%(asctime)s %(levelname)s %(name)s: %(message)s")

# Held while a handler runs, and during a fork: the child would inherit the locked buffer of the handler's stream.
_emitting = unpatched("RLock")()


def update_levels() -> None:
    """Tells the native part which events some logger wants."""
    forced, parent = _LEVELS.get(os.environ.get("QUORATE_LOG", "").lower()), logging.getLogger("quorate")
    if forced is not None and parent.level == logging.NOTSET:
        parent.setLevel(forced)
    lowest = min(logging.getLogger(name).getEffectiveLevel() for name in ("quorate", *_LOGGERS.values()))
    # The debug events of libraries are too many for a program that only set its root logger to DEBUG.
    _native.set_log_levels(max(lowest, 0), forced or logging.WARNING)


def deliver(within: float = 0.1) -> None:
    """Emits queued events for about `within` seconds at most."""
    update_levels()
    deadline = time.monotonic() + within
    while time.monotonic() < deadline:
        entry, dropped = _native.next_log()
        if dropped:
            text = f"{dropped} log events were dropped: the log handlers are too slow"
            _emit("quorate", logging.WARNING, text, __file__, 0, time.time())
        if entry is None:
            return
        _emit(*entry)


def _emit(target: str, level: int, text: str, file: str, line: int, created: float) -> None:
    logger = logging.getLogger(_LOGGERS.get(target.partition("::")[0], "quorate"))
    if not logger.isEnabledFor(level):
        return
    record = logger.makeRecord(logger.name, level, file, line, text, (), None, target)
    record.created, record.msecs = created, created % 1 * 1000
    with _emitting:
        if logger.hasHandlers():
            logger.handle(record)
        elif sys.stderr:
            # `logging.lastResort` would omit the time, and all that QUORATE_LOG asks for.
            with contextlib.suppress(OSError, ValueError):
                sys.stderr.write(_FORMAT.format(record) + "\n")
                sys.stderr.flush()


def _before_fork() -> None:
    _emitting.acquire(timeout=1)


def _after_fork_in_parent() -> None:
    with contextlib.suppress(RuntimeError):  # it was not acquired in time
        _emitting.release()


def _after_fork_in_child() -> None:
    global _emitting
    _emitting = unpatched("RLock")()


os.register_at_fork(before=_before_fork, after_in_parent=_after_fork_in_parent, after_in_child=_after_fork_in_child)
