"""Background work of the async API, as tasks of asyncio. `quorate.sync._tasks` has the same with threads."""

import asyncio
import inspect
from collections.abc import Callable, Coroutine
from typing import Any

from quorate import _native

# The loop has only weak references to its tasks.
_running: set[asyncio.Task[None]] = set()


def check_job(job: Callable[..., Any], name: str = "a job", takes: str = "a context") -> None:
    """Refuses what cannot be a job of this API."""
    if not callable(job) or inspect.isasyncgenfunction(job):
        raise TypeError(f"{name} must be an `async def` function that takes {takes}")


async def pause(seconds: float) -> None:
    """Waits without blocking other tasks."""
    await asyncio.sleep(seconds)


class Task:
    """Starts a function."""

    def __init__(self, work: Callable[..., Coroutine[Any, Any, None]], *arguments: object) -> None:
        self._task = asyncio.create_task(work(*arguments))
        _running.add(self._task)
        self._task.add_done_callback(_running.discard)

    async def join(self, timeout: float | None = None) -> bool:
        """Waits for its end, and returns whether that came in time."""
        done, _ = await asyncio.wait([self._task], timeout=timeout)
        return bool(done)

    def cancel_with(self, work: _native.Run | _native.StateCall) -> None:
        """Cancels it when Rust cancels the work that it does."""

        async def watch() -> None:
            await work.cancelled()
            self._task.cancel()

        watcher = Task(watch)
        self._task.add_done_callback(lambda _: watcher._task.cancel())

    async def supervise(self, run: _native.Run) -> None:
        """Waits for its end, and cancels it with the run."""
        self.cancel_with(run)
        try:
            await self.join()
        finally:
            self._task.cancel()
