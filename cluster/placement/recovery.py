"""Quorum recovery: how a shard goes on after it has lost a majority of its voters for ever.

No election can bring such a shard back. An operator may decide to go on from a surviving replica. Entries that only the lost
replicas had are lost then. So this module refuses in case of doubt: no node may hear a node that is said to be lost, and every
silent node must be named as lost.

    1. Survey. Every node that answers reports its replicas, and which of the lost nodes it hears.
    2. Bar. Each of them refuses messages of the lost nodes from now on, durably. This cannot be undone.
    3. Record. The system shard removes the lost nodes for ever, and notes the decision. If necessary it is recovered first.
    4. Recover. The survivor with the newest log becomes the only voter of the shard, with a new id and in a later term.

Each step may be repeated, and a plan follows from a new survey alone. So after a failure in between, the same command goes on.
The other survivors are rebuilt like any missing replicas.

A shard may be lost between its split and the report of it. Then step 3 reports it, and it is dead like any other.

Invariant: the old replicas never form a quorum beside the recovered shard. All survivors bar the lost nodes, so none of them
helps the lost nodes to a majority. If the lost nodes come back, the first survivor that they reach tells them that they were
removed.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import count

from cluster.errors import InvalidRequest, LossIncomplete, NodeAlive, NothingSurvives, QuorumStands, UnknownNode, UnknownShard
from cluster.ids import SYSTEM_SHARD, LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.raft.configuration import MEMBERS_MAX
from cluster.shardmap.hashing import HASH_SPACE
from cluster.shardmap.map import MapState, Placement

IDS_SKIPPED = 1_000_000
"""The lost majority may have used further replica ids, so the id of a recovered replica is the next multiple of this."""
TERMS_SKIPPED = 1_000_000
"""The same for terms."""
NOWHERE = LogIndex(0)
"""Stands for the entry at which a shard was recovered, if it never was."""


@dataclass(frozen=True, slots=True)
class SurvivingReplica:
    """A replica on a node that answers.

    last_term, last_index: of the newest entry in its log. voters, outgoing: the nodes of its newest configuration, committed or
        not.
    highest: the highest replica id that the shard has used, as far as it knows. unwell: why it cannot serve; empty if it can.
    recovered: the entry at which its shard was last recovered; 0 if it never was.
    end: where its interval ends; 0 if its node does not say that.
    line: the line that its log is in (`cluster.raft.lineage`); 0 if its node does not say that.
    """

    shard: ShardId
    term: Term
    last_term: Term
    last_index: LogIndex
    commit_index: LogIndex
    voters: tuple[NodeId, ...]
    outgoing: tuple[NodeId, ...]
    highest: ReplicaId
    unwell: str
    recovered: LogIndex
    end: int
    line: int = 0

    @property
    def newness(self) -> tuple[Term, LogIndex]:
        """Compares logs as elections do (paper 5.4.1)."""
        return self.last_term, self.last_index


@dataclass(frozen=True, slots=True)
class ShardStart:
    """Where the interval of a shard begins. reported: whether the map of the system shard shows it."""

    shard: ShardId
    start: int
    reported: bool = False


@dataclass(frozen=True, slots=True)
class Survey:
    """The report of one node about itself and the nodes that are said to be lost.

    heard: those that it believes alive. barred: those whose messages it refuses. known: those that it knows.
    removed: those that the system shard has removed, as far as this node knows.
    holders: the nodes of every shard, by its shard map of `map_version`.
    recorded: the entry at which the system shard was last recovered, according to its own record.
    starts: of the shards that it holds, routes to, or knows a plan for.
    """

    node: NodeId
    heard: frozenset[NodeId]
    barred: frozenset[NodeId]
    known: frozenset[NodeId]
    replicas: tuple[SurvivingReplica, ...]
    map_version: int
    holders: Mapping[ShardId, tuple[NodeId, ...]]
    removed: frozenset[NodeId]
    recorded: LogIndex
    starts: tuple[ShardStart, ...]


@dataclass(frozen=True, slots=True)
class ShardRecovery:
    """How one shard goes on.

    source: the node whose replica it goes on from. replica, term: the new id of that replica, and the term of the entry that
        makes it the only voter.
    last_term, last_index: where its log ends now. If that changes, a new plan is needed. commit_index: up to where the replica
        knows its log to be committed; later entries are kept too.
    voters: the nodes of the old voters. rebuilt: the other survivors, whose replicas are deleted and rebuilt.
    caution: a warning for the operator about this choice; empty if there is none.
    recovered, from_line: `recovered` and `line` of the SurvivingReplica.
    line: the line that begins (`cluster.raft.lineage.next_line`); 0 counts on, as nodes of release 0.3 do.
    """

    shard: ShardId
    source: NodeId
    replica: ReplicaId
    term: Term
    last_term: Term
    last_index: LogIndex
    commit_index: LogIndex
    voters: tuple[NodeId, ...]
    rebuilt: tuple[NodeId, ...]
    caution: str = ""
    recovered: LogIndex = NOWHERE
    line: int = 0
    from_line: int = 0


@dataclass(frozen=True, slots=True)
class RecoveryPlan:
    """The plan that an operator confirms.

    lost: the lost nodes, sorted. barred: whether a survivor has barred one of them already, in an earlier attempt.
    removed: whether the system shard has removed them all. shards: the shards to recover, the system shard first.
    dead: shards without any survivor; they cannot be recovered.
    unrecorded: a recovery of the system shard in an earlier attempt that ended before it was recorded.
    unreported: the dead shards that the map does not show yet.
    """

    lost: tuple[NodeId, ...]
    barred: bool
    removed: bool
    shards: tuple[ShardRecovery, ...]
    dead: tuple[ShardId, ...] = ()
    unrecorded: ShardRecovery | None = None
    unreported: tuple[ShardStart, ...] = ()

    @property
    def done(self) -> bool:
        """Whether the recovery is complete."""
        return self.removed and not self.shards and self.unrecorded is None and not self.unreported

    def record(self, by: str, reason: str) -> dict[str, object]:
        """The command for the system shard (channel `recover`). It comes before any other shard is recovered."""
        shards = self.shards if self.unrecorded is None else (self.unrecorded, *self.shards)
        rows = [
            {
                "shard": each.shard,
                "source": each.source,
                "replica": each.replica,
                "last_index": each.last_index,
                "commit_index": each.commit_index,
            }
            for each in shards
        ]
        return {"by": by, "reason": reason, "lost": self.lost, "shards": rows, "dead": self.dead}

    def split_reports(self, decided: MapState) -> list[dict[str, object]]:
        """The commands (channel `divided`) that follow the record. They put the unreported shards on the lost nodes. The upper
        ones come first, so that each is split off the shard that `decided` names.
        """
        replicas = [Placement(ReplicaId(number), node) for number, node in enumerate(self.lost[:MEMBERS_MAX], 1)]
        return [
            {"shard": parent.shard, "at": each.start, "child": each.shard, "configured": 1, "replicas": replicas}
            for each in sorted(self.unreported, key=lambda each: -each.start)
            for parent in decided.shards
            if parent.start < each.start < parent.end
        ]


def has_quorum(there: frozenset[NodeId], voters: Sequence[NodeId | None], outgoing: Sequence[NodeId | None] = ()) -> bool:
    """Whether these nodes have a majority of the voters, and of the outgoing ones in a joint configuration."""
    return all(2 * len(there.intersection(half)) > len(half) for half in (voters, outgoing) if half)


def plan_recovery(surveys: Sequence[Survey], lost: frozenset[NodeId], only: frozenset[ShardId] = frozenset()) -> RecoveryPlan:
    """The plan to go on without the `lost` nodes. only: recover these shards; if empty, all that have no quorum.

    Raises errors that the operator can correct: UnknownNode, UnknownShard, NodeAlive, LossIncomplete. Raises QuorumStands when
    no shard, or a named one, needs a recovery. Raises NothingSurvives when a named shard has no survivor, or none that can
    serve.
    """
    begun = frozenset[NodeId]().union(*[survey.barred for survey in surveys])
    survivors = [survey for survey in surveys if survey.node not in lost]
    _check_lost(surveys, survivors, lost, begun)
    newest = max(survivors, key=lambda survey: survey.map_version)
    found, dead, unrecorded = [], [], None
    ends: set[int] = set()  # of the intervals with which shards go on
    shards = {
        *newest.holders,
        *[replica.shard for survey in survivors for replica in survey.replicas],
    }  # a new shard may not be in the map yet
    for shard in sorted(only or shards):
        if shard not in shards:
            raise UnknownShard(f"there is no shard {shard}")
        replicas = {survey.node: each for survey in survivors for each in survey.replicas if each.shard == shard}
        there = frozenset(survey.node for survey in survivors)
        if not replicas:
            _check_named(shard, newest.holders[shard], there, lost)
            dead.append(shard)
            continue
        newest_log = max(replicas.values(), key=lambda replica: replica.newness)
        if not has_quorum(frozenset(replicas), newest_log.voters, newest_log.outgoing):
            _check_named(shard, (*newest_log.voters, *newest_log.outgoing), there, lost)
            found.append(_from_best(shard, replicas, newest_log))
            ends.add(replicas[found[-1].source].end)
        elif only:
            raise QuorumStands(f"shard {shard} has a majority of its voters: {', '.join(sorted(replicas))}", shard=shard)
        elif shard == SYSTEM_SHARD and newest_log.recovered > max(survey.recorded for survey in survivors):
            unrecorded = _recovered_before(replicas, newest_log)
        elif (there | lost).issuperset(newest_log.voters):  # else the silent voter may have what was split off
            ends.add(max(each.end for each in replicas.values() if each.recovered == newest_log.recovered))
    if only and dead:
        raise NothingSurvives(f"every node with a replica of shard {dead[0]} is lost", shards=", ".join(map(str, dead)))
    unreported = _lost_before_report(survivors, ends)
    dead = sorted({*dead, *[each.shard for each in unreported]})
    removed = any(lost <= survey.removed for survey in survivors)
    if not (found or dead or begun & lost or removed):
        names = ", ".join(sorted(lost))
        raise QuorumStands(f"every shard has a majority of its voters without {names}: what it held is rebuilt by itself")
    return RecoveryPlan(tuple(sorted(lost)), bool(begun & lost), removed, tuple(found), tuple(dead), unrecorded, unreported)


def _lost_before_report(survivors: Sequence[Survey], ends: set[int]) -> tuple[ShardStart, ...]:
    """The shards that begin at one of these ends, and that neither a survivor nor the map has. The survivors got past their
    splits by snapshots. A shard whose plan is lost too gets the next id.
    """
    known = [each for survey in sorted(survivors, key=lambda survey: survey.map_version) for each in survey.starts]
    ids = {each.shard for each in known}
    held = {replica.shard for survey in survivors for replica in survey.replicas} - {SYSTEM_SHARD}
    if not held <= ids:
        return ()  # a node of an earlier release has a new shard, and does not say which part that is
    missing = ends - {0, HASH_SPACE} - {each.start for each in known if each.reported or each.shard in held}
    named, unused = {each.start: each.shard for each in known}, count(max(ids, default=SYSTEM_SHARD) + 1)
    return tuple([ShardStart(named.get(start) or ShardId(next(unused)), start) for start in sorted(missing)])


def _check_lost(
    surveys: Sequence[Survey], survivors: Sequence[Survey], lost: frozenset[NodeId], begun: frozenset[NodeId]
) -> None:
    """Raise unless all nodes agree that these nodes are gone. Nodes that were barred before are not checked again."""
    if not lost:
        raise InvalidRequest("name the nodes that are lost for good")
    for node in sorted(lost):
        if not any(node in survey.known for survey in surveys):
            raise UnknownNode(f"there is no node {node!r}")
        hearing = sorted({survey.node for survey in surveys if node in survey.heard or survey.node == node})
        if hearing and node not in begun:
            who = "it answers" if node in hearing else f"{', '.join(hearing)} hears it"
            raise NodeAlive(f"{node} is not lost: {who}", node=node)
    if not survivors:
        raise NothingSurvives("no node answers that is not said to be lost")


def _check_named(shard: ShardId, voters: Sequence[NodeId], there: frozenset[NodeId], lost: frozenset[NodeId]) -> None:
    """Raise LossIncomplete when a silent node was not named as lost."""
    missing = sorted(set(voters) - there - lost)
    if missing:
        names = ", ".join(missing)
        raise LossIncomplete(
            f"shard {shard} also lacks {names}: start {'it' if len(missing) == 1 else 'them'}, or say that it is lost",
            missing=names,
            shard=shard,
        )


def _from_best(shard: ShardId, replicas: Mapping[NodeId, SurvivingReplica], newest_log: SurvivingReplica) -> ShardRecovery:
    """Go on from the newest log among the survivors that can serve."""
    well = {node: replica for node, replica in replicas.items() if not replica.unwell}
    if not well:
        what = "; ".join(f"{node}: {replica.unwell}" for node, replica in sorted(replicas.items()))
        raise NothingSurvives(f"no survivor of shard {shard} could serve ({what})", shards=shard)
    source = max(well, key=lambda node: (well[node].newness, node in newest_log.voters, node))
    best, caution = well[source], ""
    if best.newness < newest_log.newness:
        unwell = next(node for node, replica in replicas.items() if replica is newest_log)
        caution = f"{unwell} has entries up to {newest_log.last_index}, but cannot serve: {newest_log.unwell}"
    highest = max(replica.highest for replica in replicas.values())
    return ShardRecovery(
        shard=shard,
        source=source,
        replica=ReplicaId((highest // IDS_SKIPPED + 1) * IDS_SKIPPED),
        term=Term(max(replica.term for replica in replicas.values()) + TERMS_SKIPPED),
        last_term=best.last_term,
        last_index=best.last_index,
        commit_index=best.commit_index,
        voters=tuple(sorted({*newest_log.voters, *newest_log.outgoing})),
        rebuilt=tuple(sorted(node for node in replicas if node != source)),
        caution=caution,
        recovered=best.recovered,
        from_line=best.line,
    )


def _recovered_before(replicas: Mapping[NodeId, SurvivingReplica], newest_log: SurvivingReplica) -> ShardRecovery:
    """The recovery of the system shard in an earlier attempt, derived from its present state."""
    source = next(node for node, replica in replicas.items() if replica is newest_log)
    ends = LogIndex(newest_log.recovered - 1)
    replica = ReplicaId(newest_log.highest // IDS_SKIPPED * IDS_SKIPPED)
    return ShardRecovery(SYSTEM_SHARD, source, replica, newest_log.term, newest_log.last_term, ends, ends, (), ())
