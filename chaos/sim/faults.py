"""All faults, as data: when a fault begins and ends, what it affects, and how.

A fault is a value: it can be printed, left out or made shorter. `injector.py` carries faults out. Times are milliseconds
since the start of the safety phase. A fault without a duration has end_ms == start_ms.
"""

from __future__ import annotations

from dataclasses import dataclass, fields

from cluster.ids import NodeId
from cluster.storage.engine import Family

SAFETY_MS = 4_000.0
"""Length of the safety phase."""

Link = tuple[NodeId, NodeId]
"""A directed pair: (sender, receiver)."""

CRASH_POINTS = ("anywhere", "stepped", "sending", "sent", "written", "synced", "applied")
"""Where in a turn a crash may happen. anywhere: between two turns. The others are those of `cluster.simulate.driver.Point`."""


@dataclass(frozen=True, slots=True)
class Fault:
    """Begins at start_ms and ends at end_ms."""

    start_ms: float
    end_ms: float

    @property
    def kind(self) -> str:
        """The name under which the fault is counted."""
        name = type(self).__name__
        return "".join("_" + letter.lower() if letter.isupper() else letter for letter in name).lstrip("_")

    def __str__(self) -> str:
        own = [(field.name, getattr(self, field.name)) for field in fields(self) if not field.name.endswith("_ms")]
        own += [
            (f.name, getattr(self, f.name))
            for f in fields(self)
            if f.name in ("delay_ms", "by_ms", "period_ms", "late_ms", "lag_ms", "last_ms")
        ]
        return f"{self.start_ms:7.0f}..{self.end_ms:<7.0f} {self.kind} " + " ".join(f"{key}={_short(at)}" for key, at in own)


def _short(value: object) -> str:
    if isinstance(value, tuple):
        return ",".join(f"{sender}>{receiver}" for sender, receiver in value)
    if isinstance(value, float):
        return f"{value:.2f}"
    return value.value if isinstance(value, Family) else str(value)


# processes


@dataclass(frozen=True, slots=True)
class Crash(Fault):
    """The process of `node` dies at `point` and starts again at end_ms.

    keep: the share of the unsynced batches that survives. 1: only the process died. Less: the power failed.
    host_down: a dial gets no answer. Otherwise it is refused, which proves that the process is down.
    passes: how often the process passes the point before it dies there.
    """

    node: NodeId
    point: str
    keep: float
    host_down: bool
    passes: int = 0


@dataclass(frozen=True, slots=True)
class PowerLoss(Fault):
    """All nodes lose power at once. keep: see `Crash`. All writes behind the first lost one are on the disks."""

    keep: float


@dataclass(frozen=True, slots=True)
class Pause(Fault):
    """The process is frozen. Its connections stay."""

    node: NodeId


@dataclass(frozen=True, slots=True)
class LongStep(Fault):
    """One step of a turn takes this long, as the view of a very large document does. Heartbeats are repeated meanwhile."""

    node: NodeId


@dataclass(frozen=True, slots=True)
class Wipe(Fault):
    """The process dies and starts again at end_ms with an empty directory under its old name. Peers must fence it."""

    node: NodeId


@dataclass(frozen=True, slots=True)
class TornCrash(Fault):
    """The power of `node` fails, and its write-ahead log lacks a synced write, while a later one is there. The engine must not
    open again. Without a later write it is an ordinary power cut.
    """

    node: NodeId


@dataclass(frozen=True, slots=True)
class LeaderCrash(Fault):
    """The node that then leads `shard` dies at `point` and starts again at end_ms. keep, passes: see `Crash`."""

    shard: int
    point: str
    keep: float
    passes: int = 0


# network


@dataclass(frozen=True, slots=True)
class LeaderCut(Fault):
    """The node that then leads `shard` is cut off from all other nodes, but not from its clients.

    rate: how fast its monotonic clock runs meanwhile. With a slow clock it believes longer that it leads.
    lag_ms: for so long afterwards only heartbeats reach it, as when one lane of a connection recovers before the others.
    partly: one other node still reaches it. If last_ms is above 0, that node restarts after this time and is then cut off too.
    way: "both", "inward" (it hears nobody, but is heard) or "outward" (it is not heard, but hears others).
    refused: its host refuses connections, which proves to the others that its process is down.
    """

    shard: int
    rate: float
    lag_ms: float = 0.0
    partly: bool = False
    last_ms: float = 0.0
    way: str = "both"
    refused: bool = False


@dataclass(frozen=True, slots=True)
class LeaderSlow(Fault):
    """Frames from and to the node that then leads `shard` take `delay_ms` longer on average."""

    shard: int
    delay_ms: float


@dataclass(frozen=True, slots=True)
class LeaderPause(Fault):
    """The node that then leads `shard` is frozen just after it has read its clock. When it goes on, it uses that time for one
    more turn, so it takes old messages for new ones.
    """

    shard: int


