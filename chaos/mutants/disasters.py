"""Planted bugs that only disasters show. Each names its episode, and the checker that must find it there."""

from __future__ import annotations

import dataclasses
import math
from typing import Any

from msgspec.structs import replace

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.reach import Reach
from chaos.sim.batch import SCRIPTED
from cluster.archive import packs
from cluster.errors import ApplyHalted, LossIncomplete
from cluster.ids import LogIndex, ReplicaId, ShardId
from cluster.node import retention
from cluster.node.base_checks import BaseChecks
from cluster.overview import findings, recovery, recovery_messages
from cluster.placement import recovery as planner
from cluster.placement import recovery_ranges
from cluster.placement.recovery_plan import ShardRecovery
from cluster.placement.recovery_sources import Sources
from cluster.pump.archiving.archiver import Archiver
from cluster.pump.archiving.audit import Auditor
from cluster.pump.archiving.files import FileShipper
from cluster.pump.archiving.identity import ArchiveIdentity
from cluster.pump.archiving.logs import LogObject
from cluster.pump.archiving.lost_code import LostCode
from cluster.pump.archiving.lost_packs import LostPacks
from cluster.pump.archiving.ownership import Ownership
from cluster.pump.archiving.scrub import Scrubber
from cluster.pump.deploy import decisions
from cluster.pump.replicas import aborts, halts, quorum_recovery
from cluster.pump.replicas.failures import ReplicaFailures
from cluster.pump.replicas.lost_logs import LostLogs
from cluster.pump.replicas.survivors import Survivors
from cluster.raft.lineage import Lineage
from cluster.restore import consistency, erased, fallback, past, restore
from cluster.restore.cut import Cut
from cluster.restore.decisions import SystemDocument
from cluster.restore.survivors import ArchiveSource
from cluster.shard import applying
from cluster.shard.apply import heals
from cluster.shard.apply.applier import Applier
from cluster.shard.archived import Archived, LogHold
from cluster.shard.messages.halts import Progress
from cluster.shard.messages.turn import Turn
from cluster.shard.model.parked import Parked
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.replica import ShardReplica
from cluster.shard.system import recoveries
from cluster.storage.records import RecordStore

MUTANTS, mutant = collector()


def _in(episode: str) -> Reach:
    return Reach(f"episode {episode}", lambda scenario: True, SCRIPTED[episode])


# -- halts -------------------------------------------------------------------------------------------------------------------


@mutant("an isolation assumes that a silent replica has not applied the command", _in("applied-on-lost-node"), checker="losses")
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
    def apply(applier: Applier, index: LogIndex, payload: bytes, origins: Any, turn: Turn, *more: Any) -> Any:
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


@mutant("a parked document forgets the commands that its record lacks", _in("runaway"), checker="losses")
def unsaved_commands_parked_away(patch: Patch) -> None:
    def park(cache: DocumentCache, parked: Parked) -> None:
        before(cache, parked)
        parked.next_index = parked.command.entry

    before = patch.set(DocumentCache, "park", park)


@mutant("a parked document holds up its whole shard", _in("runaway-without-leader"), checker="repairs")
def parked_document_blocks_its_shard(patch: Patch) -> None:
    def apply_some(replica: ShardReplica, *arguments: Any) -> bool:
        return not replica.cache.parked and bool(before(replica, *arguments))

    before = patch.set(applying, "_apply_some", apply_some)
    waits = patch.set(ShardReplica, "apply_waits", property(lambda replica: not replica.cache.parked and waits.fget(replica)))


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
    patch.set(decisions, "missed_recovery", lambda *_: None)  # or the node would stop


@mutant("a node that no recovery has surveyed joins the recovered cluster", _in("unknown-node-returns"), checker="losses")
def unsurveyed_node_joins(patch: Patch) -> None:
    patch.set(decisions, "missed_recovery", lambda *_: None)


@mutant("a survivor from before a split keeps the range of the new shard", _in("missed-split"), checker="owners")
def survivor_cedes_nothing(patch: Patch) -> None:
    patch.set(recovery_ranges._Walk, "_cede", lambda walk, child, at, *, creates: None)


@mutant("after a recovery, a split reuses the id of a shard that was lost", _in("lost-split"), checker="meanings")
def shard_id_reused(patch: Patch) -> None:
    def above(now: Any, request: recoveries.Recover) -> Any:
        return before(now, replace(request, next_shard=0))

    before = patch.set(recoveries, "_above", above)


