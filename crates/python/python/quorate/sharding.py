"""Shards: groups of keys, each owned by one copy of a service at a time."""

import logging
from asyncio import CancelledError
from collections.abc import AsyncIterator, Callable, Iterable
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, Literal, Self

from quorate import _native, _termination
from quorate._native import Condition, Peer, Record, Step, TransactionResult
from quorate._tasks import Task, check_job
from quorate.errors import Rejected

Text = str | bytes

# The local routes that the present request or task has entered, as lists that are emptied when a route ends.
_held: ContextVar[tuple[list[_native.Shard], ...]] = ContextVar("held", default=())


def _error_text(error: object) -> str:
    return repr(error) if isinstance(error, BaseException) else str(error)


class Shard:
    """A shard that this process owns, or owned, in one epoch.

    Its writes are fenced: once the epoch has ended, they raise `Rejected` with the reason `STALE_EPOCH` and change nothing.
    """

    def __init__(self, shard: _native.Shard) -> None:
        self._native = shard

    def __repr__(self) -> str:
        identity = f"number={self.number}" if hasattr(self, "number") else f"name={self.name!r}"
        return f"Shard({identity}, epoch={self.epoch})"

    @property
    def name(self) -> str:
        """The shard's name within its set. In a hashed set, that is its number as text."""
        return self._native.name

    @property
    def number(self) -> int:
        """From 0 to the count minus 1. A shard of a named set has none, and raises `AttributeError`."""
        return self._native.number

    @property
    def epoch(self) -> tuple[int, int]:
        """The epoch of this ownership. `token` is the same as one integer."""
        return self._native.epoch

    @property
    def token(self) -> int:
        """The fencing token: every later owner of the shard has a higher one."""
        return _native.fencing_token(self.epoch)

    @property
    def is_owned(self) -> bool:
        """Whether this process still owns it. It turns false before another process gets the shard, and stays false.

        After a suspension, requests and tasks get new handles. If the handle that `load` got has reported the end, the state
        is saved and loaded again.
        """
        return self._native.is_owned

    @property
    def is_leaving(self) -> bool:
        """Whether its handoff has begun, or its ownership has ended. It turns false if the move is cancelled.

        For the shard's task, it is also true while a default periodic save waits for the task, which starts again afterwards.
        """
        return self._native.is_leaving

    @property
    def lineage(self) -> list[str]:
        """Its name and those of the shards that it was split from, such as `["5-of-8", "1"]`; before any resize, its number.

        In a named set, it is the name with `%` and `/` escaped, so that it is one segment of a key or a path.
        Save state under the first. Load it from the first that has any, and keep the keys that the shard `contains`.
        """
        return self._native.lineage

    @property
    def units(self) -> dict[str, list[str]]:
        """The named units that it may use, from its pool and from this worker, such as `{"gpu": ["0"]}`.

        They do not change within an epoch. Stop using them when the shard is saved or lost, since another may get them then.
        """
        return self._native.units

    def contains(self, key: Text) -> bool:
        """Whether a key is in this shard."""
        return self._native.contains(key)

    def report_lagging(self, standby: str) -> None:
        """Reports that the ready standby at this address has fallen behind, so that it starts again."""
        self._native.report_lagging(standby)

    async def leaving(self, timeout: float | None = None) -> bool:
        """Waits up to `timeout` seconds until its handoff begins or its ownership ends, and returns whether that happened.

        Default periodic saves run while the shard's task waits here, and may make it wait longer.
        """
        try:
            is_leaving: bool = await self._native.leaving(timeout)
        except CancelledError:
            # A task that limits the wait with `asyncio.timeout` must not continue during a save either.
            await self._native.leaving(0)
            raise
        return is_leaving

    def give_back(self, error: object) -> None:
        """Hands the shard off because this copy cannot serve it. The registry shows `error`, and another copy is preferred."""
        self._native.give_back(_error_text(error))

    async def get(self, key: Text) -> Record | None:
        """Reads an entry, without a quorum if possible. It is linearizable if the key is only written through this shard."""
        found: Record | None = await self._native.get(key)
        return found

    async def put(self, key: Text, value: Text, *, ttl: float | None = None) -> int:
        """A fenced write. Returns the revision. With `ttl`, the key is deleted after that many seconds."""
        return (await self.transaction([], [Step.put(key, value, ttl=ttl)])).revision

    async def put_blob(self, key: str, value: Text) -> None:
        """A fenced, atomic write of a value that may be too large for one entry. Read it with `get_blob`."""
        await self._native.put_blob(key, value)

    async def get_blob(self, key: str) -> bytes | None:
        """Reads what `put_blob` has written; None when there is none."""
        found: bytes | None = await self._native.get_blob(key)
        return found

    async def delete(self, key: Text) -> bool:
        """A fenced delete. Returns whether the key existed."""
        return (await self.transaction([Condition.exists(key)], [Step.delete(key)])).succeeded

    async def transaction(
        self, when: Iterable[Condition], then: Iterable[Step], otherwise: Iterable[Step] = ()
    ) -> TransactionResult:
        """A fenced `Client.transaction`."""
        done: TransactionResult = await self._native.transaction((list(when), list(then), list(otherwise)))
        return done

    def report_load(self, load: float) -> None:
        """Tells the balancer how busy the shard is, in any unit that the whole set uses, such as requests per second.

        Without reports, all shards count as equal.
        """
        self._native.report_load(load)

    def report_up(self, peer: Peer) -> None:
        """Reports that this worker can reach a peer from `Router.peer`. It does not wait, and only a change costs a write."""
        self._native.report_up(peer)

    def report_broken(self, peer: Peer, error: object) -> None:
        """Reports that this worker cannot reach a peer. The connection is broken until `report_up`, so keep trying."""
        self._native.report_broken(peer, _error_text(error))


