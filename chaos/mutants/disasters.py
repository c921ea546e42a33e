"""Mutants of isolations, aborts and recoveries. Each names its episode or regression seed, and its checker."""

from __future__ import annotations

import dataclasses
from typing import Any

from msgspec.structs import replace

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import from_seed
from chaos.mutants.seed_filters import in_episode as _in
from chaos.sim.batch import DISASTERS
from cluster.documents.deploy.version_check import fields_dropped
from cluster.errors import ApplyHalted, LossIncomplete
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.node.core import node_metadata
from cluster.node.core.archiving.code_fetcher import ArchivedCodeFetcher
from cluster.node.core.deploy import metadata
from cluster.node.core.deploy.bundles import BundleFetch
from cluster.node.core.replicas import aborts, halts, lifecycle, quorum_recovery, registry
from cluster.node.core.replicas.archived_replicas import ArchivedReplicas
from cluster.node.core.replicas.custody import Custody
from cluster.node.core.replicas.failures import ReplicaFailures
from cluster.node.core.replicas.lifecycle import ReplicaLifecycle, Vacancy
from cluster.node.core.replicas.lost_logs import LostLogs
from cluster.node.core.replicas.retired_store import CopyRelocator
from cluster.node.core.replicas.split_cleanup import SplitCleanupGuard
from cluster.node.core.replicas.survivors import Survivors
from cluster.node.core.snapshot.history import HistoryPuller
from cluster.node.core.subsystems.network import PeerNetwork
from cluster.node.restore.planning import omissions
from cluster.node.restore.survivors import ArchiveSource
from cluster.router.routing import Router
from cluster.shard import apply_loop
from cluster.shard.apply import heals, incarnations
from cluster.shard.apply.applier import Applier
from cluster.shard.faults import parking
from cluster.shard.messages.halts import Progress
from cluster.shard.messages.ready import ReadyBuilder, RemovedItem
from cluster.shard.model import epochs
from cluster.shard.model.code import unlisted_code
from cluster.shard.model.parked import ParkedState
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.snapshot import StoredShard
from cluster.shard.proposals import expiry
from cluster.shard.recovery import omissions as recovery_omissions
from cluster.shard.recovery import planner as planner
from cluster.shard.recovery import ranges, surveys, timelines
from cluster.shard.recovery import sources as recovery_sources
from cluster.shard.recovery.plan import ShardRecovery
from cluster.shard.recovery.sources import Sources
from cluster.shard.recovery.surveys import Continuations, StoredCopy, SurvivingReplica
from cluster.shard.replica import ShardReplica
from cluster.shard.storage import shard_copy
from cluster.shard.storage.checkpoints import CheckpointStore
from cluster.shard.storage.history import erase_history
from cluster.shard.system import recoveries
from cluster.tools.admin import recovery, recovery_messages, recovery_safety
from cluster.tools.status import remedies

MUTANTS, mutant = collector()


# -- halts -------------------------------------------------------------------------------------------------------------------


@mutant(
    "an isolation assumes that a silent replica has not applied the command", _in("applied-on-lost-node"), checker="meanings"
)
def isolation_overrules_a_replica(patch: Patch) -> None:
    def survey(halt: halts._Halt, now_ms: float) -> dict[ReplicaId, Progress]:
        return {member: Progress.PROMISED if known is None else known for member, known in before(halt, now_ms).items()}

    before = patch.set(halts._Halt, "survey", survey)


@mutant("a halt does not name its command, so the operator cannot isolate it", _in("all-replicas-halt"), checker="repairs")
def halt_without_a_remedy(patch: Patch) -> None:
    def apply(applier: Applier, *arguments: Any, **options: Any) -> Any:
        try:
            return before(applier, *arguments, **options)
        except ApplyHalted as error:
            raise ApplyHalted(error.message) from error

    before = patch.set(Applier, "apply", apply)


@mutant("a replica that halts within an entry saves its documents", _in("halt-within-entry"), checker="states")
def half_an_entry_saved(patch: Patch) -> None:
    def apply(applier: Applier, index: LogIndex, payload: bytes, origins: Any, turn: ReadyBuilder, *more: Any) -> Any:
        unsaved = list(applier._cache.unsaved.values())
        try:
            return before(applier, index, payload, origins, turn, *more)
        except ApplyHalted:
            for live in unsaved:
                applier._cache.save(live, turn.batch)
            raise

    before = patch.set(Applier, "apply", apply)


