"""What `quorate._tasks` is for code without an event loop: threads, which are greenlets after gevent's monkey patching."""

import inspect
import threading
import time
from collections.abc import Callable
from typing import Any

from quorate import _native


def check_job(job: Callable[..., Any], name: str = "a job", takes: str = "a context") -> None:
    """Refuses what cannot be a job of this API."""
    if not callable(job) or inspect.iscoroutinefunction(job) or inspect.isgeneratorfunction(job):
        raise TypeError(f"{name} must be a plain function that takes {takes}; an `async def` needs quorate.Client")


def pause(seconds: float) -> None:
    """Blocks this thread."""
    time.sleep(seconds)


class Task:
    """Starts a function."""

    def __init__(self, work: Callable[..., None], *arguments: object) -> None:
        self._thread = threading.Thread(target=work, args=arguments, name="quorate-singleton", daemon=True)
        self._thread.start()

    def join(self, timeout: float | None = None) -> bool:
        """Waits for its end, and returns whether that came in time."""
        self._thread.join(timeout)
        return not self._thread.is_alive()

    def cancel_with(self, work: _native.Run | _native.StateCall) -> None:
        """Does nothing: a thread cannot be cancelled."""

    def supervise(self, run: _native.Run) -> None:
        """Waits for its end. A thread cannot be cancelled: the job asks its context."""
        self.join()
