"""The built-in sources and sinks, as components of a Python worker."""

import functools
import json
from collections.abc import Callable, Mapping
from typing import Any, NoReturn

from quorate.components import Component, attach
from quorate.network import toml_value


def builtin(name: str, **table: object) -> Callable[..., Any]:
    """A built-in source or sink, to be used like a function marked with `source` or `process`.

    The keywords are the keys of its table in a components file. It runs without entering Python. A `Worker` raises
    `ValueError` for a table that it cannot use.

    >>> import quorate
    >>> lines = quorate.builtin("lines", source={"file": "orders.jsonl"}, key_field="user.id")
    >>> copy = quorate.builtin("copy", sink={"file": "copy.jsonl"})
    >>> network = quorate.Network("orders").connect(lines, copy)
    """
    source = table.get("source")
    if "command" in table or (isinstance(source, Mapping) and "command" in source):
        raise ValueError(f"{name}: a Python worker cannot supervise commands; run them with `worker run`")
    function = functools.partial(_cannot_be_called, name)
    return attach(function, Component(name, function, table=f"{json.dumps(name)} = {toml_value(table)}"))


def _cannot_be_called(name: str, *_: object) -> NoReturn:
    raise TypeError(f"{name} is a built-in component: only a worker can run it")