@mutant("a replica saves its documents after an unexpected exception", _in("exception-within-entry"), checker="states")
def failed_replica_saved(patch: Patch) -> None:
    def stop(failures: ReplicaFailures, replica: ShardReplica) -> None:
        replica.cache.save_all(failures._turn.batch)
        before(failures, replica)

    before = patch.set(ReplicaFailures, "_stop", stop)
    patch.set(ReplicaFailures, "drop_writes", lambda failures: None)


# -- runaways ----------------------------------------------------------------------------------------------------------------


@mutant("a leader aborts a command without the promise of its predecessor", _in("finished-on-lost-leader"), checker="losses")
def acknowledged_command_aborted(patch: Patch) -> None:
    patch.set(aborts, "_leaders_since", lambda replica, query: set())


@mutant("an abort keeps the epoch although a replica has not promised", _in("finished-on-silent-follower"), checker="meanings")
def abort_keeps_the_epoch(patch: Patch) -> None:
    def isolating_entry(*arguments: Any, unsafe: bool, **options: Any) -> bytes:
        return bytes(before(*arguments, unsafe=False, **options))

    before = patch.set(aborts, "isolating_entry", isolating_entry)


@mutant("a command with an exact pin runs in a later epoch", _in("unarchived-recovery"), checker="meanings")
def exact_pin_ignored(patch: Patch) -> None:
    patch.set(incarnations, "is_stale", lambda live, pin: incarnations.has_ended(live, pin[0]))


@mutant("a parked document forgets the commands that are not in its checkpoint", _in("runaway"), checker="losses")
def unsaved_commands_parked_away(patch: Patch) -> None:
    def park(cache: DocumentCache, parked: ParkedState) -> None:
        before(cache, parked)
        parked.next_index = parked.command.entry

    before = patch.set(DocumentCache, "park", park)


@mutant("a parked document blocks its whole shard", _in("runaway-without-leader"), checker="repairs")
def parked_document_blocks_its_shard(patch: Patch) -> None:
    def apply_some(replica: ShardReplica, *arguments: Any) -> bool:
        return not replica.cache.parked and bool(before(replica, *arguments))

    before = patch.set(apply_loop, "_apply_some", apply_some)
    waits = patch.set(ShardReplica, "apply_waits", property(lambda replica: not replica.cache.parked and waits.fget(replica)))


@mutant("a parked document keeps waiting after its command was aborted", _in("runaway"), checker="repairs")
def parked_after_its_abort(patch: Patch) -> None:
    patch.set(parking, "is_decided", lambda replica, parked: False)


# -- recoveries --------------------------------------------------------------------------------------------------------------


@mutant("a recovery counts a replica that has stopped voting towards the quorum", _in("silent-voter"), checker="repairs")
def silent_voter_counts(patch: Patch) -> None:
    def has_quorum(sources: Sources, shard: ShardId) -> bool:
        try:
            return bool(before(sources, shard))
        except LossIncomplete:
            return True

    before = patch.set(Sources, "has_quorum", has_quorum)


@mutant("a recovery ignores a silent node that is no known voter", _in("silent-newer-replica"), checker="losses")
def silent_node_ignored(patch: Patch) -> None:
    patch.set(planner, "_check_all_answer", lambda *_: None)
    patch.set(metadata, "missed_recovery", lambda *_: None)  # or the node would stop


@mutant("a shard is recovered although its other voters can elect a leader", _in("majority-behind-split"), checker="losses")
def electors_ignored(patch: Patch) -> None:
    patch.set(planner, "_check_no_election", lambda *_: None)
    patch.set(quorum_recovery.QuorumRecovery, "could_outlive_plan", lambda *_: False)  # or the late voters would count as lost


@mutant("an empty replica votes in a timeline that a recovery has ended", _in("empty-voter-elects"), checker="losses")
def empty_replica_votes(patch: Patch) -> None:
    patch.set(quorum_recovery.QuorumRecovery, "withholds_vote", lambda *_: False)


@mutant("fencing another node forgets the timelines that earlier plans ended", _in("empty-voter-after-fence"), checker="losses")
def ended_lines_forgotten(patch: Patch) -> None:
    def bar(own: quorum_recovery.QuorumRecovery, nodes: frozenset[NodeId], *plan: Any) -> None:
        if not nodes <= own._barred:
            own._ended_lines = {}
        original(own, nodes, *plan)

    original = patch.set(quorum_recovery.QuorumRecovery, "bar", bar)


