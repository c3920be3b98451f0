"""The same client for code without an event loop: scripts, notebooks, threads."""

from quorate.sync.client import Client
from quorate.sync.grants import Grant
from quorate.sync.sessions import Leadership, Lock, Session
from quorate.sync.sharding import Route, Router, Shard, ShardEvent, Shards, Standby, StatefulShards, StateLoss, WarmUp
from quorate.sync.singletons import Singleton, SingletonContext
from quorate.sync.tables import LiveTable, RouteTable
from quorate.sync.watches import Changes, States

__all__ = [
    "Changes",
    "Client",
    "Grant",
    "Leadership",
    "LiveTable",
    "Lock",
    "Route",
    "RouteTable",
    "Router",
    "Session",
    "Shard",
    "ShardEvent",
    "Shards",
    "Singleton",
    "SingletonContext",
    "Standby",
    "StateLoss",
    "StatefulShards",
    "States",
    "WarmUp",
]
