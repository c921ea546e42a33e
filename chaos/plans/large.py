"""The machines of a run with a large cluster, as data."""

from __future__ import annotations

from dataclasses import dataclass

from cluster.ids import NodeId
from cluster.shard.placement.rules import PlacementRules


@dataclass(frozen=True, slots=True)
class Member:
    """A storage node of a large cluster, with its labels.

    joins_ms: when it asks to join, or None for an initial node.
    """

    node: NodeId
    zone: str
    host: str
    joins_ms: float | None

    def __str__(self) -> str:
        when = "initial" if self.joins_ms is None else f"{self.joins_ms:7.0f}"
        return f"{when} {self.node} zone={self.zone} host={self.host}"


@dataclass(frozen=True, slots=True)
class LargePlan:
    """The nodes of a large cluster, and the rules of its placement controller.

    lasts_ms: the duration of joins, faults and client operations.
    maintained: the host that goes through maintenance afterwards, if any.
    travels: whether the clients then move between regions.
    """

    members: tuple[Member, ...]
    rules: PlacementRules
    lasts_ms: float
    maintained: str = ""
    travels: bool = False