@mutant("a plan ends only the timeline of its source", _in("later-line-readable-again"), checker="losses")
def later_lines_not_ended(patch: Patch) -> None:
    def bar(own: quorum_recovery.QuorumRecovery, nodes: frozenset[NodeId], continuations: Any, line: int) -> None:
        original(own, nodes, continuations, line)
        own._ended_lines |= {each.shard: each.extent.line for each in continuations}
        node_metadata.remember_ended_lines(own._turn.batch, own._ended_lines)

    original = patch.set(quorum_recovery.QuorumRecovery, "bar", bar)


def _destroy_when_retired(patch: Patch) -> None:
    """Otherwise a wrong removal only retires the replica, and nothing is lost."""

    def retire(custody: Custody, shard: ShardId, term: Term, why: str) -> None:
        before(custody, shard, term, why)
        custody._aside.destroy(shard)

    before = patch.set(Custody, "retire", retire)


@mutant("a loaded replica notifies the survivors that they were removed", _in("survivor-beside-loaded-base"), checker="losses")
def loaded_replica_removes_peers(patch: Patch) -> None:
    def removal_of(teller: ShardReplica, replica: Any, node: NodeId) -> Any:
        raft = teller.raft
        if raft.configuration.loaded:
            return RemovedItem(teller.id, replica, raft.committed_configured_index, raft.term, NodeId(""))
        return original(teller, replica, node)

    original = patch.set(lifecycle, "removal_of", removal_of)
    _destroy_when_retired(patch)


@mutant("a parent's later timeline hides a grandchild's copy", _in("grandchild-behind-recovered-parent"), checker="losses")
def ceded_range_ranked_by_later_line(patch: Patch) -> None:
    patch.set(surveys, "line_at", lambda at, line, splits: line)


@mutant("a parent cedes a range to the child that it has replaced", _in("abandoned-child-with-quorum"), checker="losses")
def abandoned_child_takes_range_back(patch: Patch) -> None:
    patch.set(ranges, "check_not_abandoned", lambda *_: None)
    patch.set(metadata, "missed_recovery", lambda *_: None)  # otherwise the child's node stops itself


@mutant("a quorum in an abandoned timeline outranks the archive", _in("abandoned-timeline-with-quorum"), checker="losses")
def abandoned_quorum_trusted(patch: Patch) -> None:
    patch.set(ranges, "check_not_abandoned", lambda *_: None)


@mutant("only a copy can show that a timeline is abandoned", _in("abandoned-timeline-without-archive"), checker="losses")
def missed_recovery_overlooked(patch: Patch) -> None:
    patch.set(timelines, "_missed_recoveries", lambda *_: ())


@mutant("a late survivor is not compared with the archive", _in("abandoned-child-responds-late"), checker="losses")
def late_survivor_not_compared(patch: Patch) -> None:
    patch.set(recovery.Recovery, "_check_compared", lambda _: None)


@mutant("a log cut off at its fork outranks a child", _in("corrupt-cession-hides-archived-child"), checker="losses")
def hidden_cession_overlooked(patch: Patch) -> None:
    patch.set(surveys.SurvivingReplica, "with_hidden_cessions", lambda replica, starts, start: replica)


@mutant("a plan omits an ancestor's archived log", _in("baseless-log-ahead-of-unapplied-cession"), checker="losses")
def archived_ancestor_unnamed(patch: Patch) -> None:
    patch.set(recovery_omissions, "_warned_of_ancestors", lambda sources, order: order)


@mutant("a snapshot deletes a split-off range without a reserve", _in("snapshot-over-lost-child"), checker="copies")
def snapshot_narrows_freely(patch: Patch) -> None:
    patch.set(SplitCleanupGuard, "may_drop", lambda *_: True)


@mutant("a learner deletes a split-off range without a reserve", _in("learner-splits-off-lost-child"), checker="losses")
def learner_narrows_freely(patch: Patch) -> None:
    snapshot_narrows_freely(patch)


@mutant("a node that no recovery has surveyed joins the recovered cluster", _in("unknown-node-returns"), checker="losses")
def unsurveyed_node_joins(patch: Patch) -> None:
    patch.set(metadata, "missed_recovery", lambda *_: None)


@mutant("a recovery does not name the newer copy on a late node", _in("unknown-node-between-rounds"), checker="losses")
def late_copy_not_named(patch: Patch) -> None:
    patch.set(planner, "_superseded", lambda *_: ())


