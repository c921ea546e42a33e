"""Writes the data of a node that holds every shard of a lost cluster, and no other node is needed.

Each shard gets the records of its base, and behind them the archived entries as its Raft log. The last entry makes the replica
here the only voter, as after a recovery without a majority, and begins a new epoch of every document. When the node starts, it
replays the log with the code that always does that.

Large files stay in the archive. The new cluster fetches them while it is used (`cluster.core.archiving.lost_files`).

Documents that nobody used come back to the disk, because the packs belong to the lost cluster.

Invariant: the log of a shard ends behind everything that its records contain. So every document passes into the new epoch.
"""

from __future__ import annotations

import dataclasses
import math
from collections.abc import Callable, Container, Iterator, Sequence, Set
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import chain

import msgspec
from msgspec.structs import asdict, replace

from cluster.archive.bases import LastRow
from cluster.archive.names import FILES, code_name, parse_base_name
from cluster.core import node_metadata
from cluster.errors import ArchiveDamaged, InvalidRequest, Overloaded, StorageDamaged
from cluster.ids import SYSTEM_SHARD, DocumentId, LogIndex, NodeId, ShardId, Term
from cluster.raft.configuration import encode
from cluster.raft.lineage import restored_line
from cluster.raft.messages import Configuration, HardState, Run, SnapshotMeta
from cluster.restore.abandoned import carrying
from cluster.restore.catalog import Archive, Catalog, read_catalog, reset_cuts, sound
from cluster.restore.consistency import LeftOut, end_at_cut, end_at_latest, newest_restored_ms
from cluster.restore.dependencies import Lacks, Load, documents_of, find_lacks, listed_files
from cluster.restore.erased import Erased, erased_later, without
from cluster.restore.fallback import exclude_damaged, fall_back
from cluster.restore.gaps import end_before_lone_bases, end_ranges_before_gaps, end_system_before_gap
from cluster.restore.layout import arrange
from cluster.restore.metadata import REPLICA, SystemDocument, replay_metadata, restored_metadata
from cluster.restore.restore_source import LogSegment, RestoreSource, older_pasts, past_of
from cluster.restore.stubs import Stub
from cluster.restore.unreadable import Unreadable, hidden_from_restore
from cluster.shard.apply.shelving import whole_record
from cluster.shard.isolations import IsolationNote, LoggedIsolation, logged_in, store_note
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.document import STUB_FORMAT, decode_head, decode_record, waiting_of
from cluster.shard.model.entries import FirstRow, decode_row, encode_row
from cluster.shard.persistence.snapshot import ShardMetadata
from cluster.shardmap.hashing import key_hash
from cluster.shardmap.map import MapState, Shard
from cluster.shardmap.nodes import RegisteredNode
from cluster.storage import keys
from cluster.storage.bundles import BundleStore, bundle_hash
from cluster.storage.engine import Batch, Engine
from cluster.storage.history import HistoryStore
from cluster.storage.log import NO_HARD_STATE, NO_SNAPSHOT, found_log, put_entries
from cluster.storage.records import NOT_WAITING, RecordStore

PACKS_KEPT = 16
"""Packs that stay in memory: documents whose names follow each other are in the same few."""
BATCH_BYTES = 16 * 1024 * 1024
"""One object may have the stubs of very many documents."""
_REPAIR = "put the object back from a copy, or restore an earlier moment with --at"


