# Made by make_sync.py from ../sessions.py.
"""Sessions, and what lives as long as they do: locks and leaderships."""

import contextlib
from collections import deque
from types import TracebackType
from typing import Self

from quorate import _native
from quorate.sync._scope import Scope
from quorate.errors import LockLost, QuorateError, Rejected

Text = str | bytes


class Session:
    """Lives as long as this program sends signs of life. What is bound to it goes with it.

    >>> with client.session(ttl=5) as session:
    ...     revision = client.put("online/me", "yes", session=session)
    ...     print(session.is_valid, client.get("online/me") is not None)
    True True
    >>> print(client.get("online/me"))
    None
    """

    def __init__(self, client: _native.Client, ttl: float) -> None:
        self._client = client
        self._ttl = ttl
        self._session: _native.Session | None = None

    def __enter__(self) -> Self:
        self._session = self._client.open_session(self._ttl)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        # If nobody hears it, it ends after its time to live.
        with contextlib.suppress(QuorateError):
            self.native.close()

    @property
    def is_open(self) -> bool:
        """Whether it was ever opened."""
        return self._session is not None

    @property
    def native(self) -> _native.Session:
        """What the native client knows it by."""
        if self._session is None:
            raise RuntimeError("open the session with `with` first")
        return self._session

    @property
    def id(self) -> str:
        """Its name in the cluster."""
        return self.native.id

    @property
    def is_valid(self) -> bool:
        """Whether this program may still act on it. Once false, always false."""
        return self.native.is_valid

    @property
    def remaining(self) -> float:
        """For how many seconds it is valid without a further sign of life."""
        return self.native.remaining

    def lost(self) -> None:
        """Waits until it is lost: before anybody else can have what is bound to it."""
        self.native.lost()


class _SpareSession:
    """The session of the lock that a client has released last. Its next lock uses it, and so need not open one."""

    def __init__(self) -> None:
        # A deque, because threads may share it.
        self._kept: deque[Session] = deque(maxlen=1)

    def keep(self, session: Session) -> None:
        """Keeps a session that holds nothing. One that it displaces is closed in the background."""
        self._kept.append(session)

    def take(self) -> Session | None:
        """Returns the session, if there is one and it is valid."""
        try:
            session = self._kept.pop()
        except IndexError:
            return None
        return session if session.is_valid else None


class _Turn:
    """A turn in a queue, for as long as the `with` lasts."""

    def __init__(
        self,
        client: _native.Client,
        queue: str,
        value: Text | None,
        wait: float | None,
        session: Session | float,
        _entered: "set[_Turn]",
        _spare: _SpareSession | None = None,
    ) -> None:
        self._client, self._queue, self._value, self._wait = client, queue, value, wait
        self._session, self._spare = session, _spare
        # The client's turns that are held now, which it releases when it is closed.
        self._entered = _entered
        self._own: Session | None = None
        self._held: _native.HeldLock | None = None
        self._is_used = False

    def __enter__(self) -> Self:
        if self._is_used:
            raise RuntimeError(f"this object serves one `with` at a time: ask the client for {self._queue} again")
        self._is_used = True
        try:
            held = self._take()
            self._held, self._scope = held, Scope(held)
            self._entered.add(self)
            self._scope.begin()
        except BaseException:
            self._held = None
            self._close()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        is_lost = self._scope.end(kind)
        try:
            # If nobody hears it, it goes with its session.
            with contextlib.suppress(QuorateError):
                self.native.release()
                if self._spare is not None and self._own is not None and not is_lost:
                    self._spare.keep(self._own)
                    self._own = None
        finally:
            self._close()
        if is_lost:
            raise LockLost(f"{self._queue} was lost before the work was done", None) from error

    def _take(self) -> _native.HeldLock:
        if isinstance(self._session, Session):
            return self._take_in(self._session)

        spare = self._spare.take() if self._spare is not None else None
        if spare is not None and spare._ttl == self._session:
            self._own = spare
            try:
                return self._take_in(spare)
            except Rejected as rejected:
                # An operator may have ended it since its last keep-alive.
                if rejected.reason != "SESSION_EXPIRED":
                    raise
        self._own = Session(self._client, self._session).__enter__()
        return self._take_in(self._own)

    def _take_in(self, session: Session) -> _native.HeldLock:
        is_own = session is self._own
        held: _native.HeldLock = self._client.take(session.native, self._queue, self._value, self._wait, is_own)
        return held

    def _close(self) -> None:
        self._entered.discard(self)
        own, self._own, self._is_used = self._own, None, False
        if own is not None:
            own.__exit__(None, None, None)

    @property
    def native(self) -> _native.HeldLock:
        """What the native client knows it by."""
        if self._held is None:
            raise RuntimeError("acquire it with `with` first")
        return self._held

    @property
    def is_held(self) -> bool:
        """Whether this program may still act on it. Once false, always false."""
        return self.native.is_held

    @property
    def epoch(self) -> tuple[int, int]:
        """Grows with everybody who has it: whoever receives effects can refuse those of an older epoch."""
        return self.native.epoch

    @property
    def token(self) -> int:
        """The fencing token: the epoch as one integer."""
        return _native.fencing_token(self.epoch)

    @property
    def key(self) -> str:
        """The entry that exists as long as it is held. A transaction can require that."""
        return self.native.key


class Lock(_Turn):
    """One program has it at a time, in the order in which they asked. `quorate lock NAME` takes the same one.

    When it is lost, because the cluster was not reached for too long, the work in the `with` is cancelled before anybody else
    can have it, and `LockLost` is raised. Code that never awaits looks at `is_held`.

    >>> with client.lock("backup", wait=10) as lock:
    ...     print("nobody else works now", lock.is_held)
    nobody else works now True
    """


class Leadership(_Turn):
    """One candidate leads at a time, and everybody can see who. It ends as a lock does.

    >>> with client.lead("scheduler", "10.0.0.7:9000") as leadership:
    ...     print((client.leader("scheduler")).text)
    10.0.0.7:9000
    """

    def proclaim(self, value: Text) -> None:
        """Says something else of itself."""
        self.native.proclaim(value)