@mutant(
    "a round ignores a node that has just responded, which then stops", _in("unknown-node-within-round"), checker="processes"
)
def late_source_ignored(patch: Patch) -> None:
    async def run_round(work: recovery.Recovery, *arguments: Any) -> Any:
        work._barring.add("n4")  # the episode's late node
        return await before(work, *arguments)

    before = patch.set(recovery.Recovery, "_run_round", run_round)
    patch.set(recovery, "_ranges_of", lambda plan: ())


@mutant("a second recovery replaces copies that the first missed", _in("unknown-node-in-next-recovery"), checker="losses")
def earlier_recovery_forgotten(patch: Patch) -> None:
    patch.set(planner, "_has_ended", lambda *_: False)


@mutant("the advice to stop a node omits its other shards", _in("stopped-with-another-shard"), checker="losses")
def cost_of_stopping_omitted(patch: Patch) -> None:
    patch.set(Sources, "_serves_without", lambda *_: True)


@mutant("a serving parent excuses the last copy of its child", _in("stopping-last-copy-of-lost-child"), checker="losses")
def wider_copy_excused(patch: Patch) -> None:
    patch.set(Sources, "_unserved", lambda sources, copy, nodes: {copy.shard} if copy.stopped else set())


@mutant("a lagging replica is trusted to apply its split", _in("full-disk-hides-lost-child"), checker="repairs")
def lagging_replica_hides_child(patch: Patch) -> None:
    def skip(walk: ranges._RangeSweep, shard: ShardId, at: int) -> Any:
        return max(before(walk, shard, at), *[each.end for each in walk._sources.replicas(shard).values()])

    before = patch.set(ranges._RangeSweep, "_skip", skip)


@mutant("one checkpoint counts as a whole log", _in("checkpoint-hides-archived-parent"), checker="losses")
def checkpoint_hides_archive(patch: Patch) -> None:
    patch.set(recovery_sources, "_improves_on", lambda copy, found: copy.exceeds(found.continuation))
    patch.set(recovery_omissions, "_warned_of_ancestors", lambda sources, order: order)  # that check would name the archive


@mutant("a lagging replica counts as a substitute for a stopped one", _in("blocked-on-both-survivors"), checker="losses")
def any_copy_is_a_substitute(patch: Patch) -> None:
    patch.set(recovery_sources, "_can_replace", lambda *_: True)


@mutant("an outvoted survivor wins a tie with an intact one", _in("outvoted-beside-intact"), checker="archives")
def outvoted_source_preferred(patch: Patch) -> None:
    patch.set(recovery_sources, "_outvoted", lambda replica: set())


@mutant("a recovery silently switches to an outvoted source", _in("outvoted-second-source"), checker="losses")
def outvoted_source_not_announced(patch: Patch) -> None:
    def warned(order: ShardRecovery, caution: str, *losses: str) -> Any:
        return before(order, caution)

    before = patch.set(ShardRecovery, "warned", warned)


@mutant("a node does not register again when a peer falls silent", _in("two-unregistered-survivors"), checker="repairs")
def silent_peer_not_asked(patch: Patch) -> None:
    patch.set(PeerNetwork, "unanswering", property(lambda network: network._context.connected - network.heartbeats.identified))


@mutant("a survivor from before a split keeps the range of the new shard", _in("missed-split"), checker="owners")
def survivor_cedes_nothing(patch: Patch) -> None:
    patch.set(ranges._RangeSweep, "_cede", lambda walk, child, at, *, creates: None)


@mutant("after a recovery, a split reuses the id of a shard that was lost", _in("lost-split"), checker="meanings")
def shard_id_reused(patch: Patch) -> None:
    def above(now: Any, request: recoveries.Recover) -> Any:
        return before(now, replace(request, next_shard=0))

    before = patch.set(recoveries, "_above", above)


@mutant("a recovery skips more shard ids than the next one accounts for", _in("shard-id-after-recoveries"), checker="meanings")
def shard_ids_skipped_twice(patch: Patch) -> None:
    def next_block(sources: Sources, *arguments: Any) -> Any:
        return before(sources, *arguments) + sources.next_shard // planner.SHARD_IDS_SKIPPED * planner.SHARD_IDS_SKIPPED

    before = patch.set(planner, "_next_block", next_block)


@mutant("documents keep their epochs after a recovery has lost commands", _in("unarchived-recovery"), checker="meanings")
def recovery_keeps_epochs(patch: Patch) -> None:
    patch.set(epochs, "epoch_after", lambda stands, lineage: stands.epoch)


