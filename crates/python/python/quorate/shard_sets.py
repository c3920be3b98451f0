"""The description of a shard set."""

import dataclasses


@dataclasses.dataclass(frozen=True, kw_only=True)
class ShardSet:
    """A shard set with its options, its running workers, and its shards counted by their state.

    Durations are in seconds, and None if the option is off. `splitting` counts the shards that a resize has yet to split.
    """

    name: str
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
