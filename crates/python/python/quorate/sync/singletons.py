# Made by make_sync.py from ../singletons.py.
"""A job that runs on one copy of a service at a time."""

import logging
from collections.abc import Callable, Iterable
from typing import Any, Self

from quorate import _native
from quorate._native import Condition, Step, TransactionResult
from quorate.sync._tasks import Task, check_job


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

    def stopping(self, timeout: float | None = None) -> bool:
        """Waits up to `timeout` seconds until the job must end, and returns whether it must.

        A stop does not cancel a job that has used this or `is_stopping`: it leads until it returns, for up to the TTL.
        """
        is_stopping: bool = self._run.is_stopping() or self._run.lost(timeout)
        return is_stopping

    def sleep(self, seconds: float) -> bool:
        """Sleeps and returns True, or returns False as soon as the job must end. A job in a thread cannot be cancelled, so it
        loops on this."""
        return not self._run.lost(seconds)

    def transaction(self, when: Iterable[Condition], then: Iterable[Step]) -> TransactionResult:
        """A fenced `Client.transaction`: once another copy can lead, it raises `Rejected` or does not succeed."""
        done: TransactionResult = self._run.transaction((list(when), list(then), []))
        return done


class Singleton:
    """This copy's candidacy for a singleton, within a `with`. Its end stops the job, waits for it up to the TTL, and resigns.

    If the job returns or raises, this copy resigns and campaigns again a second later, so the job starts again somewhere.

    >>> from quorate import Step
    >>> def sweep(context):
    ...     while context.sleep(0.1):
    ...         context.transaction([], [Step.put("swept", "yes")])
    >>> with client.singleton("sweep", sweep):
    ...     for state in client.follow("swept"):
    ...         if state:
    ...             break
    """

    def __init__(self, client: _native.Client, name: str, job: Callable[[SingletonContext], Any], ttl: float) -> None:
        check_job(job)
        self._client, self._name, self._job, self._ttl = client, name, job, ttl
        self._is_entered = False

    def __enter__(self) -> Self:
        if self._is_entered:
            raise RuntimeError("a singleton can be entered only once: ask the client again")
        self._is_entered = True
        self._native = self._client.singleton(self._name, self._ttl)
        self._serving = Task(self._serve)
        return self

    def __exit__(self, *_: object) -> None:
        try:
            if self._native.interrupt() and not self._serving.join(self._ttl):
                logging.getLogger("quorate").warning("the job of singleton %s did not stop; resigning", self._name)
        finally:
            self._native.stop()

    def raise_if_denied(self, timeout: float | None = None) -> None:
        """Waits up to `timeout` seconds, and raises as soon as the cluster refuses this copy's credentials or roles.

        The error names the missing permission. The copy campaigns again every second until the `with` ends.
        """
        self._native.check(timeout)

    def _serve(self) -> None:
        while run := self._native.next():
            try:
                Task(self._run, run).supervise(run)
            finally:
                run.finish()

    def _run(self, run: _native.Run) -> None:
        try:
            self._job(SingletonContext(run))
        except Exception:
            logging.getLogger("quorate").exception("the job of singleton %s failed; resigning", self._name)
