"""Quorum recovery: how shards continue after they have permanently lost a majority of their voters.

No election can bring such a shard back. An operator may decide to continue from what is left, and entries that only the lost
replicas had are lost then. So the planner refuses in case of doubt: no node may hear a node that is said to be lost, and every
silent node must be named as lost. The survivors may be from before a move, so any node can have the newest replica.

    1. Survey. Every node that answers reports its replicas, and which of the lost nodes it hears.
    2. Plan. Each hash range gets its best source (`cluster.placement.recovery_ranges`). A survivor that takes the place of
       another copy is read in full first. Nothing has changed so far.
    3. Bar. Each node refuses messages of the lost nodes from now on, durably. This cannot be undone.
    4. Load. Sources get what only the archive has. No copy of a range is deleted before its replacement is durable.
    5. Record. The system shard removes the lost nodes, and notes the decision. If necessary it is recovered first. Only now is
       the shard map final, so the ranges are planned once more.
    6. Recover. Each source becomes the only voter of its shard, with a new id, in a later term and a new line.

Each step may be repeated, and a plan follows from a new survey alone. So after an interruption the same command continues. The
other survivors are rebuilt like any missing replicas.

Invariant: the old replicas never form a quorum beside the recovered shard. All survivors bar the lost nodes, so none of them
helps the lost nodes to a majority. If the lost nodes come back, the first survivor that they reach tells them that they were
removed. A node that no survivor knew stops too (`cluster.core.replicas.unsurveyed`).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from cluster.errors import (
    InvalidRequest,
    LossIncomplete,
    NodeAlive,
    NothingSurvives,
    QuorumStands,
    StaleConfiguration,
    UnknownNode,
    UnknownShard,
)
from cluster.ids import SYSTEM_SHARD, LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.placement.recovery_omissions import name_omissions, name_stranded
from cluster.placement.recovery_plan import Origin, RecoveryPlan, ShardRecovery
from cluster.placement.recovery_ranges import plan_ranges
from cluster.placement.recovery_sources import IDS_SKIPPED, Sources
from cluster.placement.surveys import NOWHERE, ArchivedHistory, Ceilings, ShardStart, Survey

SHARD_IDS_SKIPPED = 100_000
"""The lost majority of the system shard may have given out further shard ids, so new ones begin at a multiple of this."""
_LOWERED = "this plan keeps less than that of the interrupted run"


def plan_recovery(
    surveys: Sequence[Survey],
    lost: frozenset[NodeId],
    only: frozenset[ShardId] = frozenset(),
    archived: Sequence[ArchivedHistory] = (),
    wall_ms: int = 0,
    line: int = 0,
    continued: frozenset[ShardId] = frozenset(),
) -> RecoveryPlan:
    """The plan to continue without the `lost` nodes.

    only: recover these shards, and those whose documents their survivors have; if empty, all that have no quorum.
    archived: what the archive has, if it is to be used. wall_ms: the present time, which numbers the new line.
    line: that of an earlier plan of the same run, which this one keeps. continued: the shards of such plans.

    Raises errors that the operator can correct: UnknownNode, UnknownShard, NodeAlive, LossIncomplete. Raises QuorumStands when
    no shard, or a named one, needs a recovery. Raises NothingSurvives when a named shard or the system shard has no source, and
    StaleConfiguration while a recovered shard has yet to split or to elect its leader.
    """
    begun = frozenset[NodeId]().union(*[survey.barred for survey in surveys])
    survivors = [survey for survey in surveys if survey.node not in lost]
    if not (lost or only):
        raise InvalidRequest("name the nodes that are lost for good, or a shard whose only voter has lost its log")
    _check_lost(surveys, survivors, lost, begun)
    sources = Sources(survivors, lost | begun, archived, wall_ms, line)
    for shard in sorted(only):
        if shard not in sources.holders and not sources.replicas(shard):
            raise UnknownShard(f"there is no shard {shard}")
        if sources.has_quorum(shard) and not lost <= begun:  # else this recovery may have restored it
            raise QuorumStands(f"shard {shard} has a majority of its voters: {', '.join(sources.replicas(shard))}", shard=shard)
    system, unrecorded = _plan_system(sources, survivors, only)
    highest = max(sources.shard_ids, default=SYSTEM_SHARD)
    # Every recovery of the system shard bars another node, so no two of them choose the same ids.
    block = max(highest // SHARD_IDS_SKIPPED + 1, len(lost | begun)) * SHARD_IDS_SKIPPED
    next_shard = block if (system or unrecorded) and sources.ceilings is not None else 0
    ranged = plan_ranges(sources, ShardId(next_shard or highest + 1), only and only | continued, adopts=True)
    if system or ranged or unrecorded:
        _check_all_answer(survivors, lost, begun, ranged[0].shard if ranged else SYSTEM_SHARD)
    if not lost:
        _check_only_voters([*system, *ranged], sources)
    dead = tuple(sorted(each.shard for each in ranged if each.origin is Origin.NOTHING))
    # The plan for a shard that is left in a reserve tells more than this refusal.
    gone = [each.shard for each in ranged if each.shard in dead and not name_stranded(sources, each).stranded]
    if named := sorted(only.intersection(gone)):
        raise NothingSurvives(f"every node with a replica of shard {named[0]} is lost", shards=", ".join(map(str, named)))
    removed = any(lost <= survey.removed for survey in survivors)
    if not (system or ranged or begun & lost or removed):
        names = ", ".join(sorted(lost))
        raise QuorumStands(f"every shard has a majority of its voters without {names}: what it held is rebuilt by itself")
    possible = [each for each in ranged if sources.ceilings is not None or each.origin is Origin.SURVIVOR]
    shards = name_omissions(sources, (*system, *sorted(possible, key=lambda each: each.shard)))
    lowered = _lowered(shards, survivors) if lost <= begun else ()
    shards = tuple([each.warned(_LOWERED) if each.shard in lowered else each for each in shards])
    unreported = tuple([ShardStart(each.shard, each.start) for each in ranged if each.shard not in sources.reported])
    # A source from before an earlier recovery still counts on the nodes that were lost then.
    earlier = begun if system or unrecorded else begun.intersection(node for each in shards for node in each.voters)
    plan = RecoveryPlan(
        tuple(sorted(lost | earlier)), bool(begun & lost), removed, shards, dead, unrecorded, unreported, lowered=lowered
    )
    if plan.done and (electing := [each.shard for survey in survivors for each in survey.replicas if each.electing]):
        raise StaleConfiguration(f"shard {min(electing)} has yet to elect its leader")
    return plan if sources.ceilings is None else replace(plan, next_shard=next_shard, version=sources.ceilings.version + 1)


def plan_without_survivors(starts: Mapping[ShardId, int], archived: Sequence[ArchivedHistory]) -> list[ShardRecovery]:
    """The sources of all hash ranges for a restore, in their order. The only node is a new one that holds nothing.

    starts: the first hash of each shard that is known to exist.
    """
    known = tuple([ShardStart(shard, start, reported=True) for shard, start in starts.items()])
    nobody, unused = frozenset[NodeId](), Ceilings(ReplicaId(0), Term(0), 0)
    blank = Survey(NodeId(""), nobody, nobody, nobody, (), 0, {}, nobody, NOWHERE, known, unused)
    sources = Sources([blank], nobody, archived)
    return plan_ranges(sources, ShardId(max(sources.shard_ids) + 1), frozenset(), adopts=False)


def _lowered(shards: Sequence[ShardRecovery], survivors: Sequence[Survey]) -> tuple[ShardId, ...]:
    """See `RecoveryPlan.lowered`."""
    orders = {each.shard: each for each in shards}
    agreed = [each for survey in survivors for each in survey.agreed if each.shard in orders]
    return tuple(sorted({each.shard for each in agreed if orders[each.shard].falls_short_of(each)}))


def _plan_system(
    sources: Sources, survivors: Sequence[Survey], only: frozenset[ShardId]
) -> tuple[tuple[ShardRecovery, ...], ShardRecovery | None]:
    """The recovery of the system shard if it needs one, and one that an earlier attempt has not recorded."""
    replicas = sources.replicas(SYSTEM_SHARD)
    if sources.has_quorum(SYSTEM_SHARD):
        source, newest = max(replicas.items(), key=lambda each: each[1].newness)
        if any(survey.recorded == newest.recovered for survey in survivors) or not newest.recovered:
            return (), None
        ends, replica = LogIndex(newest.recovered - 1), ReplicaId(newest.highest // IDS_SKIPPED * IDS_SKIPPED)
        return (), ShardRecovery(SYSTEM_SHARD, source, replica, newest.term, newest.last_term, ends, ends, (), ())
    if (only and SYSTEM_SHARD not in only) or not (replicas or SYSTEM_SHARD in sources.holders):
        return (), None
    found = sources.best(SYSTEM_SHARD, 0)
    if found is None:
        raise NothingSurvives("every node with a replica of shard 0 is lost", shards=SYSTEM_SHARD)
    return (found,), None


def _check_all_answer(survivors: Sequence[Survey], lost: frozenset[NodeId], begun: frozenset[NodeId], shard: ShardId) -> None:
    """Raise LossIncomplete unless every node that a survivor knows has answered or is lost. shard: one without a quorum."""
    gone = lost.union(begun, *[survey.removed for survey in survivors])
    known = frozenset[NodeId]().union(*[survey.peers for survey in survivors])
    if silent := sorted(known - gone - {survey.node for survey in survivors}):
        names, named = ", ".join(silent), ",".join(sorted(lost.union(silent)))
        message = (
            f"no answer from {names}: a replica of shard {shard} may have moved there. If that is lost too: --lost {named}"
        )
        raise LossIncomplete(message, missing=names, shard=shard)


def _check_only_voters(shards: Sequence[ShardRecovery], sources: Sources) -> None:
    """Raise InvalidRequest unless these shards can be recovered although no node is lost."""
    if sources.ceilings is None:  # older releases refuse the record of such a recovery
        raise InvalidRequest("to recover a shard although no node is lost, restart all nodes with release 0.4")
    for each in shards:
        if each.origin is Origin.ARCHIVE:
            raise InvalidRequest(f"the archive can replace shard {each.shard} only if a node is lost: omit --archive")
        if each.origin is Origin.NOTHING or each.voters != (each.source,):
            raise InvalidRequest(f"shard {each.shard} cannot continue from an only voter: name the nodes that are lost")


def _check_lost(
    surveys: Sequence[Survey], survivors: Sequence[Survey], lost: frozenset[NodeId], begun: frozenset[NodeId]
) -> None:
    """Raise unless all nodes agree that these nodes are gone. Nodes that were barred before are not checked again."""
    for node in sorted(lost):
        if not any(node in survey.known for survey in surveys):
            raise UnknownNode(f"there is no node {node!r}")
        hearing = sorted({survey.node for survey in surveys if node in survey.heard or survey.node == node})
        if hearing and node not in begun:
            who = "it answers" if node in hearing else f"{', '.join(hearing)} hears it"
            raise NodeAlive(f"{node} is not lost: {who}", node=node)
    if not survivors:
        raise NothingSurvives("no node answers that is not said to be lost")