@dataclasses.dataclass(frozen=True)
class Plan:
    """What is restored. decisions: of the lost cluster, with its own map. pasts: by shard, also of those that `shard_map`
    leaves out. erased: documents that are left out. files: whether the archive has large files.

    newest_ms: the time of the newest restored command. left_out: the archived commands that are omitted. unverified: the
    reasons why the cut may be inconsistent; empty if it is not.

    hidden: by shard, an unreadable object that may have later entries of it. lost: the documents that are left out because
    their packs cannot be read. `plan_restore` accepts both only with `skip_unreadable`. unreadable: the packs and other
    objects that the plan refers to, and does without.
    """

    catalog: Catalog
    system: SystemDocument
    metadata: ClusterMetadata
    shard_map: MapState
    pasts: dict[ShardId, RestoreSource]
    erased: Erased
    files: bool
    newest_ms: int
    left_out: list[LeftOut]
    unverified: list[str]
    hidden: dict[ShardId, str]
    lost: frozenset[DocumentId] = frozenset()
    unreadable: frozenset[str] = frozenset()

    @property
    def objects(self) -> list[str]:
        """The objects that are read for it, in this order. Several shards may begin with the same base."""
        pasts = [self.pasts[shard.shard] for shard in self.others]
        bases = [past.base for past in pasts if past.base is not None]
        return [base.name.records(number) for base in bases for number in range(base.end.objects)] + self.logs

    @property
    def logs(self) -> list[str]:
        """Those with log entries."""
        return sorted({segment.name for shard in self.others for segment in self.pasts[shard.shard].entries})

    @property
    def healed(self) -> list[DocumentId]:
        """The documents whose replay passes a heal, and may repeat the state that was outvoted."""
        segments = [segment for shard in self.others for segment in self.pasts[shard.shard].entries]
        heals = [(each, heal) for each in segments for heal in self.catalog.heals.get((each.shard, each.line), ())]
        return sorted({heal.document for each, heal in heals if each.first <= heal.entry <= each.last})

    @property
    def others(self) -> list[Shard]:
        """All shards but the system shard."""
        return [shard for shard in self.shard_map.shards if shard.shard != SYSTEM_SHARD]

    def restores(self, shard: Shard, document: DocumentId) -> bool:
        """Whether a document of the shard's base is in this shard, and is not left out."""
        return shard.start <= key_hash(document.space, document.key) < shard.end and not self.omits(document)

    def omits(self, document: DocumentId) -> bool:
        """Whether the record and the commands of a document are left out."""
        return document in self.erased or document in self.lost


def plan_restore(
    archive: Archive,
    at_ms: float = math.inf,
    *,
    latest: bool = False,
    before_gaps: bool = False,
    skip_unreadable: bool = False,
    read_files: bool = True,
) -> Plan:
    """The checked plan to restore the newest moment, or the one at `at_ms`, Unix milliseconds. latest: each shard ends with
    all that it has until then, not at a consistent cut. before_gaps: see `cluster.restore.gaps`. skip_unreadable: give up the
    entries and documents that only unreadable objects may have. read_files: whether large files are read, or only listed.

    Raises InvalidRequest if the archive does not reach back so far, and ArchiveDamaged if something else is missing.
    """
    plan = draft_restore(archive, at_ms, latest=latest, before_gaps=before_gaps)
    files = None if read_files else listed_files(archive)
    return checked(archive, plan, files, latest=latest, before_gaps=before_gaps, skip_unreadable=skip_unreadable)


def draft_restore(archive: Archive, at_ms: float = math.inf, *, latest: bool = False, before_gaps: bool = False) -> Plan:
    """The same without `checked`, which reads every base and large file."""
    catalog = read_catalog(archive, at_ms=at_ms)
    if not catalog.whole:
        with suppress(ArchiveDamaged):
            plan = planned(archive, catalog, latest=latest)
            if latest or not plan.unverified:  # otherwise older days may lead back to an older base
                return plan
        catalog = read_catalog(archive, whole=True, at_ms=at_ms)  # a shard may have been idle since older days
    return _planned_or_advice(archive, catalog, latest=latest, before_gaps=before_gaps)


def _planned_or_advice(archive: Archive, catalog: Catalog, *, latest: bool, before_gaps: bool) -> Plan:
    """Like `planned`, but the error names a damaged base that the shard lacks, and the option that helps."""
    unplanned = dataclasses.replace(catalog, cuts=dict(catalog.cuts), before_gaps={})
    try:
        return planned(archive, catalog, latest=latest, before_gaps=before_gaps)
    except ArchiveDamaged as error:
        name = error.details.get("object", "")
        damaged = [
            what for each, what in catalog.problems.items() if (base := parse_base_name(each)) and name == f"shard {base.shard}"
        ]
        what = ", and ".join([error.message, *damaged[-1:]])
        if not before_gaps and _has_past_before_gaps(archive, unplanned):
            raise ArchiveDamaged(f"{what}; a restore with --before-gaps ends before that", object=name) from error
        if catalog.at_ms >= catalog.begins_ms:
            raise ArchiveDamaged(what, object=name) from error
        begins = datetime.fromtimestamp(catalog.begins_ms / 1000, UTC) + timedelta(minutes=1)
        raise InvalidRequest(f"the archive reaches back to {begins:%Y-%m-%d %H:%M} UTC: {error.message}") from error


