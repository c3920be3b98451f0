"""Networks that are made of functions."""

import itertools
import json
import math
from collections.abc import Callable, Mapping
from typing import Any, Literal, Self

from quorate.components import Component, collect, component_of


class Network:
    """Which processes there are, and who gets what they send.

    >>> import quorate
    >>> @quorate.process
    ... def double(message):
    ...     yield 2 * int(message.text)
    >>> @quorate.process
    ... def show(message):
    ...     print(message.text)
    >>> print(quorate.Network("numbers").connect(double, show).to_toml().split("\\n\\n")[0])
    [[processes]]
    id = "double"
    component = "double"
    """

    def __init__(
        self,
        name: str,
        *,
        partitions: int | None = None,
        dead_letter_overflow: Literal["drop", "block"] | None = None,
        ownership: Mapping[str, int | str] | None = None,
        pool: str | None = None,
        tenant: str | None = None,
        wait_for_grant: bool = False,
    ) -> None:
        """A full dead-letter queue pauses processing. With `dead_letter_overflow="drop"`, it discards failed messages instead.

        `ownership` has the keys of that section of a network file, such as `{"restart_grace_ms": 30_000}`.

        With a `pool`, the `needs` of its processes that the pool has are allocated there, to the `tenant` if it has tenants.
        The processes run only while that is granted. `wait_for_grant` is accepted, and makes no difference at feature level 13.
        """
        self._ownership = dict(ownership or {})
        self.name = name
        self.components: dict[str, Component] = {}
        policy = {"partitions": partitions, "dead_letter_overflow": dead_letter_overflow, "pool": pool, "tenant": tenant}
        policy["wait_for_grant"] = wait_for_grant or None
        self._policy = {key: value for key, value in policy.items() if value is not None}
        self._processes: dict[str, dict[str, Any]] = {}
        self._connections: list[dict[str, Any]] = []

    def add(
        self,
        process: Callable[..., Any],
        *,
        id: str | None = None,
        config: object = None,
        needs: Mapping[str, int] | None = None,
        instances: int | tuple[int, int] | None = None,
        timeout_ms: int | None = None,
        shards: int | Literal["auto"] | None = None,
        state_ttl_ms: int | None = None,
    ) -> Self:
        """Adds a process. `instances` is how many of it run, or the fewest and the most between which the cluster chooses.

        `timeout_ms` is the time limit for one call of the function. `shards` spreads its keys over workers.
        `state_ttl_ms` is the time to live of a key's state.
        """
        component = component_of(process)
        self.components = collect([*self.components.values(), component])
        parallelism = dict(zip(("min", "max"), instances, strict=True)) if isinstance(instances, tuple) else instances
        said = {
            "component": component.name,
            "config": config,
            "needs": needs,
            "parallelism": parallelism,
            "timeout_ms": timeout_ms,
            "shards": shards,
            "state_ttl_ms": state_ttl_ms,
        }
        self._processes[id or component.name] = {name: it for name, it in said.items() if it is not None}
        return self

    def connect(self, *processes: Callable[..., Any] | str, port: str | None = None, by_key: bool = False) -> Self:
        """Sends what each of them sends to the next one. Those that are not there yet are added.

        What goes over several connections goes to each, or with `by_key` to one of those, by the message's key.
        """
        names = [it if isinstance(it, str) else self._id_of(it) for it in processes]
        for sender, receiver in itertools.pairwise(names):
            said = {"from": sender, "to": receiver, "port": port, "share": "key" if by_key else None}
            self._connections.append({name: it for name, it in said.items() if it is not None})
        return self

    def _id_of(self, process: Callable[..., Any]) -> str:
        """The process that runs a function, which is added if there is none."""
        component = component_of(process)
        collect([*self.components.values(), component])
        ids = [id for id, said in self._processes.items() if said["component"] == component.name]
        if len(ids) > 1:
            raise ValueError(f"{component.name} runs as {', '.join(ids)}: connect one of these ids")
        if not ids:
            self.add(process)
        return ids[0] if ids else component.name

    def to_toml(self) -> str:
        """As a network file."""
        policy = [_table(header, it) for header, it in (("[policy]", self._policy), ("[ownership]", self._ownership)) if it]
        processes = [_table("[[processes]]", {"id": id, **said}) for id, said in self._processes.items()]
        return "\n\n".join(policy + processes + [_table("[[connections]]", it) for it in self._connections]) + "\n"


def _table(header: str, values: Mapping[str, Any]) -> str:
    return "\n".join([header, *(f"{key} = {toml_value(value)}" for key, value in values.items())])


def toml_value(value: object) -> str:
    """A value of TOML, in one line."""
    if isinstance(value, Mapping):
        return "{ " + ", ".join(f"{json.dumps(str(key))} = {toml_value(it)}" for key, it in value.items()) + " }"
    if isinstance(value, (list, tuple)):
        return "[" + ", ".join(map(toml_value, value)) + "]"
    if value is None or not isinstance(value, (str, int, float, bool)):
        raise TypeError(f"a network cannot contain {value!r}: only text, numbers, true and false, lists and mappings")
    if isinstance(value, float) and not math.isfinite(value):
        raise ValueError(f"a network cannot contain {value}")
    # JSON writes these as TOML does, but for one character.
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
