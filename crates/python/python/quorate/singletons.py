"""A job that runs on one copy of a service at a time."""

import logging
from collections.abc import Callable, Iterable
from typing import Any, Self

from quorate import _native
from quorate._native import Condition, Step, TransactionResult
from quorate._tasks import Task, check_job


class SingletonContext:
    """One run of a singleton's job."""

    def __init__(self, run: _native.Run) -> None:
        self._run = run

    @property
    def epoch(self) -> tuple[int, int]:
        """The epoch of this run. `token` is the same as one integer."""
        return self._run.epoch

    @property
    def token(self) -> int:
        """The fencing token: every later run, on any copy, has a higher one."""
        return _native.fencing_token(self.epoch)

    @property
    def is_held(self) -> bool:
        """Whether this copy still leads. Check it before an external effect. Once false, always false."""
        return self._run.is_held

    @property
    def is_stopping(self) -> bool:
        """Whether the job must end. Asking gives it time to do so: see `stopping`."""
        return self._run.is_stopping()

    async def stopping(self, timeout: float | None = None) -> bool:
        """Waits up to `timeout` seconds until the job must end, and returns whether it must.

        A stop does not cancel a job that has used this or `is_stopping`: it leads until it returns, for up to the TTL.
        """
        is_stopping: bool = self._run.is_stopping() or await self._run.lost(timeout)
        return is_stopping

    async def sleep(self, seconds: float) -> bool:
        """Sleeps and returns True, or returns False as soon as the job must end. A job in a thread cannot be cancelled, so it
        loops on this."""
        return not await self._run.lost(seconds)

    async def transaction(self, when: Iterable[Condition], then: Iterable[Step]) -> TransactionResult:
        """A fenced `Client.transaction`: once another copy can lead, it raises `Rejected` or does not succeed."""
        done: TransactionResult = await self._run.transaction((list(when), list(then), []))
        return done


class Singleton:
    """This copy's candidacy for a singleton, within a `with`. Its end stops the job, waits for it up to the TTL, and resigns.

    If the job returns or raises, this copy resigns and campaigns again a second later, so the job starts again somewhere.

    >>> from quorate import Step
    >>> async def sweep(context):
    ...     while await context.sleep(0.1):
    ...         await context.transaction([], [Step.put("swept", "yes")])
    >>> async with client.singleton("sweep", sweep):
    ...     async for state in client.follow("swept"):
    ...         if state:
    ...             break
    """

    def __init__(self, client: _native.Client, name: str, job: Callable[[SingletonContext], Any], ttl: float) -> None:
        check_job(job)
        self._client, self._name, self._job, self._ttl = client, name, job, ttl
        self._is_entered = False

    async def __aenter__(self) -> Self:
        if self._is_entered:
            raise RuntimeError("a singleton can be entered only once: ask the client again")
        self._is_entered = True
        self._native = self._client.singleton(self._name, self._ttl)
        self._serving = Task(self._serve)
        return self

    async def __aexit__(self, *_: object) -> None:
        try:
            if self._native.interrupt() and not await self._serving.join(self._ttl):
                logging.getLogger("quorate").warning("the job of singleton %s did not stop; resigning", self._name)
        finally:
            await self._native.stop()

    async def raise_if_denied(self, timeout: float | None = None) -> None:
        """Waits up to `timeout` seconds, and raises as soon as the cluster refuses this copy's credentials or roles.

        The error names the missing permission. The copy campaigns again every second until the `with` ends.
        """
        await self._native.check(timeout)

    async def _serve(self) -> None:
        while run := await self._native.next():
            try:
                await Task(self._run, run).supervise(run)
            finally:
                run.finish()

    async def _run(self, run: _native.Run) -> None:
        try:
            await self._job(SingletonContext(run))
        except Exception:
            logging.getLogger("quorate").exception("the job of singleton %s failed; resigning", self._name)