def _has_past_before_gaps(archive: Archive, catalog: Catalog) -> bool:
    try:
        planned(archive, catalog, latest=True, before_gaps=True)
    except ArchiveDamaged:
        return False
    return bool(catalog.before_gaps)


def planned(archive: Archive, catalog: Catalog, *, latest: bool = False, before_gaps: bool = False) -> Plan:
    """The plan that follows from a catalog, which learns which shards there are and where they end. Raises ArchiveDamaged."""
    exclude_damaged(archive, catalog, [base for line in catalog.lines.of(SYSTEM_SHARD).values() for base in line.sources])
    newest = _newest_metadata(archive, catalog)
    for recovery in () if newest is None else newest.recoveries:
        for row in recovery.shards if recovery.at_ms > catalog.at_ms else ():
            catalog.note_later_recovery(row.shard, row.last_index)
    if before_gaps:
        end_system_before_gap(catalog)
    pasts, missing = catalog.pasts()
    if SYSTEM_SHARD not in pasts:
        raise ArchiveDamaged(missing.get(SYSTEM_SHARD, "the archive is empty"), object=f"shard {SYSTEM_SHARD}")
    system = replay_metadata(archive, pasts[SYSTEM_SHARD])
    if before_gaps or not catalog.problems:  # otherwise a repair may bring back what is missing
        end_before_lone_bases(catalog, system)
    if before_gaps:
        end_ranges_before_gaps(catalog, system)
    arranged = partial(arrange, catalog, system)
    ending = (end_at_latest if latest else end_at_cut)(archive, catalog, arranged, system.metadata)
    shard_map, pasts = ending.layout.shard_map, ending.layout.pasts
    _find_code(archive, catalog, system, pasts[SYSTEM_SHARD], _deployed(system) - archive.codes)
    for code_hash in _deployed(system) - archive.codes:
        raise ArchiveDamaged(f"{code_name(code_hash)} is missing", object=code_name(code_hash))
    metadata = replace(system.metadata, isolated=(newest or system.metadata).isolated)
    restored = [(each, pasts[each.shard]) for each in ending.layout.shards]
    catalog.mapped = sorted([each.shard for each in shard_map.shards])
    erased, files = erased_later(archive, catalog.lines, restored), any(True for _ in archive.names(FILES))
    newest_ms = catalog.newest_ms
    if ending.left_out or catalog.before_gaps:
        newest_ms = max([newest_restored_ms(archive, pasts[shard]) for shard in catalog.mapped])
    hidden = hidden_from_restore(catalog, pasts)
    return Plan(
        catalog, system, metadata, shard_map, pasts, erased, files, newest_ms, ending.left_out, ending.unverified, hidden
    )


def checked(
    archive: Archive,
    plan: Plan,
    files: Container[str] | None,
    *,
    latest: bool = False,
    before_gaps: bool = False,
    skip_unreadable: bool = False,
) -> Plan:
    """Read every object on which a plan depends. Returns that plan, or one that does without what is damaged.

    files: see `find_lacks`. The other options are those of `plan_restore`.
    Raises ArchiveDamaged if no plan has all documents, entries and needed code. The catalog notes what the restore
    can do without.
    """
    while True:
        catalog = plan.catalog
        loads = [Load(shard.shard, plan.pasts[shard.shard], partial(plan.restores, shard)) for shard in plan.others]
        lacks = find_lacks(archive, loads, shelves=False, files=files)
        code = lacks.code.keys() | (_deployed(plan.system) - lacks.bundles)
        if not catalog.whole and (lacks.bases or lacks.stubs or code - plan.system.bundles.keys()):
            catalog = read_catalog(archive, whole=True, at_ms=catalog.at_ms)  # older bases need older days
        elif fall_back(archive, catalog, loads, lacks):
            reset_cuts(archive, catalog)
        else:
            break
        plan = _planned_or_advice(archive, catalog, latest=latest, before_gaps=before_gaps)
    catalog.problems |= {name: what for name, what in lacks.problems.items() if name not in catalog.problems}
    catalog.files_unarchived = lacks.files_unarchived
    _find_code(archive, catalog, plan.system, plan.pasts[SYSTEM_SHARD], code)
    _check_code(plan, lacks)
    if not skip_unreadable:
        refuse_losses(plan, lacks.stubs)
    return dataclasses.replace(
        plan, lost=frozenset(stub.document for stub in lacks.stubs), unreadable=frozenset(lacks.problems)
    )


