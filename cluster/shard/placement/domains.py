"""The hierarchy of failure domains, and the one rule that ranks a shard's voters by how well they are spread across it.

A region contains zones, and a zone contains hosts. A domain is named by its path, such as `eu/a`, so equal labels in different
regions or zones are different domains.

While only some running nodes have a region, as during a rolling restart that adds the label, the paths are unknown: a node in
zone `a` may or may not be in `eu/a`. Zones are then identified by their label alone, and regions only break ties.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

from cluster.ids import NodeId


class Labels(NamedTuple):
    """The labels of a node, from its widest failure domain to its narrowest. Each is empty if it is unset."""

    region: str = ""
    zone: str = ""
    host: str = ""


Crowding = tuple[int, ...]
"""A co-location score: for each level of the hierarchy, the number of voter pairs in the same domain. Lower is better.

Unlike a rule about distinct domains, it also ranks placements when there are too few: three voters in two zones are split two
and one, never three and zero. Because domains nest, a placement that no exchange of one voter improves is the best of all.
"""
NOT_CROWDED: Final[Crowding] = (0,) * len(Labels._fields)


class FailureDomains:
    """The failure domains of a cluster's nodes.

    running: the nodes whose labels are current. A node that is down does not keep the regions of the others from counting.
    without_region: the running nodes that have no region although others do, sorted.
    levels: for each label, in order of priority, the name of each node's domain. It is empty if the node lacks the label.
    """

    def __init__(self, labels: Mapping[NodeId, Labels], running: Collection[NodeId]) -> None:
        unlabeled = sorted(node for node in running if not labels[node].region)
        self.without_region = unlabeled if len(unlabeled) < len(running) else []

        nested = Labels._fields[1:] if self.without_region else Labels._fields
        self.levels: dict[str, dict[NodeId, str]] = {}
        for depth, level in enumerate(nested, 1):
            self.levels[level] = {node: _name(each, nested[:depth]) for node, each in labels.items()}
        if self.without_region:
            self.levels["region"] = {node: each.region for node, each in labels.items()}

    @property
    def known_levels(self) -> dict[str, dict[NodeId, str]]:
        """`levels`, without the regions while they may contain nodes that lack the label."""
        return {level: names for level, names in self.levels.items() if level != "region" or not self.without_region}

    def crowding(self, voters: Collection[NodeId]) -> Crowding:
        """Return the co-location score of a shard's voters. An unknown or unlabeled node shares no domain with others."""
        return tuple([_count_pairs(map(names.get, voters)) for names in self.levels.values()])

    def exposure(self, voters: Collection[NodeId]) -> tuple[bool, ...]:
        """Return, for each level, whether the loss of one domain may cost these voters their majority. Lower is better.

        An unlabeled node could be anywhere. In a new cluster, it may not have registered its labels yet.
        """
        held = [Counter([names[voter] for voter in voters]) for names in self.levels.values()]
        return tuple(["" in counts or 2 * max(counts.values()) >= len(voters) for counts in held])

    def improved_level(self, before: Crowding, after: Crowding) -> str:
        """Return the most important level at which one score is better than another."""
        return next(level for level, old, new in zip(self.levels, before, after, strict=True) if new < old)


def _name(labels: Labels, path: tuple[str, ...]) -> str:
    """Return the name of a node's domain at the last level of `path`."""
    parts: list[str] = [getattr(labels, level) for level in path]
    return "/".join(filter(None, parts)) if parts[-1] else ""


def _count_pairs(names: Iterable[str | None]) -> int:
    return sum(count * (count - 1) // 2 for count in Counter(filter(None, names)).values())
