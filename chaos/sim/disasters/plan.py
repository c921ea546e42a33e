"""The disasters of a run, as data."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from cluster.placement.rules import PlacementRules

SPARES = 7
"""Machines that the operator can add."""
BACKLOG_BYTES = 2_000
BACKLOG_COMMANDS = 40
"""A small backlog for the archive, and enough commands to exceed it."""


class Change(Enum):
    """What a partitioned replica can miss."""

    REPLACED = "its replica is moved to another node"
    SPLIT = "its shard is split"
    CHILD_MOVED = "the new shard moves away from the nodes that will be destroyed"
    DEPLOYED = "new code is deployed"


@dataclass(frozen=True, slots=True, kw_only=True)
class Disaster:
    """One disaster.

    after_ms: the delay before it. It counts from the end of the previous repair, or from its start if `interrupts` is set.
    interrupts: whether it strikes during the repair of the previous disaster.
    """

    after_ms: float
    interrupts: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class MajorityLost(Disaster):
    """A majority of the voters of some shard is destroyed.

    behind_ms: how long one of the surviving voters was partitioned beforehand. missed: what happens to its shard first.
    more: how many further nodes are destroyed, as long as one survives.
    store_away_ms: for how long the object store rejects uploads, from shortly before the disaster.
    bases_slow_ms: for how much longer it rejects bases, which take minutes in a real cluster.
    silences: whether one voter of that majority only stops voting, because its log contradicts the leader's.
    returns: whether one destroyed machine starts again after the recovery.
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
    """The source of a recovery is destroyed while it ships its log again.

    objects: how many log objects of a new line arrive first. alone: whether the other machines survive.
    """

    objects: int
    alone: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class OnlyVoterLost(Disaster):
    """Any source of a recovery is destroyed while it is the only voter of its shard.

    patience_ms: how long the recovery goes on after its first shard has a leader.
    """

    patience_ms: float


@dataclass(frozen=True, slots=True, kw_only=True)
class CommandHalts(Disaster):
    """A command halts some replicas of its shard.

    replicas: how many; None for all, including future ones. crashes: whether it ends the process, or only raises ApplyHalted.
    restarts: whether the halted nodes are restarted once before the operator looks.
    passes: whether the cause is gone after that, and they are restarted again.
    """

    replicas: int | None
    crashes: bool
    restarts: bool
    passes: bool


class Blow(Enum):
    """What can happen to a replica while its shard decides about a runaway command."""

    CRASH = "its process is killed, and restarts"
    POWER_LOSS = "its machine loses power, and restarts"
    PARTITION = "it is cut off for a while"
    DESTROYED = "its machine is destroyed"


@dataclass(frozen=True, slots=True, kw_only=True)
class CommandRunsAway(Disaster):
    """The guard interrupts a command, or several of the same document.

    needs: the patience that a command needs on each replica, the leader's first. times: how many such commands are sent.
    blows: the delay before each in milliseconds, what happens, and whether it hits the leader or any replica.
    """

    needs: tuple[float, ...]
    times: int
    blows: tuple[tuple[float, Blow, bool], ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class ArchiveExchanged(Disaster):
    """The nodes are restarted with another archive, or the archive is emptied while they run."""

    emptied: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class EverythingLost(Disaster):
    """All machines are destroyed. store_away_ms: for how long the object store rejected uploads beforehand."""

    store_away_ms: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Scripted(Disaster):
    """An episode of `episodes.py`. It needs the cluster as it began, so it is the first disaster of its run."""

    episode: str


@dataclass(frozen=True, slots=True)
class DisasterPlan:
    """The disasters of a run, in order.

    uses_archive: whether the operator gives `--archive` to a recovery. impatience: the probability that the operator interrupts
    a recovery at each of its steps. busy: whether clients and an administrator work all the time. repair_ms: a cluster that is
    not healthy after this time never will be.
    """

    disasters: tuple[Disaster, ...]
    rules: PlacementRules
    uses_archive: bool
    impatience: float
    busy: bool = True
    repair_ms: float = 60_000.0
