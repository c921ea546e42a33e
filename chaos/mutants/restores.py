"""Mutants of restores, audits and retention. Each names its episode or regression seed, and its checker."""

from __future__ import annotations

import math
from typing import Any

from msgspec.structs import replace

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import in_episode as _in
from cluster.ids import LogIndex
from cluster.node.archive import retention
from cluster.node.archive.base_checks import BaseVerifier
from cluster.node.core import node_metadata
from cluster.node.core.archiving import archiver as archiving
from cluster.node.core.archiving import bases, logs
from cluster.node.core.archiving.archiver import Archiver
from cluster.node.core.archiving.audit import Auditor
from cluster.node.core.archiving.base_queue import BaseQueue
from cluster.node.core.archiving.bases import Base
from cluster.node.core.archiving.code import CodeShipper
from cluster.node.core.archiving.files import FileShipper, _is_unchecked, _Shipment
from cluster.node.core.archiving.history import HistoryShipper
from cluster.node.core.archiving.identity import ownership
from cluster.node.core.archiving.identity.detection import ArchiveIdentity
from cluster.node.core.archiving.identity.ownership import OwnershipCheck
from cluster.node.core.archiving.logs import LogObject
from cluster.node.core.archiving.pack_verifier import PackVerifier
from cluster.node.core.archiving.scrub import Scrubber
from cluster.node.restore import restore, survivors
from cluster.node.restore.catalog import catalog, dependencies, fallback, forks, unreadable
from cluster.node.restore.catalog import source as restore_source
from cluster.node.restore.catalog.overlaps import Overlaps
from cluster.node.restore.catalog.provenance import Provenance
from cluster.node.restore.catalog.source import LogLineages
from cluster.node.restore.catalog.stubs import Stub
from cluster.node.restore.planning import consistency, erased, gaps, layout, omissions, orphans, sources, stale
from cluster.node.restore.planning.cut import Cut
from cluster.node.restore.planning.metadata import SystemDocument
from cluster.node.restore.planning.ownership import ProvenRanges
from cluster.node.restore.planning.stale import StaleCopies
from cluster.raft.lineage import Lineage
from cluster.shard.archive import packs
from cluster.shard.archive_progress import ArchiveProgress, LogHold
from cluster.shard.model import causes
from cluster.shard.proposals.batcher import Batcher, BatchResult
from cluster.shard.purging import Proposer
from cluster.shard.replica import ShardReplica
from cluster.tools.admin import recovery

MUTANTS, mutant = collector()


@mutant(
    "new timelines are numbered sequentially, so the epochs of a lost timeline are reused",
    _in("unarchived-recovery"),
    checker="meanings",
)
def lines_counted(patch: Patch) -> None:
    def forked(lineage: Lineage, index: LogIndex, line: int = 0) -> Any:
        return before(lineage, index)

    before = patch.set(Lineage, "forked", forked)


@mutant("a restore fills a gap with entries that a recovery abandoned", _in("gap-after-recovery"), checker="states")
def abandoned_entries_restored(patch: Patch) -> None:
    patch.set(restore_source, "is_inherited", lambda lineage, index: bool(lineage.forks))


@mutant("a timeline counts before the archive has its fork", _in("lost-before-fork"), checker="archives")
def line_begun_before_fork(patch: Patch) -> None:
    patch.set(catalog, "is_stranded", lambda *arguments: False)


@mutant("retention keeps a base that a recovery has abandoned", _in("unrecorded-fork-retained"), checker="archives")
def abandoned_line_retained(patch: Patch) -> None:
    _trust_newest_bases(patch)


def _trust_newest_bases(patch: Patch) -> None:
    """Make retention take each shard's current timeline from its newest base."""

    def needed_for(days: int, bases: Any, now_ms: int, lines: Any, *arguments: Any) -> Any:
        return before(days, bases, now_ms, {base.shard: base.line for base in sorted(bases)}, *arguments)

    before = patch.set(retention, "needed_for", needed_for)


