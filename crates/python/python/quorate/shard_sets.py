"""The description of a shard set, and of a change of its names."""

import dataclasses
from collections.abc import Iterable


@dataclasses.dataclass(frozen=True, kw_only=True)
class ShardSet:
    """A shard set with its options, its running workers, and its shards counted by their state.

    Durations are in seconds, and None if the option is off. `splitting` counts the shards that a resize has yet to split.
    In a `named` set, `count` is the number of its shards now, and `initial_count` is 0.
    """

    name: str
    named: bool
    count: int
    initial_count: int
    restart_grace: float | None
    warm_up: float | None
    release_deadline: float | None
    standbys: int
    workers: int
    serving: int
    loading: int
    releasing: int
    unowned: int
    failed: int
    splitting: int


@dataclasses.dataclass(frozen=True)
class ChangedShards:
    """The names that a call has added to a named set and removed from it, and the number of its shards afterwards."""

    added: list[str]
    removed: list[str]
    count: int


def name_list(names: Iterable[str]) -> list[str]:
    """Refuses a single string, whose characters would each become a shard."""
    if isinstance(names, str | bytes):
        raise TypeError(f"expected a list of names, not {names!r}")
    return list(names)