@dataclass(frozen=True)
class ShardEvent:
    """A change of ownership.

    `gained`: this copy owns the shard. `leaving`: it is moving; its routed requests have finished, and fenced writes succeed
    until you ask for the next event. `lost`: ownership ended without a handoff, or during one; discard the shard's state.
    """

    kind: Literal["gained", "leaving", "lost"]
    shard: Shard


class WarmUp:
    """A shard that is about to move to this copy. Its owner keeps serving it: read what it needs, and write nothing."""

    def __init__(self, warm_up: _native.WarmUp) -> None:
        self._native = warm_up

    @property
    def name(self) -> str:
        """The shard's name within its set. In a hashed set, that is its number as text."""
        return self._native.name

    @property
    def number(self) -> int:
        """From 0 to the count minus 1. A shard of a named set has none, and raises `AttributeError`."""
        return self._native.number

    async def ready(self) -> bool:
        """Lets the move go ahead, and waits for it. False means that it was cancelled or is stuck: discard what was loaded."""
        is_granted: bool = await self._native.ready()
        return is_granted


class Standby:
    """A shard that this copy follows, in order to take over from its owner. It has no epoch, and must write nothing."""

    def __init__(self, standby: _native.Standby) -> None:
        self._native = standby

    @property
    def name(self) -> str:
        """The shard's name within its set. In a hashed set, that is its number as text."""
        return self._native.name

    @property
    def number(self) -> int:
        """From 0 to the count minus 1. A shard of a named set has none, and raises `AttributeError`."""
        return self._native.number

    @property
    def lineage(self) -> list[str]:
        """The same as `Shard.lineage`."""
        return self._native.lineage

    @property
    def owner(self) -> str | None:
        """The address of the latest owner, or None before this standby has seen one."""
        return self._native.owner

    def contains(self, key: Text) -> bool:
        """Whether a key is in this shard."""
        return self._native.contains(key)

    def set_ready(self, is_ready: bool = True) -> None:
        """Says whether this standby has caught up. Only a change costs a write."""
        self._native.set_ready(is_ready)

    async def ended(self, timeout: float | None = None) -> bool:
        """Waits up to `timeout` seconds until this copy was promoted or dropped, and returns whether that happened."""
        has_ended: bool = await self._native.ended(timeout)
        return has_ended


def _held_shards() -> list[_native.Shard]:
    return [shard for route in _held.get() for shard in route]