def refuse_losses(plan: Plan, stubs: Sequence[Stub] = ()) -> None:
    """Raise ArchiveDamaged if unreadable objects may have later entries than the plan, or have the documents of these stubs.

    The message has a loss of each kind, because one flag accepts them all.
    """
    found = []
    if plan.hidden:
        shard = min(plan.hidden)
        found.append(Unreadable(plan.hidden[shard], f"it may have later entries of shard {shard}"))
    if stubs:
        found.append(Unreadable(stubs[0].pack, f"only unreadable packs have {documents_of(stubs)}"))
    if found:
        what = ". Also, ".join(f"{plan.catalog.problems[each.name]}, and {each.reason}" for each in found)
        raise ArchiveDamaged(
            f"{what}; {_REPAIR}, or add --skip-unreadable to give up what cannot be read", object=found[0].name
        )


def _find_code(archive: Archive, catalog: Catalog, system: SystemDocument, past: RestoreSource, wanted: Set[bytes]) -> None:
    """Add to `system.bundles` the wanted code that deployments before the base of the system shard carry.

    wanted: hashes of bundles that cannot be read. The catalog notes those that the plan did not have already.
    """
    for name in map(code_name, wanted - system.bundles.keys()):
        catalog.problems.setdefault(name, f"{name} is missing")
    for older in older_pasts(catalog.lines, catalog.divisions, past):
        if wanted <= system.bundles.keys():
            return
        with suppress(ArchiveDamaged):
            system.bundles |= {
                code: bundle for code, bundle in replay_metadata(archive, older).bundles.items() if code in wanted
            }


def _check_code(plan: Plan, lacks: Lacks) -> None:
    """Raise ArchiveDamaged if documents, spaces or commands need unreadable code that no replayed deployment carries."""
    lacking = {code_hash: each for code_hash, each in lacks.code.items() if code_hash not in plan.system.bundles}
    for code_hash, each in lacking.items():
        if each.document is not None:
            raise ArchiveDamaged(f"{each.problem}, and {each.document} needs it; {_REPAIR}", object=code_name(code_hash))
    for code_hash in sorted(_deployed(plan.system) - lacks.bundles):
        name = code_name(code_hash)
        raise ArchiveDamaged(f"{lacks.problems.get(name, f'{name} is missing')}, and a space needs it; {_REPAIR}", object=name)
    if lacking:
        code_hash, first = min(lacking.items(), key=lambda each: each[1].since_ms)
        before = f"{datetime.fromtimestamp((first.since_ms - 1) // 1000, UTC):%Y-%m-%d %H:%M:%S}"
        what = f"{first.problem}, and commands need it; --at '{before}' ends before them"
        raise ArchiveDamaged(what, object=code_name(code_hash))


def _deployed(system: SystemDocument) -> set[bytes]:
    """The code of all spaces, except what the replayed deployments carry."""
    return {deployed.code_hash for space in system.metadata.spaces for deployed in space.walked} - system.bundles.keys()


def _newest_metadata(archive: Archive, catalog: Catalog) -> ClusterMetadata | None:
    """What an earlier moment must know of later ones; None if the newest moment is restored, or cannot be.

    A command is isolated after it was logged. So an earlier moment has it, and does not know yet that it ends nodes. And only
    the decisions say when a shard was recovered: its entry has no time.
    """
    if catalog.cuts:
        with suppress(ArchiveDamaged):
            return replay_metadata(archive, past_of(catalog.lines, catalog.divisions, SYSTEM_SHARD)).metadata
    return None