@mutant("code that only lost nodes had is not fetched from the archive", _in("lost-code"), checker="repairs")
def lost_code_not_fetched(patch: Patch) -> None:
    patch.set(LostCode, "tick", lambda part, now_ms: None)


@mutant("a recovery ignores survivors that cannot serve, however much they have", _in("unwell-survivor"), checker="losses")
def unwell_survivor_ignored(patch: Patch) -> None:
    def surveyed(survivors: Survivors) -> Any:
        return tuple([each for each in before(survivors) if not each.unwell])

    before = patch.set(Survivors, "surveyed", surveyed)
    _trust_the_plan(patch)


def _trust_the_plan(patch: Patch) -> None:
    """Otherwise the nodes refuse a plan that erases more than it says, and nothing is lost."""
    patch.set(Survivors, "check_covered", lambda survivors, continuations: None)


@mutant("a recovery overlooks a replica that has lost its log", _in("survivor-without-log"), checker="losses")
def lost_log_overlooked(patch: Patch) -> None:
    patch.set(LostLogs, "salvage", lambda lost_logs, shard: None)


@mutant("a recovered replica is given up for one damaged entry", _in("damage-found-by-recovery"), checker="losses")
def only_voter_given_up(patch: Patch) -> None:
    patch.set(LostLogs, "salvage", lambda lost_logs, shard: None)


@mutant("a halted survivor counts only up to its halt", _in("halted-before-split"), checker="losses")
def entries_after_halt_ignored(patch: Patch) -> None:
    patch.set(ShardRecovery, "reach", ShardRecovery.recency)
    _trust_the_plan(patch)


@mutant("a recovery silently stops at a damaged object of the archive", _in("damaged-log-object"), checker="losses")
def damaged_object_ends_the_log(patch: Patch) -> None:
    patch.set(ArchiveSource, "hidden_entries", lambda *arguments: iter(()))


@mutant("a recovery shelves a survivor's documents although their pack is damaged", _in("damaged-pack"), checker="losses")
def damaged_pack_trusted(patch: Patch) -> None:
    patch.set(recovery, "endangered_documents", lambda *arguments: iter(()))


@mutant("the archive replaces a survivor that has the last copy of another range", _in("named-shard"), checker="losses")
def unnamed_range_stranded(patch: Patch) -> None:
    patch.set(recovery_ranges, "_endangered_copies", lambda *arguments: ())
    _trust_the_plan(patch)


@mutant("a range is given up while a recovered shard has yet to split it off", _in("pending-cession"), checker="losses")
def pending_cession_given_up(patch: Patch) -> None:
    def skip(walk: recovery_ranges._Walk, shard: ShardId, at: int) -> Any:
        end = before(walk, shard, at)
        walk._furthest = 0, shard
        return end

    before = patch.set(recovery_ranges._Walk, "_skip", skip)
    patch.set(recovery_ranges, "_endangered_copies", lambda *arguments: ())  # that check would refuse the plan too


@mutant("`moot status` believes a shard map that lacks the last moves", _in("unreported-moves"), checker="repairs")
def outdated_map_believed(patch: Patch) -> None:
    patch.set(findings, "_without_leader", lambda data: "an election takes seconds")


@mutant("a recovery trusts a shard map that lags behind the log of shard 0", _in("split-behind-the-map"), checker="repairs")
def ranges_planned_once(patch: Patch) -> None:
    patch.set(recovery, "_ranges_of", lambda plan: ())


@mutant(
    "a recovery ignores the archived upper half of a split that it has missed", _in("replaced-before-split"), checker="losses"
)
def archived_child_ignored(patch: Patch) -> None:
    def histories(sources: Sources, shard: ShardId, start: int) -> Any:
        is_restore = not sources._lost
        return before(sources, shard, start) if is_restore or start == 0 else []

    before = patch.set(Sources, "_histories", histories)


@mutant("a survivor cedes a range before its replacement is loaded", _in("archive-lost-after-cession"), checker="losses")
def range_ceded_before_loading(patch: Patch) -> None:
    patch.set(ShardRecovery, "may_create", lambda parent, child: True)


@mutant("a plan guesses that a log has a split if the survivor has an heir", _in("cession-beside-heir"), checker="losses")
def split_guessed(patch: Patch) -> None:
    patch.set(ShardRecovery, "may_create", lambda parent, child: any(each.creates for each in parent.cessions))


@mutant("the learner of an only voter counts as loaded from the archive", _in("learner-of-only-voter"), checker="losses")
def learner_taken_for_loaded(patch: Patch) -> None:
    def surveyed(survivors: Survivors) -> Any:
        return tuple([dataclasses.replace(each, loaded=len(each.voters) == 1) for each in before(survivors)])

    before = patch.set(Survivors, "surveyed", surveyed)