@mutant("a restore trusts a split that a recovery has overwritten in a gap", _in("overwritten-split"), checker="losses")
def overwritten_split_restored(patch: Patch) -> None:
    patch.set(restore_source, "_is_refuted", lambda *arguments: False)
    patch.set(restore, "superseded_shards", lambda *arguments: set())  # it would hide the bug until the recovery is recorded


@mutant("a restore prefers a stale range because of its later timeline", _in("stale-range-restored"), checker="losses")
def stale_range_restored(patch: Patch) -> None:
    patch.set(Overlaps, "nearest_source", lambda overlaps, order: order.archived)


@mutant("a recovery prefers a stale range because of its later timeline", _in("stale-range-recovered"), checker="losses")
def stale_range_recovered(patch: Patch) -> None:
    patch.set(Overlaps, "without_stale_range", lambda overlaps, archive, history, past: history)


@mutant("a restore trusts a shard map from before a recovery", _in("abandoned-child-in-map"), checker="losses")
def abandoned_child_restored(patch: Patch) -> None:
    patch.set(restore, "superseded_shards", lambda *arguments: set())


@mutant("only an archived child reveals a stale range", _in("stale-range-of-unarchived-child"), checker="losses")
def unarchived_child_overlooked(patch: Patch) -> None:
    patch.set(recovery, "ArchiveSource", lambda archive, starts, replicas: survivors.ArchiveSource(archive, starts))


@mutant("a narrow base makes a restore undo a recovery", _in("stale-range-of-unarchived-child"), checker="archives")
def narrow_base_kept(patch: Patch) -> None:
    patch.set(gaps, "_narrow_bases", lambda *arguments: [])
    patch.set(restore, "newest_sources", lambda *arguments, **options: [])  # the checker plans with `--latest`


@mutant("a plan's audit skips all entries before a fork", _in("child-archived-after-recovery"), checker="losses")
def reshipped_entries_not_audited(patch: Patch) -> None:
    def contains(audit: Any, past: Any, segment: Any, index: LogIndex) -> Any:
        return audit._lineage_at(segment, index).line < segment.line or before(audit, past, segment, index)

    before = patch.set(omissions._Audit, "_contains", contains)


@mutant("a stale range replaces a base before a gap", _in("stale-range-beside-gap"), checker="losses")
def gap_hidden_by_stale_range(patch: Patch) -> None:
    patch.set(restore, "refuse_gaps", lambda *arguments: None)


@mutant("a plan's audit ignores bases", _in("base-after-unarchived-split"), checker="losses")
def bases_not_audited(patch: Patch) -> None:
    patch.set(omissions._Audit, "only_in", lambda audit, base: ())


@mutant("a plan ignores the gap before a later base", _in("time-before-unlogged-base"), checker="losses")
def gap_at_target_unreported(patch: Patch) -> None:
    patch.set(omissions._Audit, "short_of", lambda *arguments: ())


@mutant("a target time hides entries that only a survivor shipped", _in("time-in-reshipped-log"), checker="losses")
def reshipped_entries_cut_off(patch: Patch) -> None:
    patch.set(catalog, "_extend_to_target", lambda *arguments: None)


@mutant("a second recovery hides entries that only the first shipped", _in("time-before-two-recoveries"), checker="losses")
def dead_end_ignored(patch: Patch) -> None:
    patch.set(catalog.Catalog, "is_later_dead_end", lambda *arguments: False)


@mutant("a survivor forgets a recovery's timeline number when it restarts", _in("lines-out-of-order"), checker="losses")
def line_ceiling_forgotten(patch: Patch) -> None:
    patch.set(node_metadata, "remember_line_ceiling", lambda batch, line: None)


@mutant("a restore trusts the order of timeline numbers", _in("line-numbered-by-counter"), checker="losses")
def restore_trusts_numbers(patch: Patch) -> None:
    patch.set(omissions, "abandoned_until_ms", lambda *arguments: math.inf)


@mutant("a recovery trusts the order of timeline numbers", _in("line-numbered-by-counter"), checker="losses")
def recovery_trusts_numbers(patch: Patch) -> None:
    patch.set(survivors, "abandoned_until_ms", lambda *arguments: math.inf)


