"""Chooses the best source for one shard without a quorum: a surviving replica, the archive, or both."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from cluster.errors import LossIncomplete, NothingSurvives
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.placement.recovery_plan import Origin, ShardRecovery
from cluster.placement.surveys import ArchivedHistory, Ceilings, Survey, SurvivingReplica
from cluster.raft.lineage import next_line

IDS_SKIPPED = 1_000_000
"""The lost majority may have used further replica ids, so the id of a recovered replica is the next multiple of this."""
TERMS_SKIPPED = 1_000_000
"""The same for terms."""


def has_quorum(there: frozenset[NodeId], voters: Sequence[NodeId | None], outgoing: Sequence[NodeId | None] = ()) -> bool:
    """Whether these nodes have a majority of the voters, and of the outgoing ones in a joint configuration."""
    return all(2 * len(there.intersection(half)) > len(half) for half in (voters, outgoing) if half)


class Sources:
    """Everything that the survivors and the archive have, by shard.

    holders: the nodes of each shard, by the newest map. starts: the first hash of each shard that a survivor knows of.
    reported: the shards in the map of the system shard. ceilings: of all survivors; None if one has a release before 0.4.
    """

    def __init__(
        self, survivors: Sequence[Survey], lost: frozenset[NodeId], archived: Sequence[ArchivedHistory], wall_ms: int
    ) -> None:
        self._lost = lost
        self._there = frozenset(survey.node for survey in survivors)
        self._replicas: dict[ShardId, dict[NodeId, SurvivingReplica]] = {}
        self._ranges: dict[NodeId, list[tuple[int, int]]] = {node: [] for node in self._there}
        self._loaded = Counter(dict.fromkeys(sorted(self._there), 0))
        by_age = sorted(survivors, key=lambda survey: survey.map_version)
        self.holders = by_age[-1].holders
        self.starts = {each.shard: each.start for survey in by_age for each in survey.starts}
        self.reported = {each.shard for each in by_age[-1].starts if each.reported}
        for survey in sorted(survivors, key=lambda survey: survey.node):
            for replica in survey.replicas:
                self._replicas.setdefault(replica.shard, {})[survey.node] = replica
                self._ranges[survey.node].append((self.starts.get(replica.shard, 0), replica.end))
        self.ceilings = _highest([survey.ceilings for survey in survivors])
        self.archived: dict[ShardId, list[ArchivedHistory]] = {}
        for history in archived:
            self.archived.setdefault(history.shard, []).append(history)
        lines = [each.line for each in archived] + [replica.line for survey in survivors for replica in survey.replicas]
        self._line = 0 if self.ceilings is None else next_line(max(lines, default=0), wall_ms)

    @property
    def held(self) -> Iterable[ShardId]:
        """The shards of which a replica survives."""
        return self._replicas.keys()

    @property
    def shard_ids(self) -> set[ShardId]:
        """Every id that is known to have been given out."""
        return {*self.holders, *self.starts, *self._replicas, *self.archived}

    def replicas(self, shard: ShardId) -> Mapping[NodeId, SurvivingReplica]:
        """The surviving replicas of a shard."""
        return self._replicas.get(shard, {})

    def has_quorum(self, shard: ShardId) -> bool:
        """Whether the surviving replicas are a majority. Raises LossIncomplete if that needs one that has stopped voting."""
        replicas = self.replicas(shard)
        if not replicas:
            return False
        newest = max(replicas.values(), key=lambda replica: replica.newness)
        if not has_quorum(frozenset(replicas), newest.voters, newest.outgoing):
            return False
        silent = [node for node, replica in replicas.items() if replica.silent]
        if not has_quorum(frozenset(replicas).difference(silent), newest.voters, newest.outgoing):
            why = f"its replica on {silent[0]} has stopped voting ({replicas[silent[0]].unwell})"
            raise LossIncomplete(f"shard {shard} has no majority because {why}: restart {silent[0]}", missing="", shard=shard)
        return True

    def is_accounted_for(self, shard: ShardId) -> bool:
        """Whether every voter of a shard answers or is lost."""
        return not self._unnamed(shard)

    def _voters(self, shard: ShardId) -> tuple[NodeId, ...]:
        newest = max(self.replicas(shard).values(), key=lambda replica: replica.newness, default=None)
        return self.holders.get(shard, ()) if newest is None else tuple(sorted({*newest.voters, *newest.outgoing}))

    def _unnamed(self, shard: ShardId) -> list[NodeId]:
        """A survivor may be from before a move, so the voters in the map count too."""
        return sorted({*self._voters(shard), *self.holders.get(shard, ())} - self._there - self._lost)

    def best(self, shard: ShardId, start: int, *, loads: bool = True) -> ShardRecovery | None:
        """The newest history of a shard without a quorum; None if it has none. Its `end` is as far as that history reaches.

        loads: whether the archive may replace the survivor. Raises LossIncomplete if a silent voter was not named as lost, and
        NothingSurvives if the only survivors are damaged.
        """
        if missing := self._unnamed(shard):
            names, them = ", ".join(missing), "it" if len(missing) == 1 else "them"
            message = f"shard {shard} also lacks {names}: start {them}, or say that it is lost"
            raise LossIncomplete(message, missing=names, shard=shard)
        replicas = self.replicas(shard)
        source = _best_survivor(replicas)
        survivor = None if source is None else replicas[source]
        newer = [
            each
            for each in self.archived.get(shard, ())
            if each.start == start and (survivor is None or each.exceeds(survivor))
        ]
        usable = [
            each
            for each in newer
            if (survivor is not None and each.continues(survivor)) or (each.complete and loads and self.ceilings is not None)
        ]
        history = max(usable, key=lambda each: each.newness, default=None)
        if source is not None and (history is None or history.continues(replicas[source])):
            found = replace(self._from_survivor(shard, source), start=start, archived=history)
            if history is None and newer and not found.caution:
                last = max(newer, key=lambda each: each.newness).last_index
                sure = f"{source} is only sure of those up to {found.commit_index}"
                return replace(found, caution=f"the archive has entries up to {last}, but they cannot be used: {sure}")
            return found
        if history is not None:
            for node, replica in replicas.items():
                if replica.newness > history.newness:
                    raise NothingSurvives(
                        f"{node} has more of shard {shard} than the archive, but cannot serve ({replica.unwell}): restart it; "
                        "to give up that copy, stop the node and name it as lost",
                        shards=shard,
                    )
            return replace(self.empty(shard, start), origin=Origin.ARCHIVE, end=history.end, archived=history)
        if replicas:
            what = "; ".join(f"{node}: {replica.unwell}" for node, replica in replicas.items())
            raise NothingSurvives(f"no survivor of shard {shard} could serve ({what})", shards=shard)
        return None

    def empty(self, shard: ShardId, start: int) -> ShardRecovery:
        """A shard that begins without documents, on the node that gets the fewest. A node that has a replica with hashes of the
        shard comes last: it can only take the new replica in place of that one.
        """
        owns = {node: any(low <= start < high for low, high in ranges) for node, ranges in self._ranges.items()}
        source = min(
            self._loaded, key=lambda node: (owns[node], owns[node] and node not in self.replicas(shard), self._loaded[node])
        )
        self._loaded[source] += 1
        return replace(self._order(shard, source), origin=Origin.NOTHING, start=start)

    def _from_survivor(self, shard: ShardId, source: NodeId) -> ShardRecovery:
        replicas = self.replicas(shard)
        best, caution = replicas[source], ""
        node, newest = max(replicas.items(), key=lambda each: each[1].newness)
        if best.halted_at:
            caution = (
                f"{source} has halted at entry {best.halted_at}. Isolating that command loses it and all later commands of its "
                "document, even if they were acknowledged"
            )
        elif best.newness < newest.newness:
            caution = f"{node} has entries up to {newest.last_index}, but cannot serve: {newest.unwell}"
        return replace(
            self._order(shard, source),
            last_term=best.last_term,
            last_index=best.last_index,
            commit_index=best.commit_index,
            caution=caution,
            recovered=best.recovered,
            from_line=best.line,
            end=best.end,
            halted_at=best.halted_at,
        )

    def _order(self, shard: ShardId, source: NodeId) -> ShardRecovery:
        replicas, voters = self.replicas(shard), self._voters(shard)
        known = [(replica.highest, replica.term) for replica in replicas.values()]
        known.append((ReplicaId(0), Term(0)) if self.ceilings is None else (self.ceilings.replica, self.ceilings.term))
        own = replicas[source].voters + replicas[source].outgoing if source in replicas else ()
        return ShardRecovery(
            shard=shard,
            source=source,
            replica=ReplicaId((max(highest for highest, _ in known) // IDS_SKIPPED + 1) * IDS_SKIPPED),
            term=Term(max(term for _, term in known) + TERMS_SKIPPED),
            last_term=Term(0),
            last_index=LogIndex(0),
            commit_index=LogIndex(0),
            voters=voters,
            rebuilt=tuple([node for node in replicas if node != source]),
            line=self._line,
            # The source may have an older configuration, whose other voters have moved on.
            vacated=tuple(sorted({node for node in own if node not in replicas or node not in voters} - self._lost - {source})),
        )


def _best_survivor(replicas: Mapping[NodeId, SurvivingReplica]) -> NodeId | None:
    """The node with the newest log among those that can serve. A halted replica counts up to its halt, and comes second."""
    newest = max(replicas.values(), key=lambda replica: replica.newness, default=None)

    def rank(nodes: Iterable[NodeId]) -> NodeId | None:
        return max(
            nodes, key=lambda node: (replicas[node].newness, newest is not None and node in newest.voters, node), default=None
        )

    well = rank(node for node, replica in replicas.items() if not replica.unwell)
    halted = rank(node for node, replica in replicas.items() if replica.halted_at)
    if well is None or halted is None:
        return well or halted
    reaches_halt = (replicas[well].line, replicas[well].last_index) >= (replicas[halted].line, replicas[halted].halted_at)
    return well if reaches_halt else halted


def _highest(ceilings: Sequence[Ceilings | None]) -> Ceilings | None:
    known = [each for each in ceilings if each is not None]
    if len(known) < len(ceilings):
        return None
    return Ceilings(max(each.replica for each in known), max(each.term for each in known), max(each.version for each in known))