class Route:
    """Where a key is served, within a `with`: here if `shard` is set, else at `address`. A handoff waits for the `with`."""

    shard: Shard | None
    address: str | None
    state: Any
    """What `load` returned for a local shard. See `Shards.with_state`."""

    def __init__(self, router: _native.Router, key: Any, *, is_guard: bool = False) -> None:
        self._router, self._key, self._is_guard = router, key, is_guard
        self.shard = self.address = self.state = None
        self._open: list[_native.Shard] = []

    async def __aenter__(self) -> Self:
        if self.shard is not None:
            raise RuntimeError("a route can be entered only once: ask the router again")
        if self._is_guard:
            shard = self._router.guard(self._key) or await self._router.wait_for_guard(self._key, _held_shards())
        else:
            shard, self.address = self._router.try_route(self._key) or await self._router.route(self._key, _held_shards())
        self.shard = Shard(shard) if shard else None
        self.state = shard.state() if shard else None
        # A handoff still admits the further routes of a request, which must not extend that privilege.
        if shard and not shard.is_leaving:
            self._open.append(shard)
            _held.set((*filter(None, _held.get()), self._open))
        return self

    async def __aexit__(self, *_: object) -> None:
        self._open.clear()
        if self.shard is not None:
            self.shard._native.release()


class Router:
    """Maps keys to the owners of their shards, from a local copy of the shard map."""

    def __init__(self, router: _native.Router) -> None:
        self._native = router

    def shard_of(self, key: Text) -> int:
        """The shard of a key: `zlib.crc32` of its UTF-8 bytes, modulo the present count. `TypeError` in a named set."""
        return self._native.shard_of(key)

    def route(self, key: Text) -> Route:
        """Where a key is served, for use in a `with`.

        Entering waits while the shard has no owner or is moving, and raises `Unavailable` after the TTL plus the client's
        timeout. A remote address can be outdated, so the receiver must route again and the sender must be ready to retry.

        In a named set, the key is a shard's name. Entering raises `NotFound` if the set does not have it.
        """
        return Route(self._native, key)

    def guard(self, number: int | str) -> Route:
        """Like `route` for a shard's number or name, but it waits only for a save: `shard` is None unless it is served here."""
        return Route(self._native, number, is_guard=True)

    async def peer(self, key: Text) -> Peer:
        """The owner of a key's shard, which may be this process. It waits and raises like `route`.

        Send to its `address`, then call `Shard.report_up` or `Shard.report_broken`. Ask again for each attempt, since the shard
        can move.
        """
        found: Peer = self._native.try_peer(key) or await self._native.peer(key)
        return found

    async def wait_for_move(self, key: Text, address: str, timeout: float) -> bool:
        """Waits up to `timeout` seconds until the key is no longer routed to `address`, and returns whether that happened.

        Call it when forwarding has failed, then route again in either case.
        """
        has_moved: bool = await self._native.wait_for_move(key, address, timeout)
        return has_moved


async def _dispatch(calls: _native.CallQueue, functions: dict[str, Callable[..., Any]]) -> None:
    while call := await calls.next():
        Task(_run, call, functions.get(call.kind)).cancel_with(call)
        del call  # It would keep its state alive until the next call.


async def _run(call: _native.StateCall, function: Callable[..., Any] | None) -> None:
    shard, state = call.arguments()
    standby = call.standby()
    _held.set(([shard],) if shard and call.kind == "task" else ())
    arguments = (Shard(shard), state) if shard else (Standby(standby) if standby else call.id,)
    try:
        call.finish(await function(*arguments) if function else None, None)
    except BaseException as error:
        call.finish(None, repr(error), error.reason if isinstance(error, Rejected) else None)
        if not isinstance(error, Exception):
            raise
        logging.getLogger("quorate").warning("the %s of shard %s failed", call.kind, call.id, exc_info=True)


@dataclass(frozen=True)
class StateLoss:
    """Shards whose unsaved state was discarded. See `StatefulShards.lost`."""

    shards: list[int]
    """Their numbers, sorted. Empty in a named set."""
    cause: str
    """Why the first of them was not saved."""
    names: list[str] = field(default_factory=list)
    """Their names, sorted. Empty in a hashed set."""


