"""The rows of the views: who serves a partition, who holds an allocation, and who is at the ends of a connection."""

import dataclasses
import functools
from typing import Any, Literal, Self, TypeVar

from quorate._native import fencing_token

__all__ = ["Endpoint", "Grant", "Path", "Route", "Standby"]

_Row = TypeVar("_Row")


@dataclasses.dataclass(frozen=True, kw_only=True)
class Endpoint:
    """A worker, and where to reach it."""

    worker: str
    address: str


@dataclasses.dataclass(frozen=True, kw_only=True)
class Standby(Endpoint):
    """A worker that follows a partition's owner. It is `ready` once it has caught up."""

    ready: bool


@dataclasses.dataclass(frozen=True, kw_only=True)
class Route:
    """Where the requests for a partition go.

    In a named set, `name` is the shard's name, `shards` is empty and `shard_count` is 0. Otherwise `name` is None.
    `served_by` is the partition itself, or during a resize the shard that still has its keys.
    The fields after it describe that one.
    """

    partition: str
    name: str | None
    shards: list[int]
    shard_count: int
    served_by: str
    state: Literal["unowned", "loading", "serving", "releasing", "failed"]
    owner: Endpoint | None
    epoch: tuple[int, int] | None
    units: dict[str, list[str]]
    standbys: list[Standby]
    moving_to: str | None
    error: str

    @property
    def token(self) -> int | None:
        """The fencing token: the epoch as one integer."""
        return None if self.epoch is None else fencing_token(self.epoch)

    @classmethod
    def _read(cls, fields: dict[str, Any]) -> Self:
        fields["owner"] = _endpoint(fields["owner"])
        if standbys := fields["standbys"]:
            fields["standbys"] = [Standby(worker=worker, address=address, ready=ready) for worker, address, ready in standbys]
        return _row(cls, fields)


@dataclasses.dataclass(frozen=True, kw_only=True)
class Grant:
    """An allocation with its units. `holder` is a session or a partition. A text is empty if it is unknown."""

    id: str
    tenant: str
    state: Literal["waiting", "granted", "revoking"]
    amount: dict[str, int]
    units: dict[str, list[str]]
    epoch: tuple[int, int] | None
    holder: str
    holder_label: str
    holder_account: str
    holder_worker: str | None
    user: str
    host: str
    program: str

    @property
    def token(self) -> int | None:
        """The fencing token: the epoch as one integer."""
        return None if self.epoch is None else fencing_token(self.epoch)

    @classmethod
    def _read(cls, fields: dict[str, Any]) -> Self:
        return _row(cls, fields)


@dataclasses.dataclass(frozen=True, kw_only=True)
class Path:
    """A connection between two partitions. It is pending while one of them has no owner.

    A connection between shard sets is `unknown` until its sender has reported on it.
    """

    connection: str
    sender: Endpoint | None
    receiver: Endpoint | None
    state: Literal["pending", "unknown", "connecting", "up", "broken", "failed"]
    since_ms: int | None
    error: str

    @classmethod
    def _read(cls, fields: dict[str, Any]) -> Self:
        for end in ("sender", "receiver"):
            fields[end] = _endpoint(fields[end])
        return _row(cls, fields)


def _row(kind: type[_Row], fields: dict[str, Any]) -> _Row:
    """Makes `fields` the attributes of a new row. The constructor of a frozen class would set them one by one."""
    row = object.__new__(kind)
    object.__setattr__(row, "__dict__", fields)
    return row


@functools.lru_cache(maxsize=4_096)
def _endpoint(fields: tuple[str, str] | None) -> Endpoint | None:
    """The rows of one worker share its endpoint."""
    return None if fields is None else Endpoint(worker=fields[0], address=fields[1])