@mutant("a target time hides a base that is ahead of the log", _in("time-after-unlogged-base"), checker="losses")
def unlogged_base_cut_off(patch: Patch) -> None:
    patch.set(catalog, "_has_base_beyond_log", lambda *arguments: False)


@mutant("a recovery trusts a shard map from before another", _in("abandoned-child-recovered"), checker="losses")
def abandoned_child_recovered(patch: Patch) -> None:
    patch.set(survivors, "successors_of", lambda *arguments: {})


@mutant("a fork is archived without its cessions", _in("lost-before-cession"), checker="losses")
def fork_without_cessions(patch: Patch) -> None:
    patch.set(logs, "_with_cessions", lambda replica, runs: runs)


@mutant("only its record dates a recovery", _in("time-in-abandoned-line"), checker="losses")
def unrecorded_recovery_undated(patch: Patch) -> None:
    patch.set(restore, "_note_unrecorded_recoveries", lambda *arguments: None)


@mutant("a survivor's longer log counts as containing the archived one", _in("time-before-overwrite"), checker="losses")
def overwritten_entries_omitted(patch: Patch) -> None:
    patch.set(catalog, "may_overwrite", lambda *arguments: False)


@mutant("the parent timeline replaces a survivor's uncommitted entries", _in("reshipped-entries-damaged"), checker="states")
def uncommitted_entries_replaced(patch: Patch) -> None:
    patch.set(restore_source, "_may_differ", lambda *arguments: False)


@mutant("a restore ignores the sequence numbers of log objects", _in("first-logs-of-boot-deleted"), checker="losses")
def missing_logs_unnoticed(patch: Patch) -> None:
    patch.set(catalog, "_note_missing", lambda *arguments: None)


@mutant("a restore overlooks that a child's base includes an erasure", _in("erasure-before-orphan"), checker="losses")
def inherited_erasure_overlooked(patch: Patch) -> None:
    patch.set(erased, "inherited_erasures", lambda *arguments: {})


@mutant("a restore looks for erasures under a range's new shard ID", _in("younger-child-at-same-hash"), checker="losses")
def erasure_of_renamed_shard_overlooked(patch: Patch) -> None:
    patch.set(erased, "_pasts_by_source", lambda layout: {each.shard: layout.pasts[each.shard] for each in layout.shards})


@mutant("an abandoned child hides the base of a younger one", _in("orphan-at-abandoned-hash"), checker="losses")
def abandoned_child_preferred(patch: Patch) -> None:
    patch.set(layout, "supersedes", lambda *arguments: False)


@mutant("an abandoned child brings back what its parent erased", _in("abandoned-child-after-erasure"), checker="archives")
def erasure_by_heir_overlooked(patch: Patch) -> None:
    patch.set(erased, "_erased_by_heirs", lambda *arguments: ())


@mutant("a stale range brings back what a living child erased", _in("stale-range-after-erasure"), checker="archives")
def erasure_in_stale_range_overlooked(patch: Patch) -> None:
    patch.set(erased, "_erased_in_stale_ranges", lambda *arguments: ())


@mutant("`--before-gaps` has no last resort", _in("abandoned-child-as-last-resort"), checker="archives")
def last_resort_omitted(patch: Patch) -> None:
    patch.set(restore, "salvage", lambda *arguments: None)


@mutant("a restore applies an isolation to another timeline", _in("upgrade-isolation-abandoned"), checker="losses")
def isolation_in_any_line(patch: Patch) -> None:
    patch.set(restore, "restored_isolations", lambda found, pasts, then, newest: (newest or then).isolated)


@mutant("a restore to an earlier time uses only the latest isolations", _in("upgrade-isolation-abandoned"), checker="states")
def abandoned_isolation_forgotten(patch: Patch) -> None:
    def latest_only(found: Any, pasts: Any, then: Any, newest: Any) -> Any:
        return before(found, pasts, newest or then, None)

    before = patch.set(restore, "restored_isolations", latest_only)


