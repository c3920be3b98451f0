"""Ends the work of a task when what it holds is lost, as `asyncio.timeout` does when its time is over."""

import asyncio
import contextlib

from quorate import _native


class Scope:
    """From `begin` to `end` the task that called them works for something that is held."""

    def __init__(self, held: _native.HeldLock | _native.HeldGrant) -> None:
        self._held = held
        self._is_lost = False

    async def begin(self) -> None:
        """The work begins."""
        task = asyncio.current_task()
        if task is None:
            raise RuntimeError("a lock or a grant must be acquired inside a task")
        self._task, self._cancelling = task, task.cancelling()
        self._looking = asyncio.create_task(self._look())

    async def _look(self) -> None:
        await self._held.lost()
        self._is_lost = True
        self._task.cancel()

    async def end(self, raised: type[BaseException] | None) -> bool:
        """The work has ended. Gives whether what it was for was lost, and nobody else ended it."""
        self._looking.cancel()
        if not self._is_lost:
            return raised is None and not self._held.is_held
        if raised is not asyncio.CancelledError:
            # It ended before it was told.
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.sleep(0)
        return self._task.uncancel() <= self._cancelling and raised in (None, asyncio.CancelledError)
