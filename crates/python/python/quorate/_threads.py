"""Threads and waiting that work with and without gevent, which is never imported from here."""

import _thread
import importlib
import sys
from collections.abc import Callable
from typing import Any


def green_wait() -> Callable[[int], object] | None:
    """What waits for a readable file while other greenlets run. None if this thread has none, or cannot switch to them."""
    # `gevent.get_hub` would create one.
    find_hub = getattr(sys.modules.get("gevent._hub_local"), "get_hub_if_exists", None)
    hub = find_hub() if find_hub else None
    if hub is None or hub is sys.modules["greenlet"].getcurrent():
        return None
    wait_read: Callable[[int], object] = importlib.import_module("gevent.socket").wait_read
    return wait_read


def unpatched(name: str) -> Any:
    """A member of `_thread` that deals with OS threads even after monkey patching."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey.get_original("_thread", name) if monkey else getattr(_thread, name)