@mutant("a restore matches isolations by shard ID instead of by log", _in("upgrade-isolation-inherited"), checker="states")
def isolation_stays_with_shard_id(patch: Patch) -> None:
    def same_id(found: Any, pasts: Any, then: Any, newest: Any) -> Any:
        return tuple([each for each in before(found, pasts, then, newest) if each in (newest or then).isolated])

    before = patch.set(restore, "restored_isolations", same_id)


@mutant("a restore drops the isolations after a padded fork", _in("upgrade-isolation-after-padding"), checker="states")
def padded_fork_unmatched(patch: Patch) -> None:
    patch.set(forks, "_forks", lambda lines, shard, records: [first for first, _ in records])


@mutant("a restore insists on the newest base although it is corrupt", _in("damaged-newest-bases"), checker="archives")
def damaged_base_kept(patch: Patch) -> None:
    patch.set(restore, "fall_back", lambda *arguments: False)


@mutant("a restore insists on a base whose pack is corrupt", _in("damaged-pack-of-base"), checker="archives")
def base_without_its_pack_kept(patch: Patch) -> None:
    patch.set(fallback, "_worse_bases", lambda *arguments: [])


@mutant("a restore silently ends before corrupt log objects", _in("damaged-end-of-log"), checker="losses")
def damaged_end_of_log_ignored(patch: Patch) -> None:
    patch.set(restore, "hidden_from_restore", lambda *arguments: {})


@mutant("entries that are shipped again hide a corrupt log object", _in("damaged-log-shipped-again"), checker="losses")
def repeated_entries_count_as_progress(patch: Patch) -> None:
    patch.set(unreadable, "_may_be_reshipping", lambda *arguments: False)


@mutant("a restore trusts the date of a corrupt log object", _in("survivor-days-behind"), checker="losses")
def date_of_damaged_log_trusted(patch: Patch) -> None:
    patch.set(catalog, "misdated_nodes", lambda *arguments: set())


@mutant("a listed object that cannot be found counts as expired", _in("listed-log-missing"), checker="losses")
def listed_log_counts_as_expired(patch: Patch) -> None:
    patch.set(catalog.Catalog, "check_vanished", lambda *arguments: None)


@mutant("a restore skips the log of a node whose clock is days behind", _in("survivor-clock-corrected"), checker="losses")
def slow_writer_skipped(patch: Patch) -> None:
    patch.set(catalog, "_may_be_misdated", lambda *arguments: False)


@mutant("a later timeline hides corrupt log objects from a restore", _in("time-in-damaged-log"), checker="losses")
def damaged_log_before_recovery_ignored(patch: Patch) -> None:
    patch.set(unreadable, "_begun_later", lambda *arguments: {})


@mutant("a survivor's first log object hides its corrupt ones", _in("time-in-damaged-reshipped-log"), checker="losses")
def damaged_reshipped_log_ignored(patch: Patch) -> None:
    patch.set(unreadable, "_logs_from_forks", unreadable._logs_of)


@mutant("a restore mistakes disagreeing log objects for a sequence gap", _in("disputed-end-of-log"), checker="losses")
def disputed_log_ignored(patch: Patch) -> None:
    compare = catalog._compare_doubles

    def compare_and_forget(archive: catalog.Archive, found: catalog.Catalog) -> None:
        compare(archive, found)
        found.disputed.clear()

    patch.set(catalog, "_compare_doubles", compare_and_forget)


@mutant("another shard's entry counts as reloading a cold document", _in("reloaded-only-in-parent"), checker="losses")
def reload_in_other_shard_trusted(patch: Patch) -> None:
    def stubs(needs: dependencies._ReferenceCollector) -> list[Stub]:
        returned = {(document, chain): index for (_, document, chain), index in needs._returned.items()}
        return [stub for stub, index in needs._shelved if returned.get((stub.document, stub.chain), 0) <= index]

    patch.set(dependencies._ReferenceCollector, "stubs", property(stubs))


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
    patch.set(PackVerifier, "_is_sound", lambda *_: True)