@mutant("a replica is opened although its records are ahead of its log", _in("only-voter-loses-tail"), checker="meanings")
def lost_tail_not_noticed(patch: Patch) -> None:
    patch.set(RecordStore, "newest_saved", lambda records: 0)


@mutant("the empty entries with which a recovery pads a log are archived", _in("padded-log"), checker="states")
def padding_archived(patch: Patch) -> None:
    patch.set(quorum_recovery, "_inherited", lambda replica: replica.raft.commit_index)


@mutant("a new line counts on its parent for entries that were not committed", _in("cut-before-fork"), checker="states")
def uncommitted_entries_inherited(patch: Patch) -> None:
    patch.set(quorum_recovery, "_inherited", lambda replica: replica.raft.last_index)


@mutant("a base replaces a survivor before the entries after it arrive", _in("archive-lost-after-base"), checker="losses")
def base_installed_alone(patch: Patch) -> None:
    patch.set(recovery_messages, "_needs_staging", lambda order: False)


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
    patch.set(recovery_ranges._Walk, "_until_newer", lambda walk, found, end: end)


@mutant("a replica forgets that it has refused a heal", _in("uninformed-survivor"), checker="archives")
def refused_heal_forgotten(patch: Patch) -> None:
    patch.set(heals, "note_refusals", lambda *arguments: None)


# -- restores and the archive ------------------------------------------------------------------------------------------------


@mutant(
    "new lines are numbered by counting, so a lost line's epochs are reused", _in("unarchived-recovery"), checker="meanings"
)
def lines_counted(patch: Patch) -> None:
    def forked(lineage: Lineage, index: LogIndex, line: int = 0) -> Any:
        return before(lineage, index)

    before = patch.set(Lineage, "forked", forked)


@mutant("a restore fills a gap with entries that a recovery abandoned", _in("gap-after-recovery"), checker="states")
def abandoned_entries_restored(patch: Patch) -> None:
    patch.set(past, "is_inherited", lambda lineage, index: bool(lineage.forks))


@mutant("a restore believes a split that a recovery has overwritten in a gap", _in("overwritten-split"), checker="losses")
def overwritten_split_restored(patch: Patch) -> None:
    patch.set(past, "_is_refuted", lambda *arguments: False)


@mutant("a restore insists on the newest base although it is damaged", _in("damaged-newest-bases"), checker="archives")
def damaged_base_kept(patch: Patch) -> None:
    patch.set(restore, "fall_back", lambda *arguments: False)


@mutant("a restore insists on a base whose pack is damaged", _in("damaged-pack-of-base"), checker="archives")
def base_without_its_pack_kept(patch: Patch) -> None:
    patch.set(fallback, "_worse_bases", lambda *arguments: [])


@mutant("a restore silently ends before damaged log objects", _in("damaged-end-of-log"), checker="losses")
def damaged_end_of_log_ignored(patch: Patch) -> None:
    patch.set(restore, "hidden_from_restore", lambda *arguments: {})


@mutant("a restore ends each shard at its newest archived entry", _in("payment-in-flight"), checker="states")
def restore_without_a_cut(patch: Patch) -> None:
    patch.set(consistency, "newest_cut", lambda logs, read: Cut({log.shard: log.last for log in logs}, {}))


@mutant("a shard assumes that a new archive has what it shipped to the old one", _in("archive-replaced"), checker="archives")
def new_archive_counts_as_complete(patch: Patch) -> None:
    def start_over(archiver: Archiver, replica: ShardReplica, hold: LogHold, now_ms: float) -> None:
        archiver._note(replica, hold, replace(hold.archived, archive=archiver.identity.id), math.inf)

    patch.set(Archiver, "_start_over", start_over)
    _audit_nothing(patch)


@mutant("a running node never checks whether its archive was emptied", _in("archive-emptied"), checker="archives")
def emptied_archive_not_noticed(patch: Patch) -> None:
    def answered(identity: ArchiveIdentity, found: bytes | Exception, now_ms: float) -> None:
        before(identity, found, now_ms)
        if identity.id:
            identity.deadline_ms = math.inf

    before = patch.set(ArchiveIdentity, "_answered", answered)


def _audit_nothing(patch: Patch) -> None:
    patch.set(Auditor, "_ask", lambda *_: None)
    patch.set(Auditor, "_log_answered", lambda *_: None)
    patch.set(Scrubber, "begin_round", lambda *_: None)