@mutant("new shard IDs ignore the bound that an earlier recovery recorded", from_seed(DISASTERS, 7867091), checker="meanings")
def shard_id_block_reused(patch: Patch) -> None:
    def next_block(sources: Sources, survivors: Any, lost: frozenset[NodeId], begun: frozenset[NodeId]) -> int:
        highest = max([*sources.holders, *sources.starts, *sources._replicas, *sources.archived], default=0)
        return max(highest // planner.SHARD_IDS_SKIPPED + 1, len(lost | begun)) * planner.SHARD_IDS_SKIPPED

    patch.set(planner, "_next_block", next_block)


@mutant("a node keeps routing to the child of a split that a recovery has lost", _in("route-to-lost-child"), checker="repairs")
def lost_split_still_routed(patch: Patch) -> None:
    patch.set(Router, "reset", lambda router, shard_map: None)


@mutant("code that only lost nodes had is not fetched from the archive", _in("survivor-without-code"), checker="repairs")
def lost_code_not_fetched(patch: Patch) -> None:
    patch.set(ArchivedCodeFetcher, "tick", lambda part, now_ms: None)


@mutant("a recovery leaves the code of its entries in the archive", _in("archive-lost-with-code"), checker="repairs")
def archived_code_not_sent(patch: Patch) -> None:
    patch.set(BundleFetch, "install", lambda fetch, part, earlier, batch: None)


@mutant("`moot status` does not report code that no node has", _in("vanished-code"), checker="repairs")
def lost_code_unreported(patch: Patch) -> None:
    patch.set(BundleFetch, "find_lost", lambda fetch, peers: [])


@mutant("a document expires although it cannot get its space's newer code", _in("withdrawn-expiry"), checker="losses")
def unlisted_code_expires(patch: Patch) -> None:
    patch.set(expiry, "_cannot_upgrade", lambda live, space: False)


@mutant("an upgrade from a lost deployment drops fields", _in("withdrawn-expiry"), checker="losses")
def unlisted_code_loses_fields(patch: Patch) -> None:
    patch.set(unlisted_code, "keeps_values", lambda before, after: True)


@mutant("an upgrade from a lost deployment resets a field whose type has changed", _in("withdrawn-expiry"), checker="losses")
def unlisted_code_resets_field(patch: Patch) -> None:
    patch.set(unlisted_code, "keeps_values", lambda before, after: not fields_dropped(before, after))


def _trust_the_plan(patch: Patch) -> None:
    """Otherwise the nodes refuse a plan that erases more than it says, and nothing is lost."""
    patch.set(Survivors, "check_covered", lambda survivors, continuations: None)


@mutant("a recovery overlooks a replica that has lost its log", _in("survivor-without-log"), checker="repairs")
def lost_log_overlooked(patch: Patch) -> None:
    patch.set(LostLogs, "salvage", lambda lost_logs, shard: None)


@mutant("a node erases the files of a replica that waits for a recovery", _in("file-of-lost-log"), checker="copies")
def files_of_lost_log_erased(patch: Patch) -> None:
    patch.set(registry.ReplicaRegistry, "has_unsettled", lambda replicas: False)


@mutant("a recovered replica is abandoned because of one corrupt entry", _in("damage-found-by-recovery"), checker="repairs")
def only_voter_given_up(patch: Patch) -> None:
    patch.set(LostLogs, "salvage", lambda lost_logs, shard: None)


@mutant("a recovery continues from a survivor without reading its checkpoints", _in("unread-damaged-record"), checker="repairs")
def records_of_source_unread(patch: Patch) -> None:
    patch.set(Survivors, "verify", lambda survivors, shard, after, now_ms: b"")


@mutant("a recovery sees no other copy in a parent shard", _in("damaged-child-beside-parent"), checker="repairs")
def copy_in_parent_overlooked(patch: Patch) -> None:
    def displacing(plan: Any, surveys: Any, archived: Any) -> Any:
        return before(plan, (), archived)

    before = patch.set(recovery, "displacing_survivors", displacing)


@mutant("a recovery erases the other survivors at once", _in("source-lost-after-recovery"), checker="copies")
def other_survivors_erased(patch: Patch) -> None:
    _destroy_when_retired(patch)


@mutant("a node erases its reserve when it is invited to the shard", _in("source-lost-during-rebuild"), checker="copies")
def reserve_erased_at_invitation(patch: Patch) -> None:
    patch.set(CopyRelocator, "set_aside", lambda aside, record, **_: aside.destroy(record.shard.shard))


@mutant("a recovery erases a learner without a configuration at once", _in("source-lost-beside-learner"), checker="copies")
def unconfigured_learner_erased(patch: Patch) -> None:
    for module in (registry, lifecycle):
        patch.set(module, "is_empty", lambda replica: not replica.raft.configuration.voters)


@mutant("a later round replaces the confirmed source with a base", _in("base-after-confirmation"), checker="losses")
def unconfirmed_base_loaded(patch: Patch) -> None:
    patch.set(ShardRecovery, "deletes_history_of", lambda order, other: False)


@mutant("a stopped replica is not compared with the archive", _in("foreign-archive-lost-log"), checker="losses")
def evidence_of_stopped_replica_ignored(patch: Patch) -> None:
    patch.set(Survivors, "salvages", lambda survivors: {})


@mutant("a recovery overlooks the reserves of a shard that has its quorum", _in("reserve-not-invited"), checker="losses")
def reserve_of_live_shard_overlooked(patch: Patch) -> None:
    patch.set(Sources, "newer_reserve", lambda *arguments: None)
    patch.set(Continuations, "losing", lambda *arguments: iter(()))


@mutant("a recovery prefers the archive to a newer reserve of the parent", _in("reserve-ahead-of-archive"), checker="losses")
def archive_preferred_to_reserve(patch: Patch) -> None:
    patch.set(StoredCopy, "exceeds", lambda *arguments: False)


@mutant("a recovery ignores command history when it compares copies", _in("source-without-history"), checker="losses")
def history_of_older_copy_ignored(patch: Patch) -> None:
    patch.set(StoredCopy, "has_history_for", lambda *arguments: False)


@mutant("a recovery compares command history only within a shard", _in("child-without-history"), checker="losses")
def history_of_parent_ignored(patch: Patch) -> None:
    has = StoredCopy.has_history_for
    patch.set(StoredCopy, "has_history_for", lambda copy, source: copy.replica.shard == source.shard and has(copy, source))


@mutant("a history with a gap is not copied", _in("move-after-history-gap"), checker="losses")
def partial_history_refused(patch: Patch) -> None:
    patch.set(HistoryPuller, "_on_offer", lambda puller, search, offered, now_ms, turn: puller._refused(search, now_ms))


@mutant("a recovery interrupts a history handover", _in("recovery-during-handover"), checker="losses")
def handover_interrupted(patch: Patch) -> None:
    patch.set(registry.ReplicaRegistry, "is_in_handover", lambda replicas, shard: False)


@mutant("a base deletes history that a child has yet to inherit", _in("base-during-handover"), checker="losses")
def handover_erased_by_base(patch: Patch) -> None:
    patch.set(StoredShard, "erase_own_history", lambda stored, shard, end, batch: erase_history(shard, batch))


@mutant("a base is installed after another command has discarded it", _in("base-from-two-commands"), checker="losses")
def base_unchecked(patch: Patch) -> None:
    patch.set(ArchivedReplicas, "_receiving", lambda loader, order, now_ms: loader._replica(order.shard, order.vacated, now_ms))


@mutant("a base is loaded into a replica whose writes are dropped", _in("base-over-failed-replica"), checker="copies")
def base_dropped(patch: Patch) -> None:
    patch.set(ArchivedReplicas, "_receiving", lambda loader, order, now_ms: loader._replica(order.shard, order.vacated, now_ms))
    patch.set(quorum_recovery.QuorumRecovery, "restart_failed", lambda recovery, shard: False)
    patch.set(quorum_recovery.QuorumRecovery, "preserve", lambda *_, **__: None)  # it reopens the replica too


@mutant("a parent that has yet to cede a range outranks its child", _in("cession-behind-halt"), checker="losses")
def ceded_range_in_new_line(patch: Patch) -> None:
    for module in (ranges, timelines, surveys):
        patch.set(module, "line_at", lambda at, line, splits: line)


@mutant("a base is cut to the range of the replica that it replaces", _in("base-over-empty-parent"), checker="losses")
def base_cut_to_old_range(patch: Patch) -> None:
    write = StoredShard.write
    patch.set(StoredShard, "write", lambda *arguments, **_: write(*arguments))


@mutant("an empty replica of an abandoned child remains", _in("base-beside-empty-child"), checker="repairs")
def empty_child_kept(patch: Patch) -> None:
    patch.set(quorum_recovery.QuorumRecovery, "_remove_abandoned", lambda recovery, continuations: None)


@mutant("a reserve of an abandoned child narrows its parent", _in("reserve-of-abandoned-child"), checker="repairs")
def parent_narrowed_by_reserve(patch: Patch) -> None:
    patch.set(registry, "skips_terms", lambda earlier, later: False)


@mutant("a copy with an unreadable log is ranked by its length", _in("later-line-hidden"), checker="losses")
def unreadable_log_ranked(patch: Patch) -> None:
    convert = recovery_messages._replica
    patch.set(recovery_messages, "_replica", lambda each: dataclasses.replace(convert(each), log_unreadable=False))


@mutant("a reserve of the child blocks a repeated split", _in("split-over-corrupt-reserve"), checker="repairs")
def reserve_blocks_split(patch: Patch) -> None:
    def vacate(lifecycle: ReplicaLifecycle, shard: ShardId) -> Vacancy:
        return Vacancy.PENDING if shard in lifecycle._held.reserves else Vacancy.FREE

    patch.set(ReplicaLifecycle, "vacate", vacate)


@mutant("a split writes over a child that has lost its log", _in("split-over-lost-child"), checker="losses")
def lost_child_overwritten(patch: Patch) -> None:
    def vacate(lifecycle: ReplicaLifecycle, shard: ShardId) -> Any:
        return Vacancy.FREE if shard in lifecycle._held.lost else before(lifecycle, shard)

    before = patch.set(ReplicaLifecycle, "vacate", vacate)


@mutant("corruption hides the timeline of a copy", _in("reserve-of-unknown-line"), checker="losses")
def line_of_corrupt_copy_unknown(patch: Patch) -> None:
    patch.set(SurvivingReplica, "may_hide_line", False)


@mutant("a survivor deletes a ceded range that has only one other copy", _in("ceded-range-lost"), checker="copies")
def ceded_range_erased(patch: Patch) -> None:
    patch.set(quorum_recovery.QuorumRecovery, "preserve", lambda *_, **__: None)


@mutant("an idle shard does not correct a shard map that a recovery has reverted", _in("ceded-range-lost"), checker="repairs")
def reverted_map_not_corrected(patch: Patch) -> None:
    patch.set(ReplicaLifecycle, "_check_reported", lambda *arguments: None)


@mutant("a halted survivor counts only up to its halt", _in("halted-before-split"), checker="losses")
def entries_after_halt_ignored(patch: Patch) -> None:
    patch.set(ShardRecovery, "reach", ShardRecovery.recency)
    patch.set(ShardRecovery, "reach_at", lambda order, at: order.recency)
    _trust_the_plan(patch)


@mutant("a recovery silently stops at a corrupt object of the archive", _in("damaged-log-object"), checker="losses")
def damaged_object_ends_the_log(patch: Patch) -> None:
    patch.set(ArchiveSource, "hidden_entries", lambda *arguments: iter(()))


@mutant("a recovery offloads a survivor's documents although their pack is corrupt", _in("damaged-pack"), checker="losses")
def damaged_pack_trusted(patch: Patch) -> None:
    patch.set(recovery, "endangered_documents", lambda *arguments: iter(()))


@mutant("the archive replaces a survivor that has the last copy of another range", _in("named-shard"), checker="losses")
def unnamed_range_stranded(patch: Patch) -> None:
    patch.set(ranges, "_endangered_copies", lambda *arguments: ())
    _trust_the_plan(patch)


@mutant("`moot status` trusts a shard map that is missing the last moves", _in("unreported-moves"), checker="repairs")
def outdated_map_believed(patch: Patch) -> None:
    patch.set(remedies, "for_leaderless", lambda model, shards: "an election takes seconds")


@mutant("a recovery trusts a shard map that lags behind the log of shard 0", _in("split-behind-the-map"), checker="repairs")
def ranges_planned_once(patch: Patch) -> None:
    patch.set(recovery, "_ranges_of", lambda plan: ())


@mutant(
    "a recovery ignores the archived upper half of a split that it has missed", _in("replaced-before-split"), checker="losses"
)
def archived_child_ignored(patch: Patch) -> None:
    def histories(sources: Sources, shard: ShardId, start: int) -> Any:
        is_restore = not sources.lost
        return before(sources, shard, start) if is_restore or start == 0 else []

    before = patch.set(Sources, "_histories", histories)


@mutant("a survivor cedes a range before its replacement is loaded", _in("archive-lost-after-cession"), checker="losses")
def range_ceded_before_loading(patch: Patch) -> None:
    patch.set(ShardRecovery, "may_create", lambda parent, child: True)


@mutant("a plan guesses that a log has a split if the survivor has an heir", _in("cession-beside-heir"), checker="losses")
def split_guessed(patch: Patch) -> None:
    patch.set(ShardRecovery, "may_create", lambda parent, child: any(each.creates for each in parent.cessions))


@mutant("the learner of an only voter counts as loaded from the archive", _in("learner-of-only-voter"), checker="safety_copies")
def learner_taken_for_loaded(patch: Patch) -> None:
    def surveyed(survivors: Survivors) -> Any:
        return tuple([dataclasses.replace(each, loaded=len(each.voters) == 1) for each in before(survivors)])

    before = patch.set(Survivors, "surveyed", surveyed)


@mutant("a replica is opened although its checkpoints are ahead of its log", _in("only-voter-loses-tail"), checker="meanings")
def lost_tail_not_noticed(patch: Patch) -> None:
    patch.set(CheckpointStore, "newest_saved", lambda records: 0)


@mutant("the empty entries with which a recovery pads a log are archived", _in("padded-log"), checker="states")
def padding_archived(patch: Patch) -> None:
    patch.set(quorum_recovery, "_inherited", lambda replica: replica.raft.commit_index)


@mutant("a new timeline relies on its parent for entries that were not committed", _in("cut-before-fork"), checker="states")
def uncommitted_entries_inherited(patch: Patch) -> None:
    patch.set(quorum_recovery, "_inherited", lambda replica: replica.raft.last_index)


@mutant("a second recovery reuses the safety copy of the first", _in("source-lost-after-recovery"), checker="safety_copies")
def stale_safety_copy_reused(patch: Patch) -> None:
    patch.set(recovery_safety, "_token", lambda survey, plan: 0)


@mutant("a child's index is compared with its parent's later log", _in("corrupt-reserve-behind-busy-parent"), checker="losses")
def child_compared_by_index(patch: Patch) -> None:
    def exceeds(copy: StoredCopy, source: Any) -> Any:
        return copy.replica.has_more_than(source.extent) if copy.replica.shard == source.shard else before(copy, source)

    before = patch.set(StoredCopy, "exceeds", exceeds)


@mutant("a loaded child hides its parent's newer replica", _in("late-parent-beside-loaded-child"), checker="losses")
def child_contains_every_ancestor(patch: Patch) -> None:
    patch.set(StoredCopy, "_is_ahead_of_descendant", lambda *_: False)


@mutant("`--shard` leaves out a child whose range the named shard cedes", _in("named-parent"), checker="losses")
def ceded_child_left_out(patch: Patch) -> None:
    def planned(work: recovery.Recovery, *arguments: Any) -> Any:
        plan = before(work, *arguments)
        return dataclasses.replace(
            plan, shards=tuple([each for each in plan.shards if not work._only or each.shard in work._only])
        )

    before = patch.set(recovery.Recovery, "_planned", planned)


@mutant("a recovery ignores an archived child whose split no source has", _in("orphaned-child"), checker="losses")
def orphaned_child_ignored(patch: Patch) -> None:
    patch.set(ranges._RangeSweep, "_until_newer", lambda walk, found, end: end)


@mutant("a replica forgets that it has rejected a heal", _in("uninformed-survivor"), checker="archives")
def refused_heal_forgotten(patch: Patch) -> None:
    patch.set(heals, "note_refusals", lambda *arguments: None)


@mutant("an invitation erases a replica that has lost its log", _in("lost-log-awaits-snapshot"), checker="copies")
def lost_copy_erased_for_replacement(patch: Patch) -> None:
    patch.set(LostLogs, "has_data", lambda logs, shard: False)


@mutant("an unreadable log block makes a reserve unusable", _in("unreadable-log-awaits-snapshot"), checker="losses")
def hole_in_log_condemns_reserve(patch: Patch) -> None:
    patch.set(shard_copy, "_ends_intact", lambda engine, prefix: False)


@mutant("a restore ignores how much an earlier restore kept", _in("restored-log-partly-shipped"), checker="losses")
def earlier_restore_ignored(patch: Patch) -> None:
    patch.set(omissions, "short_of_records", lambda *arguments: {})


@mutant("a guard relies on a cession that is only presumed", _in("abandoned-child-beside-short-log"), checker="losses")
def presumed_cession_trusted(patch: Patch) -> None:
    patch.set(Sources, "possible_owners", lambda sources, at: [each.replica for each in sources.copies_at[at]])