@mutant("a pack counts if it decodes, whatever documents it has", _in("packs-of-another-history"), checker="archives")
def foreign_pack_trusted(patch: Patch) -> None:
    patch.set(packs, "digest_in", lambda name: None)


@mutant(
    "a restore treats chunked code as present although its chunks are missing", _in("code-in-parts-damaged"), checker="archives"
)
def code_without_its_parts(patch: Patch) -> None:
    def note(system: Any, *arguments: Any) -> None:
        listed = dict(getattr(system.live.instance, "new_bundles", ()))
        before(system, *arguments)
        system.bundles |= listed

    before = patch.set(SystemDocument, "note", note)


@mutant("a restore learns of erasures only from their markers", _in("erasure-without-note"), checker="archives")
def logged_erasure_overlooked(patch: Patch) -> None:
    patch.set(erased, "_logged", lambda lines: {})


@mutant("no node reads a base again after it has stored it", _in("idle-base-damaged"), checker="archives")
def damaged_base_not_noticed(patch: Patch) -> None:
    patch.set(Scrubber, "begin_round", lambda *_: None)


@mutant("audits look only for the newest log objects", _in("oldest-logs-deleted"), checker="archives")
def oldest_logs_not_audited(patch: Patch) -> None:
    patch.set(ArchiveProgress, "audited_logs", property(lambda archived: archived.logs))


@mutant("a node forgets a log object when the next one arrives", _in("rollback-before-restart"), checker="archives")
def rollback_forgotten(patch: Patch) -> None:
    patch.set(Auditor, "log_stored", lambda auditor, name: None)


@mutant("a leader offloads documents to a store that only it uses", _in("leader-with-own-archive"), checker="losses")
def shelved_into_own_archive(patch: Patch) -> None:
    patch.set(Archiver, "_shares_archive", lambda archiver, node: node in archiver._archiving)


@mutant("an offload is logged ahead of the other commands of its batch", _in("link-behind-offload"), checker="states")
def offload_logged_first(patch: Patch) -> None:
    class OffloadFirst(list[Any]):
        def append(self, entry: Any) -> None:
            self.insert(0, entry)

    def make_entries(*arguments: Any) -> BatchResult:
        made: BatchResult = original(*arguments)
        made.entries = OffloadFirst(made.entries)
        return made

    original = patch.set(Batcher, "make_entries", make_entries)


@mutant("a leader finds a file's shard only in its shard map", _in("file-with-stale-map"), checker="archives")
def file_routed_by_stale_map(patch: Patch) -> None:
    patch.set(FileShipper, "_shards_of", lambda shipper, name: [shipper._context.router.shard_of(*name)])


@mutant("a file that is referenced again still counts as archived", _in("file-named-again"), checker="archives")
def stale_file_note_trusted(patch: Patch) -> None:
    patch.set(FileShipper, "_named", FileShipper._note)
    _trust_file_flags(patch)
    _audit_nothing(patch)


@mutant("checkpoints count as saved after their changes were discarded", _in("rewind-during-base"), checker="states")
def discarded_changes_count_as_saved(patch: Patch) -> None:
    patch.set(ShardReplica, "save_some", lambda replica, through, turn: replica.cache.save_some(through, turn.batch))
    patch.set(Base, "is_ahead", False)


@mutant("a base waits indefinitely for a parked document", _in("parked-during-base"), checker="archives")
def parked_document_blocks_bases(patch: Patch) -> None:
    patch.set(Base, "is_ahead", False)


@mutant("a purge has the timestamp of the previous entry", _in("purge-during-base"), checker="losses")
def purge_backdated(patch: Patch) -> None:
    patch.set(Proposer, "_advance_time", lambda proposer: None)


@mutant("a base does not record that it omits purged documents", _in("purge-during-base"), checker="losses")
def purge_hidden_by_base(patch: Patch) -> None:
    patch.set(bases, "_last_purge", lambda replica: 0)


@mutant("files count as archived however late their commands are", _in("file-ahead-of-log"), checker="archives")
def files_of_late_log_trusted(patch: Patch) -> None:
    patch.set(archiving, "LATE_MS", math.inf)