@mutant("a leader takes an equal id as proof that the store has its objects", _in("archive-copied"), checker="archives")
def copied_archive_trusted(patch: Patch) -> None:
    _audit_nothing(patch)


@mutant("a running node never audits the store", _in("archive-emptied-slowly"), checker="archives")
def slow_emptying_not_noticed(patch: Patch) -> None:
    patch.set(Auditor, "begin_round", lambda auditor: None)
    patch.set(Scrubber, "begin_round", lambda *_: None)


@mutant("a pack counts as soon as the store lists it", _in("packs-torn"), checker="archives")
def listed_pack_trusted(patch: Patch) -> None:
    patch.set(LostPacks, "_is_sound", lambda *_: True)


@mutant("a pack counts if it decodes, whatever documents it has", _in("packs-of-another-history"), checker="archives")
def foreign_pack_trusted(patch: Patch) -> None:
    patch.set(packs, "digest_in", lambda name: None)


@mutant("a restore takes code in parts for found without the parts", _in("code-in-parts-damaged"), checker="archives")
def code_without_its_parts(patch: Patch) -> None:
    def note(system: Any, *arguments: Any) -> None:
        listed = dict(getattr(system.live.instance, "new_bundles", ()))
        before(system, *arguments)
        system.bundles |= listed

    before = patch.set(SystemDocument, "note", note)


@mutant("a restore knows of erasures only from their notes", _in("erasure-without-note"), checker="archives")
def logged_erasure_overlooked(patch: Patch) -> None:
    patch.set(erased, "_logged", lambda lines: {})


@mutant("no node reads a base again after it has stored it", _in("idle-base-damaged"), checker="archives")
def damaged_base_not_noticed(patch: Patch) -> None:
    patch.set(Scrubber, "begin_round", lambda *_: None)


@mutant("audits look only for the newest log objects", _in("oldest-logs-deleted"), checker="archives")
def oldest_logs_not_audited(patch: Patch) -> None:
    patch.set(Archived, "audited_logs", property(lambda archived: archived.logs))


@mutant("a node forgets a log object when the next one arrives", _in("rollback-before-restart"), checker="archives")
def rollback_forgotten(patch: Patch) -> None:
    patch.set(Auditor, "log_stored", lambda auditor, name: None)


@mutant("a file that is named again still counts as archived", _in("file-named-again"), checker="archives")
def stale_file_note_trusted(patch: Patch) -> None:
    patch.set(FileShipper, "_named", FileShipper._note)
    _audit_nothing(patch)


@mutant("a shard forgets log objects that were never checked", _in("rollback-while-unreadable"), checker="archives")
def unchecked_logs_forgotten(patch: Patch) -> None:
    def with_log(*arguments: Any) -> Any:
        return replace(before(*arguments), logs_dropped=False)

    before = patch.set(Auditor, "with_log", with_log)


@mutant("retention does not know that an old file was named again", _in("old-file-named-again"), checker="archives")
def file_named_again_deleted(patch: Patch) -> None:
    patch.set(retention, "parse_hint", lambda name: None)


@mutant("retention lets a base from an abandoned run replace older ones", _in("abandoned-base-retained"), checker="archives")
def abandoned_base_replaces_others(patch: Patch) -> None:
    patch.set(retention, "parse_hint", lambda name: None)


@mutant("retention lets a base that it has not read replace older ones", _in("damaged-base-retained"), checker="archives")
def unread_base_replaces_others(patch: Patch) -> None:
    patch.set(BaseChecks, "read", lambda *_: iter(()))


@mutant("a node does not compare the archive's newest entries with its log", _in("old-directories"), checker="archives")
def second_history_archived(patch: Patch) -> None:
    patch.set(Ownership, "_is_open", lambda *_: False)


@mutant("a node ignores archived shards that its map lacks", _in("directories-before-split"), checker="archives")
def unknown_shard_ignored(patch: Patch) -> None:
    patch.set(Ownership, "_keep_unknown", lambda *_: None)


@mutant("a node checks only its own introduction in the archive", _in("second-cluster"), checker="archives")
def earlier_cluster_overlooked(patch: Patch) -> None:
    patch.set(Ownership, "_is_of_earlier_cluster", lambda *_: False)


@mutant("a base from before a heal still counts", _in("restore-after-heal"), checker="archives")
def heal_without_a_base(patch: Patch) -> None:
    def arrived(archiver: Archiver, shipped: LogObject, now_ms: float) -> None:
        before(archiver, shipped._replace(healed={}), now_ms)

    before = patch.set(Archiver, "_arrived", arrived)