class Restore:
    """Carries out a plan of `plan_restore`.

    number: how often the cluster was restored, with this time. engine: new and empty. node: the node that will own it. pause:
    called with the time for which a busy engine wants to be left alone, in milliseconds.
    """

    def __init__(
        self,
        archive: Archive,
        plan: Plan,
        number: int,
        engine: Engine,
        node: RegisteredNode,
        pause: Callable[[int], None] = lambda ms: None,
    ) -> None:
        self._archive = archive
        self._plan = plan
        self._number = number
        self._engine = engine
        self._node = node
        self._pause = pause
        self._packs: dict[str, tuple[dict[bytes, bytes], dict[bytes, LastRow]]] = {}
        """The records and last rows of some packs, by document."""

    def run(self, now_ms: int) -> Iterator[str]:
        """Write everything, and say after each of the plan's objects which one it was. now_ms: Unix milliseconds.

        Raises ArchiveDamaged, Unavailable, and what the engine raises; then the engine is of no use.
        """
        line = restored_line(self._plan.catalog.highest_line, now_ms, self._number)
        logs = [self._log(shard.shard, line) for shard in self._plan.others]
        self._write_code()
        for shard in self._plan.others:
            yield from self._write_records(shard)
        yield from self._write_entries(logs)
        batch = Batch()
        for log in logs:
            log.end(batch)
        self._write_metadata(self._log(SYSTEM_SHARD, line), now_ms, batch)
        self._write(batch)
        self._engine.sync()

    def _log(self, shard: ShardId, line: int) -> _Log:
        return _Log(shard, self._plan.pasts[shard], line, self._node.node, self._engine)

    def _write(self, batch: Batch) -> None:
        while True:
            try:
                self._engine.write(batch)
                return
            except Overloaded as error:
                self._pause(error.retry_after_ms)

    def _write_code(self) -> None:
        """All code that was ever deployed: a document that nobody used since then still has it. `checked` has made sure that
        nothing needs a bundle with a problem.
        """
        bundles = BundleStore(self._engine)
        names = [name for name in map(code_name, sorted(self._archive.codes)) if name not in self._plan.catalog.problems]
        archived = ((bundle_hash(bundle), bundle) for _, bundle in sound(self._archive.bundles(names)))
        for code_hash, bundle in chain(self._plan.system.bundles.items(), archived):
            batch = Batch()
            bundles.put(batch, code_hash, bundle)
            self._write(batch)

    def _write_records(self, shard: Shard) -> Iterator[str]:
        """The records of a shard's base. It may be that of a shard from which this one was split off."""
        past = self._plan.pasts[shard.shard]
        records = RecordStore(self._engine, shard.shard)
        if past.base is None:
            return
        for name, (pieces, rows) in sound(self._archive.with_rows(past.base)):
            batch = Batch()
            self._write_rows(shard, rows, batch)
            for stored, body in pieces:
                document = keys.document_of(stored)
                if self._plan.restores(shard, document):
                    whole, row = self._whole(stored, body)
                    self._write_rows(shard, [row] if row else [], batch)
                    records.put_named(batch, 0, stored, whole)
                    records.index(batch, 0, document, NOT_WAITING, waiting_of(whole))
                if batch.bytes >= BATCH_BYTES:
                    self._write(batch)
                    batch = Batch()
            self._write(batch)
            yield name

    def _write_rows(self, shard: Shard, rows: list[LastRow], batch: Batch) -> None:
        """Begin histories with the last commands, as if the documents had rested."""
        history = HistoryStore(self._engine, shard.shard)
        for stored, epoch, first_index, count, body in rows:
            document = keys.document_of(stored)
            if self._plan.restores(shard, document):
                row = FirstRow(**asdict(decode_row(body)), record=b"")
                history.append(batch, document, epoch, first_index, count, encode_row(row))

    def _whole(self, stored: bytes, body: bytes) -> tuple[bytes, LastRow | None]:
        """A record with its state, and what its pack has of its history. Raises ArchiveDamaged."""
        if decode_head(body).format != STUB_FORMAT:
            return body, None
        stub = decode_record(body)
        if stub.pack in self._plan.unreadable:
            return body, None  # `checked` has found the UNSHELVE that brings the record back
        if stub.pack not in self._packs:
            while len(self._packs) >= PACKS_KEPT:
                del self._packs[next(iter(self._packs))]
            for name, pack in sound(self._archive.packs([stub.pack])):
                self._packs[name] = dict(pack.records), {row[0]: row for row in pack.rows}
        bodies, rows = self._packs[stub.pack]
        try:
            return whole_record(stub, bodies.get(stored, b"")), rows.get(stored)
        except StorageDamaged as error:
            what = f"{stub.pack} does not have {keys.document_of(stored)} as it was: {error.message}"
            raise ArchiveDamaged(what, object=stub.pack) from error

    def _write_entries(self, logs: list[_Log]) -> Iterator[str]:
        """Read each object once, and give every shard what it needs of it. They come in any order."""
        inherited = {log.shard: self._plan.catalog.inherited_isolations(log.shard, log.past) for log in logs}
        wanted: dict[str, list[tuple[_Log, LogSegment]]] = {}
        for log in logs:
            for segment in log.past.entries:
                wanted.setdefault(segment.name, []).append((log, segment))
        for name, pieces in sound(self._archive.logs(self._plan.logs)):
            batch = Batch()
            for log, segment in wanted[name]:
                for run in segment.cut(pieces):
                    whole = carrying(run, inherited[log.shard])
                    log.add(without(whole, self._plan.omits) if self._plan.erased or self._plan.lost else whole, batch)
            self._write(batch)
            yield name

    def _write_metadata(self, log: _Log, now_ms: int, batch: Batch) -> None:
        """The system shard has no entries left to replay. Its record has the new decisions, as the node's own copy of them."""
        system = self._plan.system
        metadata = restored_metadata(
            self._plan.metadata,
            self._plan.shard_map,
            self._plan.pasts,
            self._node,
            self._archive.cluster,
            now_ms,
            has_files=self._plan.files,
        )
        RecordStore(self._engine, SYSTEM_SHARD).put(batch, 0, system.live.id, system.record(metadata, log.lineage))
        log.found(log.lineage.fork, Term(1), [], system.time_ms, batch)
        node_metadata.remember_directory(batch, metadata.encode())


