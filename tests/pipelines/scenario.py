"""A scenario: a pipeline, its messages, and the events that disturb it. Plain data."""

from dataclasses import dataclass

NETWORK = "pipeline1"
SOURCE = "source1"
# A step that events insert, move and remove. It changes no message, so the oracle does not know it.
DETOUR = "detour1"
# The events that drain the network, and so repeat nothing.
DRAINING = ("insert", "remove", "reroute", "rename", "retarget", "old-code")


@dataclass(frozen=True)
class Source:
    """A kind of source. `sources.py` has its driver."""

    name: str
    runtime: str = "cli"
    has_keys: bool = False
    # False: all input exists before the pipeline starts.
    is_live: bool = True
    accepts_oversized: bool = True
    # False: nothing tells the producer which messages were taken, so a restart of the source may lose what is in flight.
    acknowledges: bool = True


SOURCES = {
    source.name: source
    for source in (
        Source("file", is_live=False),
        Source("follow"),
        Source("directory"),
        Source("jetstream", has_keys=True, accepts_oversized=False),
        Source("timer", is_live=False, accepts_oversized=False),
        Source("command", acknowledges=False),
        Source("http", has_keys=True),
        Source("send", has_keys=True, accepts_oversized=False),
        Source("rust", runtime="rust", has_keys=True),
        Source("python", runtime="python", has_keys=True),
        Source("jetstream-subject", has_keys=True, accepts_oversized=False),
    )
}


@dataclass(frozen=True)
class Node:
    """A stage or a sink: one process, or `targets` processes that share their input by key."""

    name: str
    component: str
    inputs: tuple[str, ...]
    instances: int = 1
    targets: int = 0
    assigns_keys: bool = False
    # Nodes with the same runtime and group share a partition, unless they have shards.
    group: int = 0
    shards: int = 1
    # The port of its inputs that it receives: "fired" has the outputs of their timers.
    port: str = "out"
    # A time to live that no scenario reaches, so nothing may expire.
    has_ttl: bool = False
    # How a keeper decides.
    rule: str = ""
    # What a rename has appended to the id of its process.
    suffix: str = ""

    @property
    def runtime(self) -> str:
        language = self.component.split("-")[0]
        return language if language in ("rust", "python") else "cli"

    @property
    def is_sink(self) -> bool:
        return self.component.endswith("-sink")

    @property
    def has_state(self) -> bool:
        return self.component.endswith("-state")

    @property
    def has_timers(self) -> bool:
        return self.component.endswith("-timer")

    @property
    def processes(self) -> list[str]:
        return [f"{self.name}-{target}" for target in range(self.targets)] or [self.name + self.suffix]


@dataclass(frozen=True)
class Poison:
    """A node refuses a message or crashes on it. If `is_cured`, that ends before `network failed --retry`."""

    node: str
    fault: str
    is_cured: bool = False


@dataclass(frozen=True)
class Message:
    number: int
    key: str
    data: bytes
    kind: str = "plain"
    wave: int = 0
    poison: Poison | None = None


@dataclass(frozen=True)
class Event:
    """Happens to `node` while `gate` holds the message `held`, so that there are always messages in flight."""

    kind: str
    node: str
    gate: str
    held: int
    # The new number of instances, targets or shards, or the HTTP status of an outage (0: the connection is closed).
    value: int = 0
    # Whether the worker of the source is killed just before a change of the network.
    follows_kill: bool = False


@dataclass(frozen=True)
class Scenario:
    """Nodes are in topological order. Event N happens during wave N of the messages."""

    source: Source
    topology: str
    nodes: tuple[Node, ...]
    messages: tuple[Message, ...]
    events: tuple[Event, ...] = ()
    window: int = 1000
    cli_workers: int = 1
    retries_failed: bool = False
    # With least-privilege roles.
    has_tls: bool = False
    # The node before which the detour is.
    detour: str = ""
    # An HTTP sink that responds 404 to one more wave, which is larger than its dead-letter queue.
    failing_sink: str = ""

    @property
    def needs_broker(self) -> bool:
        return self.source.name.startswith("jetstream") or any(it.component == "nats-sink" for it in self.nodes)

    def summary(self) -> str:
        components = " ".join(
            it.component + (f"*{it.instances}" if it.instances > 1 else "") + (f"/{it.shards}" if it.shards > 1 else "")
            for it in self.nodes
        )
        tls = " with TLS" if self.has_tls else ""
        events = [it.kind for it in self.events] + ["long-outage"] * bool(self.failing_sink)
        return f"{self.source.name} > {self.topology}({components}) [{' '.join(events)}]{tls}"

    def describe(self) -> list[str]:
        keys = len({it.key for it in self.messages} - {""})
        return [
            f"{len(self.messages)} messages, {keys} keys, window {self.window}, retry of failed: {self.retries_failed}",
            f"detour before: {self.detour or 'nothing'}",
            *map(str, (self.source, *self.nodes, *self.events)),
            *(f"message {it.number}: {it.poison or it.kind}" for it in self.messages if it.poison or it.kind != "plain"),
        ]


def shard_names(process: str, count: int) -> list[str]:
    """The names under which workers run a process."""
    return [f"{process}--shard-{index}-of-{count}" for index in range(count)] if count > 1 else [process]
