"""The settings and listings of pools."""

import dataclasses
import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Literal, TypedDict

from quorate._native import read_amount

Amount = int | float | str
"""A whole number. `cpu` is in cores, and `memory` in bytes or as `"4GiB"`."""
Capacity = Mapping[str, Amount | Sequence[int | str]]
"""An amount or a list of units for each resource."""


class Tenant(TypedDict, total=False):
    """The settings of a tenant. A guarantee of 0 or a limit of None removes it."""

    weight: int
    guarantee: Mapping[str, Amount]
    limit: Mapping[str, Amount | None]
    priority: int


@dataclasses.dataclass(frozen=True, kw_only=True)
class Pool:
    """A pool and its use. Resources have their stored names, such as `cpu_millis`."""

    name: str
    capacity: dict[str, int]
    granted: dict[str, int]
    waiting: int
    tenants: dict[str, Tenant]


@dataclasses.dataclass(frozen=True, kw_only=True)
class Allocation:
    """A request or a grant. One that waits has a `position` in its tenant's queue, from 1, and a `reason`."""

    id: str
    tenant: str
    amount: dict[str, int]
    state: Literal["waiting", "granted", "revoking"]
    position: int | None
    reason: str | None


@dataclasses.dataclass(frozen=True, kw_only=True)
class Revocation:
    """The request to release a grant within `remaining` seconds. The `cause` is `preempted`, `idle`, `released` or `lost`."""

    cause: str
    remaining: float


def amounts(given: Mapping[str, Amount]) -> dict[str, int]:
    """Returns amounts under their stored names and in their stored units."""
    return dict(read_amount(resource, str(amount)) for resource, amount in given.items())


def amounts_and_units(capacity: Capacity) -> tuple[dict[str, int], dict[str, list[str]]]:
    """Separates the resources that have an amount from those that list their units."""
    counts = {resource: it for resource, it in capacity.items() if isinstance(it, (int, float, str))}
    units = {resource: list(map(str, it)) for resource, it in capacity.items() if not isinstance(it, (int, float, str))}
    return amounts(counts), units


def change(capacity: Capacity, tenants: Mapping[str, Tenant], removed: Iterable[str], **seconds: float | None) -> str:
    """Returns the JSON of a change of a pool."""
    if negative := [name for name, it in seconds.items() if it is not None and it < 0]:
        raise ValueError(f"{negative[0]} must not be negative")
    if not isinstance(tenants, Mapping):
        raise TypeError('tenants must map names to settings, such as {"train": {}}')
    counts, units = amounts_and_units(capacity)
    times = {f"{name}_ms": round(it * 1000) for name, it in seconds.items() if it is not None}
    changed = {name: _tenant(it) for name, it in tenants.items()}
    gone = [removed] if isinstance(removed, str) else list(removed)
    return json.dumps({"capacity": counts, "units": units, "tenants": changed, "removed_tenants": gone, **times})


def _tenant(tenant: Tenant) -> dict[str, object]:
    if unknown := tenant.keys() - Tenant.__annotations__.keys():
        raise ValueError(f"a tenant has weight, guarantee, limit and priority, not {', '.join(sorted(unknown))}")
    limits = tenant.get("limit", {})
    removed = dict.fromkeys(amounts({resource: 0 for resource, it in limits.items() if it is None}))
    limit = removed | amounts({resource: it for resource, it in limits.items() if it is not None})
    return {**tenant, "guarantee": amounts(tenant.get("guarantee", {})), "limit": limit}
