"""The released Python API stays: names, base classes, parameters and defaults, and a program that uses them.

Run this file as a script to print the `python.txt` of the installed package.
"""

import inspect
import json
import pathlib
import threading
from collections.abc import Iterator
from typing import Any

import pytest

import quorate
import quorate.sync
import quorate.testing
import quorate.worker

RELEASES = pathlib.Path(__file__).parents[3] / "tests/data/released"
PROTOCOLS = {f"__{prefix}{name}__" for prefix in ("", "a") for name in ("enter", "exit", "iter", "next")}
# Returned by the client. Their constructors take private types, so users cannot call them.
HANDLES = {"Changes", "Leadership", "Lock", "Session", "States"}
HANDLES |= {"LiveTable", "Route", "Router", "RouteTable", "Shard", "Shards", "Singleton", "SingletonContext"}
# Prefixes of parameter names, by `inspect.Parameter.kind`: positional only, either, *args, keyword only, **kwargs.
PREFIXES = ["/", "", "*", ":", "**"]


def parameters(function: Any) -> list[str]:
    try:
        found = inspect.signature(function).parameters.values()
    except ValueError:  # Built-in exceptions have no signature.
        return []
    return [
        PREFIXES[it.kind] + it.name + ("" if it.default is it.empty else "=..." if callable(it.default) else f"={it.default!r}")
        for it in found
        if it.name != "self"
    ]


def describe(name: str, item: Any) -> Iterator[tuple[str, list[str]]]:
    """Yields the kind and parameters of an item and its members."""
    if inspect.isclass(item):
        yield name, ["class", *([] if item.__name__ in HANDLES else parameters(item))]
        for base in item.__mro__[1:]:
            if issubclass(base, Exception):
                yield f"{name}({base.__name__})", ["base"]
        for member in set(dir(item)) - set(dir(Exception)):
            if member in PROTOCOLS:
                yield f"{name}.{member}", ["protocol"]
            elif not member.startswith("_"):
                yield from describe(f"{name}.{member}", getattr(item, member))
    elif callable(item):
        yield name, ["async" if inspect.iscoroutinefunction(item) else "def", *parameters(item)]
    else:
        yield name, ["attribute"]


def surface() -> dict[str, list[str]]:
    items = {f"quorate.run({name})": ["option"] for name in quorate.worker.WorkerOptions.__annotations__}
    for module, names in [
        (quorate, [*quorate.__all__, "__version__"]),
        (quorate.sync, quorate.sync.__all__),
        (quorate.testing, ["Cluster", "binary", "cluster"]),
    ]:
        for name in names:
            items.update(describe(f"{module.__name__}.{name}", getattr(module, name)))
    return items


def is_compatible(released: list[str], current: list[str]) -> bool:
    """Released parameters keep their position and default, and new ones are optional."""
    positional = [it for it in released if not it.startswith((":", "**"))]
    return (
        current[: len(positional)] == positional
        and set(released) <= set(current)
        and all("=" in it or it.startswith("*") for it in set(current) - set(released))
    )


def test_released_names_and_signatures_stay() -> None:
    lines = [line.split(" = ", 1) for path in RELEASES.glob("*/python.txt") for line in path.read_text().splitlines()]
    assert lines
    current = surface()
    broken = [
        f"{name}: {released} became {current.get(name)}"
        for name, released in lines
        if not is_compatible(json.loads(released), current.get(name, []))
    ]
    assert not broken, "\n".join(broken)


def test_only_optional_additions_are_compatible() -> None:
    released = ["def", "key", ":local=False"]
    assert is_compatible(released, ["def", "key", "default=None", ":wait=1", ":local=False"])
    for current in (
        "",
        "async key :local=False",
        "def name :local=False",
        "def key :local=True",
        "def key :local=False :wait",
        "def first=1 key :local=False",
    ):
        assert not is_compatible(released, current.split())


def test_a_released_client_program_runs(client: quorate.sync.Client) -> None:
    """Written against release 0006497. Do not adapt it to later releases."""
    client.put("color", "blue")
    result = client.transaction(when=[quorate.Condition.value("color", "blue")], then=[quorate.Step.put("color", b"red")])
    assert result.succeeded
    assert [(it.key, it.value, it.version, it.modified) for it in client.entries("col")] == [
        ("color", b"red", 2, result.revision)
    ]
    assert client.get("absent") is None
    with client.lock("report") as lock:
        assert lock.is_held and lock.key.startswith("lock/report/")
        with pytest.raises(quorate.LockTimeout), client.lock("report", wait=0.1):
            pass
    with pytest.raises(quorate.NotFound) as raised:
        client.delete_network("absent")
    assert (raised.value.applied, raised.value.reason) == (False, "NOT_FOUND")


def test_a_released_worker_program_runs(client: quorate.sync.Client) -> None:
    """Written against release 0006497. Do not adapt it to later releases."""
    sums: list[str] = []
    finished = threading.Event()

    @quorate.source
    def numbers() -> Iterator[dict[str, int]]:
        yield from ({"n": n} for n in (1, 2, 3))

    @quorate.process
    def scale(message: quorate.Message, config: dict[str, int]) -> Iterator[quorate.Send]:
        if "n" not in message.json():
            raise quorate.Refuse("no number")
        yield quorate.Send(message.json()["n"] * config["factor"], key="all", port="scaled")

    @quorate.process(state=True)
    async def total(message: quorate.Message) -> int:
        value = int(message.state or 0) + int(message.text)
        message.save(value)
        message.answer(value)
        return value

    @quorate.process(batch=10)
    def report(messages: list[quorate.Message]) -> None:
        sums.extend(it.text for it in messages)
        if len(sums) >= 3:
            finished.set()

    network = quorate.Network("released", partitions=2).add(scale, config={"factor": 10})
    network.connect(numbers, scale).connect(scale, total, port="scaled", by_key=True).connect(total, report)
    assert client.apply_network(network).outcome == "created"
    worker = quorate.Worker(network.components.values(), client, name="released", ttl=60.0)
    thread = threading.Thread(target=worker.run)
    thread.start()
    try:
        assert finished.wait(120)
        assert sums == ["10", "30", "60"]
        assert client.send(network.name, "scale", {"n": 4}) == b"100"
        with pytest.raises(quorate.MessageFailed, match="no number"):
            client.send(network.name, "scale", {})
    finally:
        worker.stop()
        thread.join(120)
        client.delete_network(network.name)
    assert not thread.is_alive()


if __name__ == "__main__":
    for key, description in sorted(surface().items()):
        print(f"{key} = {json.dumps(description)}")