@mutant("an archive that is used again counts as empty", _in("archive-used-again"), checker="archives")
def gap_of_earlier_archive_ignored(patch: Patch) -> None:
    patch.set(OwnershipCheck, "ends_before_log", lambda *_: False)


@mutant("a log object from before starting over counts as progress", _in("refill-during-upload"), checker="archives")
def stale_log_object_counted(patch: Patch) -> None:
    patch.set(archiving, "_skips_retained_entries", lambda *_: False)


@mutant("files count as archived after a gap that a base covers", _in("file-in-covered-gap"), checker="archives")
def files_of_covered_gap_trusted(patch: Patch) -> None:
    patch.set(archiving, "_follows_gap", lambda *_: False)
    _trust_file_flags(patch)


@mutant("files count as archived after a gap before a shard's first log", _in("file-before-first-log"), checker="archives")
def files_before_first_log_trusted(patch: Patch) -> None:
    patch.set(archiving, "_follows_gap", lambda part, archived: 0 < archived.through < part.first - 1)
    _trust_file_flags(patch)


@mutant("audits ignore code that only a base references", _in("old-code-deleted"), checker="archives")
def old_code_not_audited(patch: Patch) -> None:
    patch.set(CodeShipper, "require", lambda *_: None)


@mutant("a shard forgets log objects that were never checked", _in("rollback-while-unreadable"), checker="archives")
def unchecked_logs_forgotten(patch: Patch) -> None:
    def with_log(*arguments: Any) -> Any:
        return replace(before(*arguments), logs_dropped=False)

    before = patch.set(Auditor, "with_log", with_log)


@mutant("retention does not know that an old file was referenced again", _in("old-file-named-again"), checker="archives")
def file_named_again_deleted(patch: Patch) -> None:
    patch.set(retention, "parse_hint", lambda name: None)


@mutant("retention assumes that an unreadable log object needs no files", _in("file-of-unreadable-log"), checker="archives")
def files_of_unreadable_log_expire(patch: Patch) -> None:
    def parts(*arguments: Any) -> Any:
        return before(*arguments) or []

    before = patch.set(retention, "_parts", parts)


@mutant("retention assumes that an unreadable manifest lists no files", _in("file-of-unreadable-base"), checker="archives")
def files_of_unreadable_base_expire(patch: Patch) -> None:
    def read_ends(*arguments: Any) -> Any:
        return *before(*arguments)[:2], []

    before = patch.set(retention, "_read_ends", read_ends)


@mutant("retention lets a base from an abandoned run replace older ones", _in("abandoned-base-retained"), checker="archives")
def abandoned_base_replaces_others(patch: Patch) -> None:
    patch.set(retention, "parse_hint", lambda name: None)


@mutant("retention lets a base that it has not read replace older ones", _in("damaged-base-retained"), checker="archives")
def unread_base_replaces_others(patch: Patch) -> None:
    patch.set(BaseVerifier, "read", lambda *_: iter(()))


@mutant("a node does not compare the archive's newest entries with its log", _in("old-directories"), checker="archives")
def second_history_archived(patch: Patch) -> None:
    patch.set(OwnershipCheck, "_is_open", lambda *_: False)


@mutant("a node ignores archived shards that its map lacks", _in("directories-before-split"), checker="archives")
def unknown_shard_ignored(patch: Patch) -> None:
    patch.set(OwnershipCheck, "_keep_unknown", lambda *_: None)


@mutant("a survey confuses two recoveries with the same fork", _in("archive-at-repeated-fork"), checker="archives")
def earlier_record_disowns_archive(patch: Patch) -> None:
    patch.set(ownership, "recorded_system_replica", lambda recoveries: 0)


@mutant("a node checks only its own introduction in the archive", _in("second-cluster"), checker="archives")
def earlier_cluster_overlooked(patch: Patch) -> None:
    patch.set(OwnershipCheck, "_is_of_earlier_cluster", lambda *_: False)


