"""Saves the state of shards before a SIGTERM that the program does not handle ends the process.

The program still ends by that signal, and none of its code is interrupted. A second SIGTERM ends it immediately.
"""

import contextlib
import os
import signal

from quorate import _logs, _native
from quorate._threads import unpatched

# The sets with state that this process serves.
_served: list[_native.StatefulShards] = []
# Whether the native module catches the signal. It does from the first time that a set is served outside the main thread.
_is_caught_natively = False
_is_ending = False


def watch(shards: _native.StatefulShards) -> None:
    """Saves these shards on SIGTERM, unless the program has a handler or installs one later."""
    global _is_caught_natively
    _served.append(shards)
    if _is_caught_natively or signal.getsignal(signal.SIGTERM) != signal.SIG_DFL:
        return
    try:
        signal.signal(signal.SIGTERM, _on_sigterm)
    except ValueError:
        # Only the main thread may set a handler in Python.
        _is_caught_natively = True
        _native.catch_sigterm(_end)


def unwatch(shards: _native.StatefulShards) -> None:
    """Undoes `watch`."""
    # A forked child has none.
    if shards in _served:
        _served.remove(shards)
    if not _served:
        _restore()


def _restore() -> None:
    if signal.getsignal(signal.SIGTERM) is _on_sigterm:
        with contextlib.suppress(ValueError):
            signal.signal(signal.SIGTERM, signal.SIG_DFL)


def _on_sigterm(*_: object) -> None:
    # Another library's handler may call the one that it has replaced. The program then ends in its own way.
    if signal.getsignal(signal.SIGTERM) is _on_sigterm:
        _restore()
        _end()


def _end() -> None:
    global _is_ending
    if _is_ending:
        _native.end_by_sigterm()
    _is_ending = True
    # In another thread, since the saves may need this one's event loop, or wait for its request.
    unpatched("start_new_thread")(_save_and_end, (list(_served),))


def _save_and_end(sets: list[_native.StatefulShards]) -> None:
    try:
        _native.StatefulShards.stop_all(sets)
        _logs.deliver(1)
    finally:
        _native.end_by_sigterm()


def _after_fork_in_child() -> None:
    global _is_caught_natively, _is_ending
    _served.clear()
    _restore()
    # The thread that handles the signal is not in the child.
    if _is_caught_natively and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
    _is_caught_natively = _is_ending = False


os.register_at_fork(after_in_child=_after_fork_in_child)