@dataclass(frozen=True, slots=True)
class Partition(Fault):
    """Nothing passes on these links, in these directions. Connections break after `delay_ms` of silence."""

    links: tuple[Link, ...]
    delay_ms: float


@dataclass(frozen=True, slots=True)
class Flapping(Fault):
    """These links are cut and mended again and again. period_ms: the time for both."""

    links: tuple[Link, ...]
    period_ms: float


@dataclass(frozen=True, slots=True)
class Slow(Fault):
    """Frames on these links take `delay_ms` longer on average."""

    links: tuple[Link, ...]
    delay_ms: float


@dataclass(frozen=True, slots=True)
class Congested(Fault):
    """The lanes of these links are full: the transport refuses all frames except heartbeats. Connections stay."""

    links: tuple[Link, ...]


@dataclass(frozen=True, slots=True)
class Unruly(Fault):
    """Frames of Raft, liveness and snapshots are lost, repeated or reordered, which a real connection never does.

    late_ms: the average delay of a reordered or repeated frame.
    breaks: whether the connection breaks at the end. Otherwise nobody learns that frames were lost.
    """

    links: tuple[Link, ...]
    loss: float
    duplicates: float
    reordering: float
    late_ms: float
    breaks: bool


@dataclass(frozen=True, slots=True)
class Break(Fault):
    """The connections of these links break, or one lane of each. Frames in flight are lost."""

    links: tuple[Link, ...]


@dataclass(frozen=True, slots=True)
class ClientBreak(Fault):
    """A client's stream breaks."""

    client: int


@dataclass(frozen=True, slots=True)
class ClientRestart(Fault):
    """A client's process ends with all its state. The same user starts another one with a new session."""

    client: int


# disks


@dataclass(frozen=True, slots=True)
class SlowSync(Fault):
    """Syncs take `delay_ms` longer. Above an election timeout the disk counts as hanging."""

    node: NodeId
    delay_ms: float


@dataclass(frozen=True, slots=True)
class SyncFails(Fault):
    """The next sync fails, which ends the process. It starts again at end_ms without its unsynced writes."""

    node: NodeId


@dataclass(frozen=True, slots=True)
class ReadsFail(Fault):
    """Reads of one family, or of all, fail with an input/output error. This may end the process; it starts again at end_ms."""

    node: NodeId
    family: Family | None


@dataclass(frozen=True, slots=True)
class WritesFail(Fault):
    """Writes fail with an input/output error, which ends the process. It starts again at end_ms."""

    node: NodeId


@dataclass(frozen=True, slots=True)
class DiskFull(Fault):
    """Writes are refused because the disk is full, which ends the process. It starts again at end_ms, with free space."""

    node: NodeId


@dataclass(frozen=True, slots=True)
class DiskStalls(Fault):
    """The engine blocks writes for a while, and the whole node waits."""

    node: NodeId


@dataclass(frozen=True, slots=True)
class HighWater(Fault):
    """The disk is nearly full: the node accepts no commands."""

    node: NodeId


@dataclass(frozen=True, slots=True)
class NoRoom(Fault):
    """The disk is full, and later it has room again. Until then the node has its reserve, which is enough for votes."""

    node: NodeId


@dataclass(frozen=True, slots=True)
class BitFlip(Fault):
    """One bit of one stored value of a family rots. Of BUNDLES only code does, and only if other nodes have it."""

    node: NodeId
    family: Family


@dataclass(frozen=True, slots=True)
class FileRot(Fault):
    """One bit of a large file rots, or of the note that says where its parts are. Only if other nodes have the file."""

    node: NodeId


@dataclass(frozen=True, slots=True)
class Misdirected(Fault):
    """The value of one key of a family also replaces the value of another key."""

    node: NodeId
    family: Family


# code


@dataclass(frozen=True, slots=True)
class Divergence(Fault):
    """Handlers of a special document see a value on this node that does not come from their commands.

    everywhere: on every node, each with another value, so that no majority agrees.
    """

    node: NodeId
    everywhere: bool = False


# clocks


@dataclass(frozen=True, slots=True)
class ClockJump(Fault):
    """The wall clock of a node is moved by `by_ms`."""

    node: NodeId
    by_ms: float


@dataclass(frozen=True, slots=True)
class ClocksAhead(Fault):
    """The wall clocks of all nodes are ahead by `by_ms`, until they are set right."""

    by_ms: float


@dataclass(frozen=True, slots=True)
class WrongClock(Fault):
    """The machine of `node` starts again, with a wall clock that is far off. With start_ms 0 it is so from its first start.

    The clock is set right at end_ms. Without a duration it stays wrong.
    """

    node: NodeId
    by_ms: float


@dataclass(frozen=True, slots=True)
class ClockSlew(Fault):
    """The monotonic clock of a node runs at `rate` times its own speed."""

    node: NodeId
    rate: float