@mutant("a recovery uses any archive that has the cluster's id", _in("foreign-archive"), checker="copies")
def foreign_archive_recovered(patch: Patch) -> None:
    patch.set(recovery, "check_objections", lambda objections: None)
    patch.set(Provenance, "check", lambda *_: None)


@mutant("a recovery trusts an archive to which no node objects", _in("unread-foreign-archive"), checker="copies")
def unread_archive_recovered(patch: Patch) -> None:
    patch.set(Provenance, "check", lambda *_: None)


@mutant("a base from before a heal still counts", _in("restore-after-heal"), checker="archives")
def heal_without_a_base(patch: Patch) -> None:
    def arrived(archiver: Archiver, shipped: LogObject, now_ms: float) -> None:
        before(archiver, shipped._replace(healed={}), now_ms)

    before = patch.set(Archiver, "_arrived", arrived)


@mutant(
    "a stale copy of a range is preferred to the longer log from which it forked",
    _in("stale-range-beside-late-log"),
    checker="losses",
)
def stale_copy_not_replaced(patch: Patch) -> None:
    patch.set(StaleCopies, "replacement", lambda *arguments: None)


@mutant("a stale copy of a range counts as complete after the fork", _in("stale-range-beside-missing-base"), checker="losses")
def stale_end_unreported(patch: Patch) -> None:
    patch.set(omissions, "stale_ends", lambda *arguments: ())


@mutant("a corrupt base of an earlier timeline counts as harmless", _in("stale-range-beside-corrupt-base"), checker="losses")
def surviving_child_overlooked(patch: Patch) -> None:
    patch.set(unreadable, "may_have_survived", lambda *arguments: False)


@mutant("a corrupt base of an ancestor counts as harmless", _in("corrupt-base-of-parent"), checker="losses")
def base_of_ancestor_overlooked(patch: Patch) -> None:
    patch.set(survivors, "later_bases", lambda *arguments: ())


@mutant("only the best copy of a shard reveals a stale range", _in("stale-range-beside-second-copy"), checker="losses")
def second_copy_beside_stale_range(patch: Patch) -> None:
    def source(archive: Any, starts: Any, replicas: Any) -> Any:
        return survivors.ArchiveSource(archive, starts, {each.shard: each for each in reversed(replicas)}.values())

    patch.set(recovery, "ArchiveSource", source)


@mutant("only a parent can replace an abandoned child", _in("abandoned-child-beside-heir"), checker="losses")
def heir_of_abandoned_child_overlooked(patch: Patch) -> None:
    patch.set(survivors.ArchiveSource, "_name_heirs", lambda source, orders: orders)


@mutant("only an archived shard can have been abandoned", _in("abandoned-child-survives"), checker="losses")
def abandoned_replica_overlooked(patch: Patch) -> None:
    def successors_of(archive: Any, pasts: Any, surviving: Any) -> Any:
        return before(archive, pasts, ())

    before = patch.set(survivors, "successors_of", successors_of)


@mutant("the source of a ceded range ends at the first fork", _in("ceded-range-after-two-forks"), checker="losses")
def extension_ends_at_first_fork(patch: Patch) -> None:
    patch.set(stale, "last_owned", lambda *arguments: 0)


@mutant("a recovery ignores the reshipped entries of a ceded range", _in("ceded-range-after-two-forks"), checker="losses")
def reshipped_source_ignored(patch: Patch) -> None:
    patch.set(sources, "reshipped_pasts", lambda *arguments: ())


@mutant("a command that was archived before its unsafe isolation is replayed", _in("overruled-survivor"), checker="states")
def unsafe_isolation_overlooked(patch: Patch) -> None:
    patch.set(catalog, "abandoned_runs", lambda part, run: iter(()))


@mutant(
    "a restore undoes an unarchived split although the child has erased a history",
    _in("erasure-after-unarchived-split"),
    checker="losses",
)
def orphan_with_erasure_undone(patch: Patch) -> None:
    patch.set(orphans, "last_history_erasure", lambda segments: None)


@mutant("a restore plan does not read the packs on which it depends", _in("packs-deleted"), checker="archives")
def packs_of_plan_unread(patch: Patch) -> None:
    patch.set(dependencies, "_unreadable_packs", lambda archive, names, stubs: {})


