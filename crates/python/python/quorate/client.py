"""The client of a cluster."""

import contextlib
import json
import os
import pathlib
import random
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from types import TracebackType
from typing import Any, Self

from quorate import _logs, _native, views
from quorate._native import AppliedNetwork, Condition, Hold, Leader, Record, Step, TransactionResult
from quorate._options import Path, options
from quorate._tasks import pause
from quorate.errors import QuorateError
from quorate.grants import Grant
from quorate.network import Network
from quorate.pool_values import Allocation, Amount, Capacity, Pool, Tenant, amounts, change
from quorate.sessions import Leadership, Lock, Session, _SpareSession, _Turn
from quorate.shard_sets import ChangedShards, ShardSet, name_list, need_options, worker_options
from quorate.sharding import Router, Shards
from quorate.singletons import Singleton, SingletonContext
from quorate.tables import LiveTable, RouteTable
from quorate.watches import Changes, States

Text = str | bytes

# Bounds of the backoff after a conflict, in seconds.
_BACKOFF_MIN, _BACKOFF_MAX = 0.002, 0.25


class Client:
    """Calls a cluster through several coordinators: it moves on when one does not answer.

    Without arguments it finds the cluster as the command `quorate` does: by the environment (`QUORATE_ENDPOINTS`), the profile,
    or on this machine. Reads are linearizable, and a write is applied at most once, however often it must be sent.

    Keys and values may be `str` or `bytes`. Values come back as `bytes`, with `text` beside; keys come back as `str`.

    >>> await client.put("color", "blue") > 0
    True
    >>> (await client.get("color")).text
    'blue'
    """

    def __init__(
        self,
        endpoints: str | Iterable[str] | None = None,
        *,
        timeout: float = 5.0,
        label: str | None = None,
        reason: str | None = None,
        ca: Path | None = None,
        cert: Path | None = None,
        key: Path | None = None,
        token_file: Path | None = None,
    ) -> None:
        _logs.update_levels()
        found = options(endpoints, label, ca=ca, cert=cert, key=key, token_file=token_file)
        self.native = _native.Client(**found, blocking=False, timeout=timeout, reason=reason)
        self._callers: dict[tuple[str, str], _native.Caller] = {}
        self._spare = _SpareSession()
        self._entered: set[_Turn] = set()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    @property
    def revision(self) -> int:
        """The newest revision that this client has seen, or made."""
        return self.native.revision

    async def close(self) -> None:
        """Tells the cluster that this client is done. Not necessary, but then the cluster remembers it for a while.

        Locks and leaderships that are still held are lost, and then released."""
        for turn in self._entered.copy():
            # If the cluster does not respond, it ends with its session.
            with contextlib.suppress(QuorateError):
                await turn.native.release()
        self._callers.clear()
        if (spare := self._spare.take()) is not None:
            await spare.__aexit__(None, None, None)
        await self.native.close()

    async def get(self, key: Text, *, local: bool = False) -> Record | None:
        """Reads an entry; None when there is none. `local` takes what one coordinator has, which may be a little old."""
        found: Record | None = await self.native.get(key, local)
        return found

    async def put(self, key: Text, value: Text, *, session: Session | None = None, ttl: float | None = None) -> int:
        """Writes an entry, and gives the revision. It is deleted when `session` ends, or after `ttl` seconds. A put without
        `ttl` removes the entry's time to live."""
        revision: int = await self.native.put(key, value, session.native if session else None, ttl)
        return revision

    async def get_blob(self, key: str) -> bytes | None:
        """Reads what `Shard.put_blob` has written; None when there is none."""
        found: bytes | None = await self.native.get_blob(key)
        return found

    async def expires_at(self, key: Text) -> float | None:
        """When an entry expires, in seconds since 1970 on the cluster's clock. None if it is absent or has no time to live."""
        at: float | None = await self.native.expires_at(key)
        return at

    async def delete(self, key: Text) -> bool:
        """Deletes an entry, and gives whether there was one."""
        deleted: int = await self.native.delete(key, False)
        return deleted > 0

    async def delete_prefix(self, prefix: Text) -> int:
        """Deletes all entries whose keys begin so, at once, and gives how many there were. It spares the keys of
        held locks and of existing networks."""
        deleted: int = await self.native.delete(prefix, True)
        return deleted

    async def count(self, prefix: Text = "") -> int:
        """How many entries have keys that begin so."""
        found: int = await self.native.count(prefix)
        return found

    async def entries(self, prefix: Text = "", *, page: int = 1_000) -> AsyncIterator[Record]:
        """Yields the entries with this prefix at one revision, in key order.

        All of them are read before the first is yielded. `page` is how many become Python objects at a time.

        >>> for name in ("ann", "bob"):
        ...     revision = await client.put(f"users/{name}", "here")
        >>> [record.key async for record in client.entries("users/")]
        ['users/ann', 'users/bob']
        """
        scan = self.native.scan(prefix, page)
        while records := await scan.next():
            for record in records:
                yield record

    async def transaction(
        self,
        when: Iterable[Condition],
        then: Iterable[Step],
        otherwise: Iterable[Step] = (),
        *,
        fence: tuple[str, int] | None = None,
    ) -> TransactionResult:
        """Does all of `then` at one revision if everything in `when` holds, and all of `otherwise` if not.

        `fence` is a partition and a fencing token, such as `("carts/7", 17)`. Unless the partition is owned with that token,
        nothing is done, and `Rejected` is raised with the reason `STALE_EPOCH`.

        >>> from quorate import Condition, Step
        >>> done = await client.transaction([Condition.absent("owner")], [Step.put("owner", "ann")], [Step.get("owner")])
        >>> done.succeeded
        True
        """
        done: TransactionResult = await self.native.transaction((list(when), list(then), list(otherwise)), fence)
        return done

    async def update(self, key: Text, change: Callable[[bytes | None], Text | None], *, ttl: float | None = None) -> int:
        """Changes an entry by compare-and-swap, and gives the revision. After a conflict it backs off and calls `change`
        again. None deletes the entry. The entry keeps its session, and its deadline unless `ttl` gives a new one.

        >>> for _ in range(3):
        ...     revision = await client.update("visits", lambda value: str(int(value or 0) + 1))
        >>> (await client.get("visits")).text
        '3'
        """
        backoff = _BACKOFF_MIN
        while True:
            found = await self.get(key)
            value = change(found.value if found else None)
            condition = Condition.modified(key, found.modified) if found else Condition.absent(key)
            step = Step.delete(key) if value is None else Step.put(key, value, ttl=ttl)
            done: TransactionResult = await self.native.update(([condition], [step], []))
            if done.succeeded:
                return done.revision
            # Not the global generator, which programs may seed alike.
            await pause(random.SystemRandom().uniform(0, backoff))
            backoff = min(2 * backoff, _BACKOFF_MAX)

    def watch(self, prefix: Text = "", *, since: int | str | None = None, previous: bool = False) -> Changes:
        """Every change of entries whose keys begin so: from a revision on, or after the `token` of a change.

        Without `since` it is every change after what this client has seen: none is lost between reading and watching. A client
        that has seen nothing yet begins at this call, however much later it is first asked for a change.

        If the history no longer has a change, iteration raises `Rejected` with the reason `COMPACTED`: read the entries again
        and start a new watch, or use `follow`. A cancelled wait loses nothing.

        >>> revision = await client.put("lights/hall", "on")
        >>> async for change in client.watch("lights/", since=revision):
        ...     print(change.key, change.text)
        ...     break
        lights/hall on
        """
        return Changes(self.native.watch(prefix, since, previous, False))

    def follow(self, prefix: Text = "") -> States:
        """The entries whose keys begin so, as a mapping: as they are, and again after changes. It is one mapping, which changes
        when the next one is asked for.

        >>> revision = await client.put("config/level", "debug")
        >>> async for config in client.follow("config/"):
        ...     print(dict(config))
        ...     break
        {'config/level': b'debug'}
        """
        return States(self.native.watch(prefix, None, False, True))

    def session(self, ttl: float = 10.0) -> Session:
        """A session, to be opened by `with`. The cluster ends it when it hears nothing for `ttl` seconds."""
        return Session(self.native, ttl)

    def lock(self, name: str, *, wait: float | None = None, session: Session | float = 10.0) -> Lock:
        """A lock, to be taken by `with`, after at most `wait` seconds. It has a session of its own with this time to live, or
        is bound to the one that is given."""
        return Lock(self.native, f"lock/{name}", None, wait, session, self._entered, self._spare)

    def lead(
        self, election: str, value: Text = "", *, wait: float | None = None, session: Session | float = 10.0
    ) -> Leadership:
        """Takes part in an election, and leads within the `with`. `value` is what others see of the leader."""
        return Leadership(self.native, f"elections/{election}", value, wait, session, self._entered)

    async def leader(self, election: str) -> Leader | None:
        """Who leads; None: nobody."""
        found: Leader | None = await self.native.leader(f"elections/{election}")
        return found

    def acquire(
        self,
        pool: str,
        amount: Mapping[str, Amount] | None = None,
        /,
        *,
        tenant: str | None = None,
        priority: int = 0,
        wait: float | None = None,
        ttl: float = 10.0,
        **resources: Amount,
    ) -> Grant:
        """Resources of a pool, to be acquired by `with` after at most `wait` seconds: `acquire("gpus", gpu=2)`.

        A pool without tenants needs no `tenant`. If this program dies, others get the resources after `ttl` seconds.
        """
        return Grant(self.native.pool(pool), amounts({**(amount or {}), **resources}), (tenant or "", priority), (wait, ttl))

    async def create_pool(
        self,
        name: str,
        capacity: Capacity,
        *,
        tenants: Mapping[str, Tenant] | None = None,
        grace: float | None = None,
        starving_after: float | None = None,
        idle_timeout: float | None = None,
        if_absent: bool = False,
    ) -> None:
        """Creates a pool. A resource has an amount, or a list of units: `{"memory": "64GiB", "gpu": [0, 1]}`.

        The times are in seconds, and default to 30, 30 and never. With 0, the last two mean never, but leases
        are always protected from starvation.

        An existing pool stays as it is. If its settings differ, `Rejected` is raised with `ALREADY_EXISTS`. A program
        that runs at every start passes `if_absent`, which accepts an operator's changes.
        """
        times = {"grace": grace, "starving_after": starving_after, "idle_timeout": idle_timeout}
        settings = change(capacity, tenants or {}, (), **times)
        if if_absent:
            await self.native.pool(name).create_if_absent(settings)
        else:
            await self.native.pool(name).change(settings, True)

    async def set_pool(
        self,
        name: str,
        capacity: Capacity | None = None,
        *,
        tenants: Mapping[str, Tenant] | None = None,
        remove_tenants: Iterable[str] = (),
        grace: float | None = None,
        starving_after: float | None = None,
        idle_timeout: float | None = None,
    ) -> None:
        """Changes the given settings of a pool and its tenants, atomically. A busy pool can shrink."""
        times = {"grace": grace, "starving_after": starving_after, "idle_timeout": idle_timeout}
        await self.native.pool(name).change(change(capacity or {}, tenants or {}, remove_tenants, **times), False)

    async def delete_pool(self, name: str) -> None:
        """Deletes a pool that has no allocations, and that no network or shard set names."""
        await self.native.pool(name).delete()

    async def pools(self) -> list[Pool]:
        """All pools, with what is granted."""
        return [Pool(**it) for it in json.loads(await self.native.pools())]

    async def allocations(self, pool: str) -> list[Allocation]:
        """The grants and requests of a pool, oldest first."""
        return [Allocation(**it) for it in json.loads(await self.native.pool(pool).allocations())]

    def singleton(self, name: str, job: Callable[[SingletonContext], Any], *, ttl: float = 10.0) -> Singleton:
        """Within the `with`, runs `job` in the background while this copy leads the election `name`: on one copy at a time.

        Another copy takes over `ttl` seconds after this one dies, is cut off, or blocks its asyncio loop.
        """
        return Singleton(self.native, name, job, ttl)

    def shards(
        self,
        name: str,
        count: int,
        *,
        address: str,
        ttl: float = 10.0,
        handoff_timeout: float = 10.0,
        force_stop_after: float | None = None,
        identity: str | None = None,
        capacity: int | None = None,
        zone: str | None = None,
        restart_grace: float | None = None,
        warm_up: float | None = None,
        release_deadline: float | None = None,
        resizable: bool = False,
        labels: Mapping[str, str] | None = None,
        resources: Capacity | None = None,
        needs: Mapping[str, Amount] | None = None,
        requires: Mapping[str, str] | None = None,
        pool: str | None = None,
        tenant: str | None = None,
    ) -> Shards:
        """Within the `with`, owns a share of a set of `count` shards, 1 to 100,000. The first copy creates it.

        Routers elsewhere get `address`, which must be unique to this process. Other copies take over `ttl` seconds after this
        one dies, is cut off, or blocks its asyncio loop. A shard that moves waits up to `handoff_timeout` for its requests, and
        stays if they take longer. A stop waits for requests and saves, and only after `force_stop_after` seconds gives up those
        that then miss the handoff timeout.

        `identity` names this copy across restarts, in place of its address. `capacity` is the most shards that it can own.
        The next three are options of the whole set, in seconds: how long shards wait for a copy that restarts, how long a move
        waits for `Shards.warm_ups`, and after how long a copy that does not release is evicted.

        `resizable` declares that this copy follows a `resize`: it stores state by key or by `Shard.lineage`, never by number.

        `labels` and `resources` describe this copy. A resource has an amount, or a list of units that `Shard.units` then names:
        `{"memory": "64GiB", "gpu": [0, 1]}`. `needs`, `requires`, `pool` and `tenant` are options of the whole set, as in
        `update_shard_set`.
        """
        copy = {"identity": identity, "capacity": capacity, "zone": zone, "resizable": resizable}
        policies = {"restart_grace": restart_grace, "warm_up": warm_up, "release_deadline": release_deadline}
        options = {**copy, **policies, **worker_options(labels, resources), **need_options(needs, requires, pool, tenant)}
        return Shards(self.native, name, count, address, ttl, handoff_timeout, force_stop_after=force_stop_after, **options)

    def named_shards(
        self,
        name: str,
        *,
        address: str,
        ttl: float = 10.0,
        handoff_timeout: float = 10.0,
        force_stop_after: float | None = None,
        identity: str | None = None,
        capacity: int | None = None,
        zone: str | None = None,
        restart_grace: float | None = None,
        warm_up: float | None = None,
        release_deadline: float | None = None,
        labels: Mapping[str, str] | None = None,
        resources: Capacity | None = None,
        needs: Mapping[str, Amount] | None = None,
        requires: Mapping[str, str] | None = None,
        pool: str | None = None,
        tenant: str | None = None,
    ) -> Shards:
        """Like `shards`, for a set whose shards are added and removed by name. The first copy creates it, without shards.

        Routers take a shard's name as the key. The owner of a removed shard saves and releases it, as in a handoff.

        >>> async with client.named_shards("tenants", address="10.0.0.7:8080") as tenants:
        ...     changed = await client.add_shards("tenants", ["acme"])
        ...     async with tenants.router.route("acme") as route:
        ...         print(route.shard.name)
        acme
        """
        copy = {"identity": identity, "capacity": capacity, "zone": zone}
        policies = {"restart_grace": restart_grace, "warm_up": warm_up, "release_deadline": release_deadline}
        options = {**copy, **policies, **worker_options(labels, resources), **need_options(needs, requires, pool, tenant)}
        return Shards(self.native, name, None, address, ttl, handoff_timeout, force_stop_after=force_stop_after, **options)

    async def create_shard_set(
        self,
        name: str,
        count: int,
        *,
        restart_grace: float | None = None,
        warm_up: float | None = None,
        release_deadline: float | None = None,
        standbys: int | None = None,
        needs: Mapping[str, Amount] | None = None,
        requires: Mapping[str, str] | None = None,
        pool: str | None = None,
        tenant: str | None = None,
    ) -> ShardSet:
        """Creates a set of `count` shards, 1 to 100,000, unless it exists. The options are those of `update_shard_set`.

        Raises `Rejected` if it exists with an unrelated count, or with other values of the given options.

        >>> (await client.create_shard_set("jobs", 8)).unowned
        8
        """
        times = {"restart_grace": restart_grace, "warm_up": warm_up, "release_deadline": release_deadline}
        options = {**times, "standbys": standbys, **need_options(needs, requires, pool, tenant)}
        return ShardSet(**json.loads(await self.native.shard_sets().create(name, count, options)))

    async def create_named_shard_set(
        self,
        name: str,
        *,
        restart_grace: float | None = None,
        warm_up: float | None = None,
        release_deadline: float | None = None,
        standbys: int | None = None,
        needs: Mapping[str, Amount] | None = None,
        requires: Mapping[str, str] | None = None,
        pool: str | None = None,
        tenant: str | None = None,
    ) -> ShardSet:
        """Like `create_shard_set`, for a named set. It has no shards at first."""
        times = {"restart_grace": restart_grace, "warm_up": warm_up, "release_deadline": release_deadline}
        options = {**times, "standbys": standbys, **need_options(needs, requires, pool, tenant)}
        return ShardSet(**json.loads(await self.native.shard_sets().create(name, None, options)))

    async def add_shards(
        self,
        name: str,
        names: Iterable[str],
        *,
        needs: Mapping[str, Amount] | None = None,
        requires: Mapping[str, str] | None = None,
    ) -> ChangedShards:
        """Adds shards to a named set, and skips those that it has.

        `needs` and `requires` override those of the set, key by key. If either is given, even as `{}`, they also replace the
        overrides of the names that the set has already.

        A name is text of 1 to 255 bytes without control characters. Any other raises `Rejected`, and nothing changes.
        """
        own = None if needs is None and requires is None else (amounts(needs or {}), dict(requires or {}))
        return ChangedShards(*await self.native.shard_sets().add(name, name_list(names), own))

    async def remove_shards(self, name: str, names: Iterable[str]) -> ChangedShards:
        """Removes shards from a named set, and skips those that it lacks. Their owners may still be saving them afterwards."""
        return ChangedShards(*await self.native.shard_sets().remove(name, name_list(names)))

    async def sync_shards(
        self, name: str, names: Iterable[str], *, dry_run: bool = False, force: bool = False
    ) -> ChangedShards:
        """Adds and removes shards until a named set has exactly these names. With `dry_run`, it only returns what would change.

        Unless `force` is set, it raises `Rejected` for an empty list, and for one that would remove most of the set.
        """
        return ChangedShards(*await self.native.shard_sets().sync(name, name_list(names), dry_run, force))

    async def shard_set(self, name: str) -> ShardSet:
        """One shard set. Raises `NotFound` if there is none. `routes` has the owners of its shards."""
        return ShardSet(**json.loads(await self.native.shard_sets().get(name)))

    async def shard_sets(self) -> list[ShardSet]:
        """The shard sets that this client may read, sorted by name."""
        return [ShardSet(**it) for it in json.loads(await self.native.shard_sets().list())]

    async def update_shard_set(
        self,
        name: str,
        *,
        restart_grace: float | None = None,
        warm_up: float | None = None,
        release_deadline: float | None = None,
        standbys: int | None = None,
        needs: Mapping[str, Amount] | None = None,
        requires: Mapping[str, str] | None = None,
        pool: str | None = None,
        tenant: str | None = None,
    ) -> ShardSet:
        """Changes the given options of a shard set; 0 turns one off. The durations are in seconds, as in `shards`.

        `standbys` is the number of other workers that follow the owner of each shard.

        A shard is assigned only together with what it `needs`, such as `{"licence": 1, "gpu": 1}`, and only to a worker with
        the labels that it `requires`. A resource that the `pool` has is granted there, to its `tenant` if it has tenants.
        Any other comes from the worker's `resources`. Both mappings change key by key: 0 removes a need, and "" removes a
        label or the pool. Owners release the shards whose needs have changed, and the shards are assigned again.
        """
        times = {"restart_grace": restart_grace, "warm_up": warm_up, "release_deadline": release_deadline}
        options = {**times, "standbys": standbys, **need_options(needs, requires, pool, tenant)}
        return ShardSet(**json.loads(await self.native.shard_sets().update(name, options)))

    async def resize(self, name: str, count: int, *, dry_run: bool = False) -> None:
        """Grows a running shard set to a multiple of its count, and waits until all shards are served. It cannot be undone.

        Raises `Rejected` unless every running copy is `resizable`. With `dry_run`, it only checks the resize.
        """
        if dry_run:
            await self.native.shard_sets().check_resize(name, count)
        else:
            await self.native.resize(name, count)

    async def delete_shard_set(self, name: str, *, force: bool = False) -> None:
        """Deletes a shard set. The keys that its workers have written stay.

        Raises `Rejected` while it has running workers, unless `force` is set. They then lose what they have not saved.
        """
        await self.native.shard_sets().delete(name, force)

    async def connect_shards(self, sender: str, receiver: str) -> bool:
        """Declares that `sender` sends to `receiver`, and returns whether that is new. Each is a set, or a shard: `"totals/3"`.

        Workers then report on the connection with `Shard.report_up` and `Shard.report_broken`, and `paths` shows its state.
        """
        is_new: bool = await self.native.shard_sets().connect(sender, receiver)
        return is_new

    async def disconnect_shards(self, sender: str, receiver: str) -> bool:
        """Undoes `connect_shards` with the same arguments, and returns whether they were connected."""
        was_connected: bool = await self.native.shard_sets().disconnect(sender, receiver)
        return was_connected

    async def drain_workers(self, labels: Mapping[str, str], *, force: bool = False) -> list[str]:
        """Drains the running workers that have all these labels, such as `{"host": "m7"}`, and returns their names.

        Each keeps serving a partition until another worker has room for it. With `force`, they release them all.
        """
        drained: list[str] = await self.native.drain_workers(dict(labels), force)
        return drained

    async def undrain_workers(self, labels: Mapping[str, str]) -> list[str]:
        """Ends the drain of the running workers that have all these labels, and returns their names."""
        undrained: list[str] = await self.native.undrain_workers(dict(labels))
        return undrained

    async def cordon(self, worker: str, *, force: bool = False) -> None:
        """Drains a worker now and whenever it registers. It need not exist.

        The worker keeps serving each partition until another worker has room for it. With `force`, it releases them all.
        """
        await self.native.cordon(worker, True, force)

    async def uncordon(self, worker: str) -> None:
        """Ends a cordon and its drain."""
        await self.native.cordon(worker, False, False)

    async def pin(self, *partitions: str, worker: str | None = None, alone: bool = False) -> None:
        """Keeps partitions, such as `"carts/7"`, on `worker` or else on their owners. They still fail over.

        With `alone`, one partition gets the worker to itself, and the worker's other partitions move away.
        """
        await self.native.pin(list(partitions), worker, alone)

    async def unpin(self, *partitions: str) -> None:
        """Lets the balancer move partitions again."""
        await self.native.unpin(list(partitions))

    async def resume(self, *partitions: str) -> None:
        """Ends the restart grace, probation or warm-up of partitions now."""
        await self.native.resume(list(partitions))

    async def holds(self, network: str | None = None) -> list[Hold]:
        """What the partitions of a network or shard set, or of all, wait for."""
        found: list[Hold] = await self.native.holds(network)
        return found

    async def routes(self, network: str | None = None, *, key: Text | None = None, at_revision: int = 0) -> list[views.Route]:
        """Who serves each partition of a network, or only `key` of a shard set: now, or at a revision in the history."""
        return [views.Route._read(it) for it in await self.native.views().routes(network, key, at_revision)]

    async def grants(self, pool: str | None = None, *, at_revision: int = 0) -> list[views.Grant]:
        """The allocations of a pool with their units and holders: now, or at a revision in the history."""
        return [views.Grant._read(it) for it in await self.native.views().grants(pool, at_revision)]

    async def paths(self, network: str | None = None, *, at_revision: int = 0) -> list[views.Path]:
        """The connections of a network or shard set with both ends: now, or at a revision in the history."""
        return [views.Path._read(it) for it in await self.native.views().paths(network, at_revision)]

    async def follow_routes(self, network: str | None = None) -> RouteTable:
        """A live table of the routes of a network, which need not exist yet, or of all that the caller may read."""
        return RouteTable(await self.native.views().follow_routes(network), views.Route._read, "partition")

    async def follow_grants(self, pool: str | None = None) -> LiveTable[views.Grant]:
        """A live table of the allocations of a pool, which need not exist yet, or of all that the caller may read."""
        return LiveTable(await self.native.views().follow_grants(pool), views.Grant._read, "id")

    async def follow_paths(self, network: str | None = None) -> LiveTable[views.Path]:
        """A live table of the connections of a network, which need not exist yet, or of all that the caller may read."""
        return LiveTable(await self.native.views().follow_paths(network), views.Path._read, "connection")

    async def router(self, name: str, count: int | None = None) -> Router:
        """A router for a program that owns no shards of the set, such as a gateway. The set need not exist yet.

        Leave `count` out for a named set. If the set is deleted and created again, the router follows the new one.
        """
        return Router(await self.native.router(name, count))

    async def apply_network(
        self, network: Network | str | os.PathLike[str], name: str | None = None, *, force: bool = False
    ) -> AppliedNetwork:
        """Creates or changes a network: one made here, or that of a file, whose name it has if there is no other.

        If the change affects messages in flight, it waits for as long as they keep finishing. If they stall, it logs why and
        returns with `is_pending`; the cluster goes on waiting. `force` does not wait for them, and state may count them twice.

        Unless `force` is set, raises `Rejected` if the change would strand saved state or a source's offset, or if a file
        without a `name` would replace an unrelated network.
        """
        if isinstance(network, Network):
            name, text, is_path = name or network.name, network.to_toml(), False
        else:
            text, is_path = os.fspath(network), True
            if not name:
                name = pathlib.Path(text).stem
                if not force:
                    await self.native.check_namesake(name, text)
        applied: AppliedNetwork = await self.native.apply_network(name, text, is_path, force)
        return applied

    async def delete_network(self, name: str) -> None:
        """Deletes a network. The state that its processes saved stays."""
        await self.native.delete_network(name)

    async def send(self, network: str, process: str, data: object, *, key: Text = "", within: float = 30.0) -> bytes | None:
        """Hands a message to a process, waits until all that came of it is finished, and gives the answer, if there is one."""
        caller = self._callers.get((network, process))
        if caller is None:
            caller = self._callers[network, process] = await self.native.caller(network, process)
        answer: bytes | None = await caller.send(data, key, within)
        return answer