class StatefulShards:
    """This copy's share of a shard set with state, within a `with`. See `Shards.with_state`.

    The end of the `with` saves every shard, and waits for as long as that can still succeed. It raises `Unavailable` if any
    state was lost, then or earlier, unless `lost` has returned that loss.

    If the program has no handler for SIGTERM, that signal saves the shards before it ends the process.
    """

    def __init__(self, serve: Callable[[], Any], functions: dict[str, Callable[..., Any]]) -> None:
        self._serve, self._functions = serve, functions
        self._native: _native.StatefulShards | None = None

    async def __aenter__(self) -> Self:
        if self._native is not None:
            raise RuntimeError("shards can be entered only once: ask the client again")
        self._native, calls = await self._serve()
        Task(self._dispatch, calls)
        _termination.watch(self._get())
        return self

    async def __aexit__(self, *_: object) -> None:
        try:
            await self._get().stop()
        finally:
            _termination.unwatch(self._get())

    @property
    def router(self) -> Router:
        """A router whose routes are local for this copy's loaded shards, and have their `state`."""
        return Router(self._get().router())

    @property
    def is_ready(self) -> bool:
        """For a readiness probe: true once it serves its first shards, or is owed none.

        It is false while it is cut off from the cluster, while it cannot load any, while its tasks fail and those of other
        copies do not, while its hashed set is deleted or its set was replaced, and outside `with`.
        """
        return self._native is not None and self._native.is_ready

    def owned(self) -> list[Shard]:
        """The loaded shards that this copy serves now, by number or name."""
        return [Shard(it) for it in self._get().owned()]

    async def lost(self) -> StateLoss | None:
        """Waits until shards have ended without a save, and returns each loss once. Returns None when this copy has left.

        Raises `Rejected` once if the set was deleted and created again, with a count or kind that this copy cannot serve.
        """
        loss = await self._get().lost()
        return StateLoss(*loss) if loss else None

    def _get(self) -> _native.StatefulShards:
        if self._native is None:
            raise RuntimeError("shards are served only inside `with`")
        return self._native

    async def _dispatch(self, calls: _native.CallQueue) -> None:
        """A method, so that the shards are served even if the caller keeps only the router."""
        await _dispatch(calls, self._functions)