@mutant(
    "the audit assumes that a timeline has owned every range that its source covers",
    _in("child-archived-after-recovery"),
    checker="losses",
)
def ownership_assumed(patch: Patch) -> None:
    patch.set(ProvenRanges, "has_owned", lambda ranges, lineage, start, end: True)
    patch.set(ProvenRanges, "owned_end", lambda ranges, shard, line: math.inf)


@mutant("a message's cause references the entry before the one that sent it", _in("payment-in-flight"), checker="states")
def cause_one_entry_early(patch: Patch) -> None:
    before: Any = patch.set(causes, "cause_at", lambda cache, index: before(cache, max(0, index - 1)))


@mutant("an urgent base waits for the one that is already scheduled", _in("restore-after-heal"), checker="repairs")
def urgent_base_not_advanced(patch: Patch) -> None:
    def look_at(queue: BaseQueue, replica: ShardReplica, now_ms: float) -> None:
        if replica.id not in queue._planned:
            before(queue, replica, now_ms)

    before = patch.set(BaseQueue, "look_at", look_at)


@mutant("retention lets an abandoned child cover the range of a live one", _in("abandoned-child-retained"), checker="archives")
def unmapped_shard_covers_range(patch: Patch) -> None:
    _trust_newest_bases(patch)


@mutant("a node deletes commands that only an emptied archive had", _in("refill-of-old-commands"), checker="archives")
def old_commands_not_shipped_again(patch: Patch) -> None:
    patch.set(HistoryShipper, "start_over", lambda shipper: None)


@mutant("an erasure is dated by the timeline that shipped it again", _in("expired-erasure-shipped-again"), checker="losses")
def reshipped_erasure_misdated(patch: Patch) -> None:
    patch.set(LogLineages, "committed_in", lambda lines, shard, number, index: number)
    patch.set(LogLineages, "reshipped_erasures", lambda lines: ())


@mutant("an erasure is judged by the shard that shipped it again", _in("erasure-shipped-again-by-child"), checker="losses")
def erasure_judged_by_shipper(patch: Patch) -> None:
    patch.set(LogLineages, "reshipped_erasures", lambda lines: ())


@mutant("a restore trusts a restarted survivor's commit index", _in("expired-erasure-after-restart"), checker="losses")
def unconfirmed_erasure_counts_as_later(patch: Patch) -> None:
    def committed_in(lines: LogLineages, shard: Any, number: int, index: LogIndex) -> Any:
        shipped = lines.get((shard, number))
        return before(lines, shard, number, index) if shipped and index <= (shipped.inherited or 0) else number

    before = patch.set(LogLineages, "committed_in", committed_in)
    patch.set(LogLineages, "reshipped_erasures", lambda lines: ())


@mutant("a leader trusts a file's flag from another archive", _in("file-flagged-by-next-leader"), checker="archives")
def file_of_other_archive_trusted(patch: Patch) -> None:
    _trust_file_flags(patch)


def _trust_file_flags(patch: Patch) -> None:
    """Make leaders skip flagged files once a shard's files count as checked, so that an election repairs nothing."""

    def next_shipment(shipper: FileShipper) -> _Shipment | None:
        shipment: _Shipment | None = original(shipper)
        if shipment is None or shipment.withdrawn or _is_unchecked(shipper._replicas[shipment.shard]):
            return shipment
        return None if shipment.file.archived else shipment

    original = patch.set(FileShipper, "_next", next_shipment)


@mutant("a parent's base after its split hides its earlier range", _in("parent-with-only-narrow-base"), checker="losses")
def range_before_first_base_unknown(patch: Patch) -> None:
    patch.set(survivors, "_widened", lambda archive, catalog, ranges: dict(ranges))


@mutant("a plan does not report a live document that it omits", _in("later-erasure-before-fork"), checker="losses")
def omitted_document_unnamed(patch: Patch) -> None:
    patch.set(erased, "_still_existing", lambda *_: set())
