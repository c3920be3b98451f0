"""Python package of Quorate, an embedded, consensus-backed cluster store.

`Client` is for code in an event loop, `quorate.sync.Client` for all other code. `process`, `source` and `run` make a worker.
`quorate.testing` has clusters for tests.
"""

import importlib.metadata
import pkgutil

from quorate._native import AppliedNetwork, Change, Condition, Hold, Leader, Message, Peer, Record, Step, TransactionResult
from quorate.builtin_components import builtin
from quorate.client import Client
from quorate.components import Send, process, source
from quorate.errors import (
    GrantLost,
    GrantTimeout,
    LockLost,
    LockTimeout,
    MessageFailed,
    NotFound,
    OutcomeUnknown,
    QuorateError,
    Rejected,
    Unavailable,
)
from quorate.failures import Refuse, Retry
from quorate.grants import Grant
from quorate.network import Network
from quorate.pool_values import Allocation, Pool, Revocation, Tenant
from quorate.sessions import Leadership, Lock, Session
from quorate.shard_sets import ChangedShards, ShardSet
from quorate.sharding import Route, Router, Shard, ShardEvent, Shards, Standby, StatefulShards, StateLoss, WarmUp
from quorate.singletons import Singleton, SingletonContext
from quorate.tables import LiveTable, RouteTable
from quorate.watches import Changes, States
from quorate.worker import Worker, run

__version__ = importlib.metadata.version("quorate")
# Stubs generated from Quorate's .proto files are the package `quorate.v1`, in a directory of the user's.
__path__ = pkgutil.extend_path(__path__, __name__)

__all__ = [
    "Allocation",
    "AppliedNetwork",
    "Change",
    "ChangedShards",
    "Changes",
    "Client",
    "Condition",
    "Grant",
    "GrantLost",
    "GrantTimeout",
    "Hold",
    "Leader",
    "Leadership",
    "LiveTable",
    "Lock",
    "LockLost",
    "LockTimeout",
    "Message",
    "MessageFailed",
    "Network",
    "NotFound",
    "OutcomeUnknown",
    "Peer",
    "Pool",
    "QuorateError",
    "Record",
    "Refuse",
    "Rejected",
    "Retry",
    "Revocation",
    "Route",
    "RouteTable",
    "Router",
    "Send",
    "Session",
    "Shard",
    "ShardEvent",
    "ShardSet",
    "Shards",
    "Singleton",
    "SingletonContext",
    "Standby",
    "StateLoss",
    "StatefulShards",
    "States",
    "Step",
    "Tenant",
    "TransactionResult",
    "Unavailable",
    "WarmUp",
    "Worker",
    "builtin",
    "process",
    "run",
    "source",
]
