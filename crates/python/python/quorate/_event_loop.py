"""The event loop that all async handlers and sources of a process share, on an OS thread of its own."""

import asyncio
import os
from collections.abc import Awaitable, Callable
from typing import Any

from quorate._ending import releases
from quorate._threads import unpatched

# By process id: a forked child has neither the thread nor a usable lock.
_loops: dict[int, asyncio.AbstractEventLoop] = {}
_starting: dict[int, Any] = {}


def shared() -> asyncio.AbstractEventLoop:
    """The loop, which is started on first use."""
    pid = os.getpid()
    with _starting.setdefault(pid, unpatched("allocate_lock")()):
        if pid not in _loops:
            _loops[pid] = _blocking(lambda reply: unpatched("start_new_thread")(_run, (reply,)))
    return _loops[pid]


def start(
    loop: asyncio.AbstractEventLoop, work: Callable[[], Awaitable[object]], done: Callable[[BaseException | None], None]
) -> Callable[[], object]:
    """Starts a task from another thread, and returns what cancels it. `done` gets its exception, or None."""
    task: asyncio.Task[BaseException | None]

    async def run() -> BaseException | None:
        try:
            await work()
        except BaseException as error:  # SystemExit would stop the loop
            return error
        return None

    def begin() -> None:
        nonlocal task
        task = loop.create_task(run())
        task.add_done_callback(lambda it: done(asyncio.CancelledError() if it.cancelled() else it.result()))

    loop.call_soon_threadsafe(begin)
    return lambda: loop.call_soon_threadsafe(lambda: task.cancel())


async def call_plainly(function: Callable[[], object]) -> None:
    """Calls a function on the loop's thread as if no loop ran there, so that it may use `asyncio.run`."""
    loop = asyncio.get_running_loop()
    outcome: asyncio.Future[BaseException | None] = loop.create_future()

    def call() -> None:
        asyncio._set_running_loop(None)
        try:
            function()
            outcome.set_result(None)
        except BaseException as error:  # SystemExit would stop the loop
            outcome.set_result(error)
        finally:
            asyncio._set_running_loop(loop)

    loop.call_soon(call)
    if error := await asyncio.shield(outcome):
        raise error


def wait(awaitable: Awaitable[Any]) -> Any:
    """Blocks this thread until the loop has the result."""
    results = []

    async def work() -> None:
        results.append(await awaitable)

    _blocking(lambda reply: start(shared(), work, reply))
    return results[0]


def _blocking(begin: Callable[[Callable[[Any], None]], object]) -> Any:
    """Waits until another thread calls the function that `begin` is given. Returns its argument, or raises it."""
    replies, pending = [], unpatched("allocate_lock")()

    def reply(value: Any) -> None:
        replies.append(value)
        pending.release()

    pending.acquire()
    # Kept until the reply: the loop has only a weak reference to a task.
    _started = begin(reply)
    pending.acquire()
    if isinstance(replies[0], BaseException):
        raise replies[0]
    return replies[0]


def _run(reply: Callable[[Any], None]) -> None:
    try:
        # In this thread: under gevent, its selector belongs to the thread that made it.
        loop = asyncio.new_event_loop()
    except Exception as error:
        return reply(error)
    reply(loop)
    loop.run_forever()


def _cancel_all() -> None:
    if loop := _loops.get(os.getpid()):
        loop.call_soon_threadsafe(lambda: [task.cancel() for task in asyncio.all_tasks(loop)])


releases.append(_cancel_all)
