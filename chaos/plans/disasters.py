"""The disasters of a run, as data."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from cluster.shard.placement.rules import PlacementRules

SPARES = 7
"""The number of machines that the operator can add."""
BACKLOG_BYTES = 2_000
BACKLOG_COMMANDS = 40
"""A small limit for the archive's backlog, and enough commands to exceed it."""


class Change(Enum):
    """A change to the cluster that a partitioned replica can miss."""

    REPLACED = "its replica is moved to another node"
    SPLIT = "its shard is split"
    CHILD_MOVED = "the new shard moves away from the nodes that will be destroyed"
    DEPLOYED = "new code is deployed"


@dataclass(frozen=True, slots=True, kw_only=True)
class Disaster:
    """The base class for the description of one disaster.

    after_ms: the delay before the disaster. It counts from when the operator finishes repairing the previous disaster, or from
    when the operator starts if `interrupts` is set.
    interrupts: whether the disaster occurs while the previous one is being repaired.
    """

    after_ms: float
    interrupts: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class MajorityLost(Disaster):
    """A disaster that destroys a majority of one shard's voters.

    behind_ms: how long one surviving voter is partitioned beforehand.
    missed: the changes that this voter misses during the partition.
    more: how many additional nodes are destroyed. At least one node survives.
    store_away_ms: how long the object store rejects uploads, starting shortly before the disaster.
    bases_slow_ms: how much longer the store rejects bases, which take minutes to upload in a real cluster.
    silences: whether one voter of the majority stops voting instead of being destroyed, as if its log contradicted the
    leader's.
    returns: whether one destroyed machine restarts after the recovery.
    """

    behind_ms: float
    missed: tuple[Change, ...]
    more: int
    store_away_ms: float
    bases_slow_ms: float
    silences: bool
    returns: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class SourceLost(Disaster):
    """A disaster that destroys the node from which a shard was recovered, while it uploads the log of the new timeline.

    objects: how many log objects of the new timeline are uploaded first.
    alone: whether the other machines survive.
    """

    objects: int
    alone: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class OnlyVoterLost(Disaster):
    """A disaster that destroys the node from which a shard was recovered, while that node is still the shard's only voter.

    patience_ms: the delay between the first recovered shard electing a leader and the disaster.
    """

    patience_ms: float


@dataclass(frozen=True, slots=True, kw_only=True)
class CommandHalts(Disaster):
    """A disaster in which a command halts some replicas of its shard.

    replicas: how many replicas halt. None means all, including future ones.
    crashes: whether the command kills the process, instead of raising ApplyHalted.
    restarts: whether the halted nodes restart once before the operator acts.
    passes: whether the fault then clears, and the halted nodes restart again.
    """

    replicas: int | None
    crashes: bool
    restarts: bool
    passes: bool


class Blow(Enum):
    """A fault that hits a replica while its shard decides whether to abort a runaway command."""

    CRASH = "its process is killed, and restarts"
    POWER_LOSS = "its machine loses power, and restarts"
    PARTITION = "it is cut off for a while"
    DESTROYED = "its machine is destroyed"