class Shards:
    """This copy's share of a shard set, within a `with`. Iterate over it for `ShardEvent`s; that is optional.

    Once you have started to iterate, keep reading: each handoff waits up to `handoff_timeout` for you to read its `leaving`,
    and then until you ask for the next event. Iteration raises `Rejected` if the set was deleted and created again, with a
    count or kind that this copy cannot serve.

    >>> async with client.shards("carts", 64, address="10.0.0.7:8080") as carts:
    ...     async with carts.router.route("cart/17") as route:
    ...         revision = await route.shard.put("cart/17", "two books")
    ...         print(route.shard.number == carts.router.shard_of("cart/17"))
    True
    """

    def __init__(
        self,
        client: _native.Client,
        name: str,
        count: int | None,
        address: str,
        ttl: float,
        handoff_timeout: float,
        **options: object,
    ) -> None:
        defaults = {"has_task": False, "resizable": False, "standbys": None, "load_timeout": None, "save_every": None}
        options = {"ttl": ttl, "handoff_timeout": handoff_timeout, "periodic_saves": True, **defaults, **options}
        self._client, self._options = client, (name, count, address, options)
        self._joined: tuple[_native.Shards, Router] | None = None
        self._last: _native.Shard | None = None
        self._functions: dict[str, Callable[..., Any]] = {}

    async def __aenter__(self) -> Self:
        if self._joined is not None:
            raise RuntimeError("shards can be entered only once: ask the client again")
        shards, calls = await self._client.serve_shards(*self._options)
        self._joined = shards, Router(shards.router())
        if self._functions:
            Task(_dispatch, calls, self._functions)
        return self

    async def __aexit__(self, *_: object) -> None:
        self._release()
        await self._get()[0].leave()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> ShardEvent:
        self._release()
        shards = self._get()[0]
        while (event := shards.take()) is None:
            await shards.fill()
        kind, self._last = event
        if self._last is None:
            raise StopAsyncIteration
        return ShardEvent(kind, Shard(self._last))

    @property
    def router(self) -> Router:
        """A router whose routes are local for this copy's shards."""
        return self._get()[1]

    @property
    def is_ready(self) -> bool:
        """For a readiness probe: false outside `with`, while cut off from the cluster, and while it cannot serve its set."""
        return self._joined is not None and self._joined[0].is_ready()

    def owned(self) -> list[Shard]:
        """The shards that this copy serves now, by number or name."""
        return [Shard(it) for it in self._get()[0].owned()]

    def with_task(self, task: Callable[[Shard], Any]) -> Self:
        """Runs `task(shard)` for each owned shard. Call it before the `with`.

        The task returns once `shard.leaving()` is true, and the handoff waits for that, up to `handoff_timeout`. After that
        time, or if the shard is lost, it is cancelled, unless it runs in a thread. If it raises, it starts again. The third
        exception within a minute raises an alert, and the shard moves if tasks work on other copies.
        """
        if self._joined is not None:
            raise RuntimeError("call with_task before the `with`")
        check_job(task, "task", "a shard")
        self._functions["task"] = lambda shard, _: task(shard)
        self._options[3]["has_task"] = True
        return self

    def with_state(
        self,
        load: Callable[[Shard, Any], Any],
        save: Callable[[Shard, Any], Any],
        *,
        preload: Callable[[Any], Any] | None = None,
        task: Callable[[Shard, Any], Any] | None = None,
        standbys: int | None = None,
        follow: Callable[[Standby], Any] | None = None,
        load_timeout: float | None = None,
        save_every: float | None = None,
        periodic_saves: bool = True,
    ) -> StatefulShards:
        """Gives each shard a state in memory. Enter the result instead of this object.

        `load(shard, preloaded)` returns the state, and requests wait for it. `save(shard, state)` runs after the shard's last
        request. Both run concurrently across shards, and are retried if they raise. The third failed `load` gives the shard
        back, as does one that exceeds `load_timeout` seconds. A `save` that fails or hangs cancels or postpones the move. The
        state also survives an outage of the coordinators. With the option `warm_up`,
        `preload(number)` runs before a planned move, and `load` brings its result up to date; otherwise `preloaded` is None.
        In a named set, `preload` gets the name. `task(shard, state)` runs between `load` and `save`, as in `with_task`.

        `save` also runs while a shard is served, if a request or the task may have changed it, so it must leave the state
        usable. That happens every 10 s, or after 100 times the duration of the last save if that is longer, up to 5 minutes.
        Requests wait meanwhile, and so does the task, in `shard.leaving`. With `save_every`, it runs at that interval in
        seconds instead, and nothing waits, so it must take a consistent snapshot. With `periodic_saves=False`, a crash loses
        all changes since `load`.

        With `standbys`, 0 to 4, that many other copies run `follow(standby)` for each shard. It builds the state, keeps it
        current, calls `standby.set_ready()`, and returns it once `standby.ended()`. After a promotion, that is `preloaded`.
        """
        if self._joined is not None:
            raise RuntimeError("call with_state before the `with`")
        functions: dict[str, Callable[..., Any]] = {**self._functions, "load": load, "save": save}
        if task is not None:
            functions["task"] = task
        if (standbys is None) != (follow is None):
            raise ValueError("standbys and follow need each other")
        if save_every is not None and not periodic_saves:
            raise ValueError("save_every needs periodic saves")
        if follow is not None:
            functions["follow"] = follow
        if preload is not None:
            if self._options[3]["warm_up"] is None:
                raise ValueError("preload needs the option warm_up")
            functions["preload"] = preload
        for name, function in functions.items():
            check_job(function, name, "a shard")
        options = {**self._options[3], "has_task": "task" in functions, "standbys": standbys, "load_timeout": load_timeout}
        options |= {"save_every": save_every, "periodic_saves": periodic_saves}
        return StatefulShards(lambda: self._client.serve_stateful_shards(*self._options[:3], options), functions)

    async def warm_ups(self) -> AsyncIterator[WarmUp]:
        """The shards that are about to move here, until this copy leaves. There are none without the option `warm_up`.

        Like any generator, it ends when a wait is cancelled. Call it again to continue: no warm-up is lost.
        """
        shards = self._get()[0]
        while True:
            if (warm_up := shards.take_warm_up()) is not None:
                yield WarmUp(warm_up)
            elif not await shards.fill_warm_ups():
                return

    def stop(self) -> None:
        """Starts to leave the set: iteration yields `leaving` for each shard, and ends. The end of the `with` leaves without
        further events. It may be called from any thread or a signal handler."""
        self._get()[0].stop()

    def _get(self) -> tuple[_native.Shards, Router]:
        if self._joined is None:
            raise RuntimeError("shards are served only inside `with`")
        return self._joined

    def _release(self) -> None:
        if self._last is not None:
            self._last.release()
