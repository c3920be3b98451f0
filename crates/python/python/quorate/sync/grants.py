# Made by make_sync.py from ../grants.py.
"""Grants of pools."""

import contextlib
from collections.abc import Mapping
from types import TracebackType
from typing import Self

from quorate import _native
from quorate.sync._scope import Scope
from quorate.errors import GrantLost, QuorateError
from quorate.pool_values import Revocation


class Grant:
    """Resources of a pool, which nobody else is granted until the `with` ends or `is_held` turns false.

    A grant that is revoked should be released within the pool's grace period. At its end, or when the cluster was unreachable
    for too long, a task is cancelled and `GrantLost` is raised. Code that never awaits checks `revocation`.

    >>> client.create_pool("cards", {"gpu": [0, 1, 2]})
    >>> with client.acquire("cards", gpu=2) as grant:
    ...     print(grant.units, grant.revocation)
    {'gpu': ['0', '1']} None
    """

    def __init__(
        self, pool: _native.Pool, amount: Mapping[str, int], who: tuple[str, int], times: tuple[float | None, float]
    ) -> None:
        self._pool, self._request = pool, (dict(amount), who, times)
        self._held: _native.HeldGrant | None = None
        self._is_used = False

    def __enter__(self) -> Self:
        if self._is_used:
            raise RuntimeError("this object serves one `with` at a time: call acquire() again")
        self._is_used = True
        try:
            held = self._pool.acquire(*self._request)
            self._held, self._scope = held, Scope(held)
            self._scope.begin()
        except BaseException:
            self._held, self._is_used = None, False
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        is_lost, revocation = self._scope.end(kind), self._grant.revocation
        self._is_used = False
        # If the cluster is unreachable, the grant ends with its session.
        with contextlib.suppress(QuorateError):
            self._grant.release()
        if is_lost:
            how = f"revoked ({revocation[0]})" if revocation else "lost"
            raise GrantLost(f"grant {self.id} was {how} before the work was done", None) from error

    @property
    def _grant(self) -> _native.HeldGrant:
        if self._held is None:
            raise RuntimeError("acquire it with `with` first")
        return self._held

    @property
    def id(self) -> str:
        """The id of the allocation."""
        return self._grant.id

    @property
    def epoch(self) -> tuple[int, int]:
        """The epoch of the grant. `token` is the same as one integer."""
        return self._grant.epoch

    @property
    def token(self) -> int:
        """The fencing token. It is higher than that of every earlier holder of the same resources."""
        return _native.fencing_token(self.epoch)

    @property
    def units(self) -> dict[str, list[str]]:
        """The granted units of the resources whose units have names."""
        return self._grant.units

    @property
    def is_held(self) -> bool:
        """Whether the resources may still be used. Once false, always false."""
        return self._grant.is_held

    @property
    def revocation(self) -> Revocation | None:
        """The notice, during a revocation or after the loss of the grant. A needless preemption is cancelled."""
        notice = self._grant.revocation
        if notice is None and self._is_used and not self.is_held:
            return Revocation(cause="lost", remaining=0.0)
        return notice and Revocation(cause=notice[0], remaining=notice[1])

    def revoked(self, timeout: float | None = None) -> bool:
        """Waits until the grant is being revoked or is lost. Returns False if `timeout` seconds pass first."""
        found: bool = self._grant.revoked(timeout)
        return found

    def report_use(self, is_used: bool) -> None:
        """Reports whether the resources are in use. An idle timeout revokes a grant that is not, or never said so."""
        self._grant.report_use(is_used)