class _Log:
    """The log of one restored shard while its entries come in.

    line: the one that the restore begins. lineage: its last fork is the restore.
    """

    def __init__(self, shard: ShardId, past: RestoreSource, line: int, node: NodeId, engine: Engine) -> None:
        self.past = past
        self.lineage = past.restored(line)
        self.shard = shard
        self._node = node
        self._engine = engine
        self._terms: dict[LogIndex, Term] = {}
        """The first entry of each run, with its term."""
        self._isolations: list[LoggedIsolation] = []

    def add(self, run: Run, batch: Batch) -> None:
        """Store some entries."""
        self._terms[run.first_index] = run.term
        self._isolations += logged_in(run)
        put_entries(self.shard, run, batch)

    def end(self, batch: Batch) -> None:
        """All entries have come. Append the one that makes the replica here the only voter, and make a log of them.

        Configurations are not in the archive. Those at which documents begin a new epoch are written again.
        """
        past, end = self.past, self.lineage.fork
        begun = (past.base.end.term, past.base.end.now_ms) if past.base is not None else (Term(1), 0)
        archived = past.entries[-1].last if past.entries else past.point
        newest = max(self._terms.values(), default=begun[0])
        self.add(Run(LogIndex(archived + 1), newest, [b""] * (end - archived)), batch)
        starts = [(first, self._terms[first]) for first in sorted(self._terms)]
        for index in self.lineage.forks:
            if index > past.point:
                term = next(term for first, term in reversed(starts) if first <= index)
                put_entries(self.shard, Run(index, term, [encode(self._configuration(index))]), batch)
        store_note(RecordStore(self._engine, self.shard), IsolationNote(tuple(self._isolations)), batch)
        self.found(past.point, begun[0], starts, begun[1], batch)

    def found(self, point: LogIndex, term: Term, starts: list[tuple[LogIndex, Term]], now_ms: int, batch: Batch) -> None:
        """Make the log, behind a snapshot that stands at `point`.

        starts: entries behind it with their terms, which may repeat. now_ms: the shard's time at the point.
        """
        configured = tuple([index for index in self.lineage.forks if index > point])
        changes = [start for place, start in enumerate(starts) if not place or start[1] != starts[place - 1][1]]
        snapshot = NO_SNAPSHOT
        if point:
            configuration = self._configuration(point)
            snapshot = SnapshotMeta(point, term, configuration, configuration.lineage.fork)
        newest = changes[-1][1] if changes else term
        found_log(self.shard, HardState(newest, NO_HARD_STATE.vote, configured), snapshot, batch, changes)
        RecordStore(self._engine, self.shard).put_metadata(batch, msgspec.msgpack.encode(ShardMetadata(now_ms)))

    def _configuration(self, index: LogIndex) -> Configuration:
        """The one at this entry: the new node, and what happened before."""
        lineage = self.lineage.until(index)
        places = ((REPLICA, self._node),)
        return Configuration((REPLICA,), places=places, recovered=lineage.forks, lines=lineage.lines, inherited=self.past.point)