@dataclass(frozen=True, slots=True, kw_only=True)
class CommandRunsAway(Disaster):
    """A disaster in which one or more commands to the same document exceed their time limit and are interrupted.

    needs: a command's running time on each replica, as a multiple of the time limit. The leader comes first.
    times: how many such commands are sent.
    blows: the faults to inject, each as (delay in milliseconds, fault, whether it hits the leader rather than a random
    replica).
    """

    needs: tuple[float, ...]
    times: int
    blows: tuple[tuple[float, Blow, bool], ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class ArchiveExchanged(Disaster):
    """A disaster in which the nodes restart with another archive, or the archive is emptied while they run."""

    emptied: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class EverythingLost(Disaster):
    """A disaster that destroys all machines.

    store_away_ms: how long the object store rejects uploads, starting before the disaster.
    """

    store_away_ms: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Scripted(Disaster):
    """A disaster that runs an episode from `episodes.py`. It needs the initial cluster, so it comes first in its run."""

    episode: str


class Action(Enum):
    """A small action from which disasters are composed."""

    WRITE = "some documents get a command"
    PAY = "documents pay each other"
    BURST = "one document gets enough commands for a base, or for a gap if uploads hang"
    DEPLOY = "new code is deployed"
    WAIT = "the nodes truncate their logs and start bases"
    SPLIT = "a shard is split"
    MOVE = "a replica moves"
    ELECT = "a shard changes its leader"
    CUT_OFF = "a node is partitioned until others are destroyed"
    HOLD = "one class of uploads hangs, on one node or on all"
    RELEASE = "some nodes resume their uploads"
    DESTROY = "most or all of a shard's nodes are destroyed"
    RECOVER = "the operator runs a recovery, and may interrupt it"
    JOIN = "the operator replaces destroyed nodes"
    RETAIN = "retention runs on a copy of the archive"
    RESTORE = "the cluster is destroyed and restored"
    HALT = "a command halts one replica"
    CORRUPT_LOG = "a replica's vote or one of its entries is corrupted"
    CORRUPT_DOCUMENT = "a replica's checkpoint of a document is corrupted"
    CORRUPT_SYSTEM = "the vote, an entry or the checkpoint of a replica of shard 0 is corrupted"
    RESTART = "a node restarts, and the cause of its halts may be gone"
    STRAND = "a shard's followers become learners, and its only voter is destroyed"
    INTERRUPT = "a recovery is interrupted, or a node restarts during it"
    LOSE_SOURCE = "a recovery's source is destroyed once another node has a reserve"
    RECONNECT = "all partitions end"
    STALL_HISTORY = "nodes drop the command history that members send them, until they restart"
    STALL_LOG = "a follower drops its shard's entries and all snapshots, until its node restarts"
    STALL_FILE = "a document gets a large file, which a follower cannot fetch until its node restarts"
    LOSE_NODE = "one of a shard's nodes is destroyed"
    GIVE_UP = "the operator gives up a retired copy"
    KEEP = "the operator postpones the expiry of a retired copy"

    @property
    def mark(self) -> str:
        """The coverage mark that counts the completed steps with this action."""
        return f"steps_{self.name.lower()}"


CUSTODY_ACTIONS = (
    Action.RECONNECT,
    Action.STALL_HISTORY,
    Action.STALL_LOG,
    Action.STALL_FILE,
    Action.LOSE_NODE,
    Action.GIVE_UP,
    Action.KEEP,
)
"""The actions that only the custody suite draws."""


@dataclass(frozen=True, slots=True)
class Step:
    """One action of a composed run. It has its own seed, so that removing other steps does not change its random numbers."""

    action: Action
    seed: int

    def __str__(self) -> str:
        return f"{self.action.name.lower()}: {self.action.value}"


@dataclass(frozen=True, slots=True)
class DisasterPlan:
    """The disasters of a run in order, and the behavior of the simulated operator and workload.

    uses_archive: whether the operator passes `--archive` to a recovery.
    impatience: the probability that the operator interrupts a recovery after each of its steps.
    busy: whether the random workload runs throughout.
    repair_ms: the run fails if the cluster is still unhealthy this long after a disaster.
    steps: the steps of a composed run (`composer.py`).
    repaired: whether the operator repairs the cluster after those steps. Otherwise only the archive is checked.
    checks_custody: whether the run checks that all retired copies go in the end, instead of planning restores.
    """

    disasters: tuple[Disaster, ...]
    rules: PlacementRules
    uses_archive: bool
    impatience: float
    busy: bool = True
    repair_ms: float = 60_000.0
    steps: tuple[Step, ...] = ()
    repaired: bool = True
    checks_custody: bool = False
