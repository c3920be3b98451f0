"""The description of a shard set, of a change of its names, and of what its shards need."""

import dataclasses
from collections.abc import Iterable, Mapping

from quorate.pool_values import Amount, Capacity, amounts, amounts_and_units


@dataclasses.dataclass(frozen=True, kw_only=True)
class ShardSet:
    """A shard set with its options, its running workers, and its shards counted by their state.

    Durations are in seconds, and None if the option is off. `splitting` counts the shards that a resize has yet to split.
    In a `named` set, `count` is the number of its shards now, and `initial_count` is 0.

    `needs` and `requires` are the defaults of its shards. Resources have their stored names, such as `cpu_millis`.
    `sends_to` lists the sets and shards that the whole set is connected to.
    """

    name: str
    named: bool
    count: int
    initial_count: int
    restart_grace: float | None
    warm_up: float | None
    release_deadline: float | None
    standbys: int
    needs: dict[str, int] = dataclasses.field(hash=False)
    requires: dict[str, str] = dataclasses.field(hash=False)
    pool: str | None
    tenant: str | None
    sends_to: list[str] = dataclasses.field(hash=False)
    workers: int
    serving: int
    loading: int
    releasing: int
    unowned: int
    failed: int
    splitting: int


@dataclasses.dataclass(frozen=True)
class ChangedShards:
    """The names that a call has added to a named set and removed from it, and the number of its shards afterwards.

    `updated` are those that it had already, and whose needs the call has changed.
    """

    added: list[str]
    removed: list[str]
    count: int
    updated: list[str] = dataclasses.field(default_factory=list)


def name_list(names: Iterable[str]) -> list[str]:
    """Refuses a single string, whose characters would each become a shard."""
    if isinstance(names, str | bytes):
        raise TypeError(f"expected a list of names, not {names!r}")
    return list(names)


def need_options(
    needs: Mapping[str, Amount] | None, requires: Mapping[str, str] | None, pool: str | None, tenant: str | None
) -> dict[str, object]:
    """Returns what a set's shards need, as options of the native module."""
    return {"needs": amounts(needs or {}), "requires": dict(requires or {}), "pool": pool, "tenant": tenant}


def worker_options(labels: Mapping[str, str] | None, resources: Capacity | None) -> dict[str, object]:
    """Returns what a worker offers, as options of the native module."""
    counts, units = amounts_and_units(resources or {})
    return {"labels": dict(labels or {}), "amounts": counts, "units": units}
