"""Renders a scenario as a network file and a components file. Pure."""

import json
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from scenario import DETOUR, NETWORK, SOURCE, Node, Scenario

Table = dict[str, Any]


def toml(table: Mapping[str, object]) -> str:
    return "".join(f"{key} = {_value(value)}\n" for key, value in table.items())


def program(python: str, name: str, *arguments: str) -> list[str]:
    """The command for a module in `programs`. `-S -c` halves the startup time compared with `-m`."""
    return [python, "-S", "-c", f"import programs.{name}", *arguments]


def components(python: str, source: Table | None, sinks: Mapping[str, Table]) -> Table:
    return {
        "line": {"command": program(python, "lines", "forward")},
        "line-state": {"command": program(python, "lines", "state"), "state": True},
        "line-timer": {"command": program(python, "lines", "timer"), "state": True},
        "line-keeper": {"command": program(python, "lines", "keeper"), "state": True},
        "lookup": {"command": program(python, "lines", "lookup")},
        "command-batch": {"command": program(python, "batch"), "batch": {"messages": 12, "wait_ms": 30, "keys": "line"}},
        **({"cli-source": source} if source else {}),
        **{name: {"sink": sink} for name, sink in sinks.items()},
    }


def network(scenario: Scenario) -> Table:
    nodes = {it.name: it for it in (*_source_nodes(scenario), *scenario.nodes)}
    if after := nodes.get(scenario.detour):
        component = "line" if after.runtime == "cli" else after.runtime
        nodes |= {DETOUR: Node(DETOUR, component, after.inputs), after.name: replace(after, inputs=(DETOUR,))}
    processes = [
        {
            "id": process,
            "component": node.name if node.is_sink else node.component,
            "parallelism": node.instances,
            "config": {"process": process.removesuffix(node.suffix), "assigns_keys": node.assigns_keys, "rule": node.rule},
            **({"shards": node.shards} if node.shards > 1 else {"affinity": f"{node.runtime}{node.group + target % 2}"}),
            **({"state_ttl_ms": 3_600_000} if node.has_ttl else {}),
        }
        for node in nodes.values()
        for target, process in enumerate(node.processes)
    ]
    connections = [
        {"from": sender, "to": receiver, "port": node.port, **({"share": "key"} if node.targets else {})}
        for node in nodes.values()
        for name in node.inputs
        if name in nodes
        for sender in nodes[name].processes
        for receiver in node.processes
    ]
    return {
        "policy": {"partitions": len({it.get("affinity", it["id"]) for it in processes})},
        "connection": {"messages_in_flight_max": scenario.window},
        "processes": processes,
        "connections": connections,
    }


def coordinator(directory: str, client: str, peer: str) -> Table:
    return {
        "node": {"id": 1, "data_dir": directory},
        "listen": {"client": client, "peer": peer, "metrics": "127.0.0.1:0"},
        "cluster": {"name": NETWORK, "initial_members": [{"id": 1, "client": client, "peer": peer}]},
    }


def _source_nodes(scenario: Scenario) -> list[Node]:
    match scenario.source.name:
        case "send":
            return []
        case "timer":
            return [Node("timer1", "cli-source", ()), Node(SOURCE, "lookup", ("timer1",))]
        case _:
            return [Node(SOURCE, f"{scenario.source.runtime}-source", ())]


def _value(value: object) -> str:
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{key} = {_value(it)}" for key, it in value.items()) + " }"
    if isinstance(value, list):
        return "[" + ", ".join(map(_value, value)) + "]"
    return json.dumps(value, ensure_ascii=False)
