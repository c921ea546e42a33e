"""Reads every archived object on which a restore or recovery plan depends, before the plan changes anything.

    bases, logs     The plan's sources. If one is unreadable, the plan is invalid.
    code            Referenced by checkpoints and commands. A shard would wait indefinitely for a missing bundle.
    packs           Contain the documents for which a base or a SHELVE command leaves only stubs.
    large files     Referenced by bases and commands. Nodes fetch them later, so a plan can proceed without them.

Only the caller knows which other copies exist, so the caller decides how to handle missing code or a missing pack.

Code can be missing even though nodes ship it before the commands that reference it. Those commands wait only for a limited
time, and earlier releases shipped code only in the system shard's log, which another node may lead.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from cluster.errors import ArchiveDamaged
from cluster.ids import DocumentId, ShardId
from cluster.node.core.archiving import files as shipping
from cluster.node.restore.catalog.catalog import Archive, sound
from cluster.node.restore.catalog.replayed import files_in
from cluster.node.restore.catalog.source import Base, LogSegment, RestoreSource
from cluster.node.restore.catalog.stubs import Stub, check_packs, needs_comparison
from cluster.raft.messages import Run
from cluster.shard.apply.cold_storage import brought_back, offload_order
from cluster.shard.apply.kinds import NEED_CODE
from cluster.shard.archive.files import parse_file_name
from cluster.shard.archive.names import FILES, code_name
from cluster.shard.model.document import STUB_FORMAT, decode_head, decode_record
from cluster.shard.model.entries import SPLIT_MARK, CommandKind, decode_entry
from cluster.shard.storage.files import PART_BYTES
from cluster.shard.storage.keys import document_of
from cluster.shard.system.program import SYSTEM_CODE

DOCUMENTS_NAMED = 10
"""The maximum number of documents that a message lists by name. The rest are counted."""


class Load(NamedTuple):
    """The data that one shard loads from the archive.

    source: either a base with the log entries after it, or only the entries that extend a surviving replica's log.
    keeps: returns whether a given document of that source stays in the shard.
    """

    shard: ShardId
    source: RestoreSource | list[LogSegment]
    keeps: Callable[[DocumentId], bool]


class MissingBundle(NamedTuple):
    """A bundle that a restore or recovery needs and that the archive cannot supply.

    problem: why the bundle is unusable.
    document: a document whose checkpoint references the bundle, or None if only commands reference it.
    since_ms: the time of the first command that references the bundle.
    """

    problem: str
    document: DocumentId | None = None
    since_ms: int = 0


@dataclass(frozen=True)
class MissingObjects:
    """The objects that a restore or recovery needs and that the archive cannot supply.

    problems: the fault of each unusable object by name, including bundles and packs that the plan does not need.
    bundles: the hashes of the readable bundles.
    code: the needed bundles that are not readable, by hash.
    stubs: the references to cold documents whose pack is unreadable.
    files_unarchived: the number of files that commands uploaded and that are not archived. Such a file may not be needed,
    because the document may have refused the command.
    bases: the unreadable bases. If there are any, the other fields are incomplete.
    offloads: whether the data is loaded into the cluster that wrote the archive. Only that cluster replays the commands that
    offload documents.
    """

    problems: dict[str, str]
    bundles: frozenset[bytes]
    code: dict[bytes, MissingBundle]
    stubs: list[Stub]
    files_unarchived: int
    bases: list[Base]
    offloads: bool


def find_lacks(
    archive: Archive, loads: Sequence[Load], *, offloads: bool, files: Container[str] | None = None
) -> MissingObjects:
    """Read every object that these loads depend on, and return the missing or corrupt ones.

    offloads: whether the data is loaded into the archive's own cluster, which replays SHELVE commands.
    files: the hashes of the large files to treat as complete, or None to read the files that the loads reference.

    Raises Unavailable, and ArchiveDamaged if a log object or the `end` object of a base is unreadable.
    """
    problems: dict[str, str] = {}
    bundles = frozenset(_readable_bundles(archive, problems))
    needs = _ReferenceCollector(archive.cluster if offloads else None, bundles | {SYSTEM_CODE}, problems)
    for load, run in _entries(archive, loads):
        needs.note_entries(load, run)

    bases: dict[Base, list[Load]] = {}
    for load in loads:
        if isinstance(load.source, RestoreSource) and load.source.base is not None:
            bases.setdefault(load.source.base, []).append(load)

    packs = {stub.pack for stub in needs.stubs}.union(*[base.end.packs for base in bases])
    unreadable = _unreadable_packs(archive, [name for name in packs if not needs_comparison(name)], ())
    damaged = []
    for base, owners in bases.items():
        for name, records in archive.records(base):
            if isinstance(records, ArchiveDamaged):
                problems[name] = records.message
                damaged.append(base)
                break
            for stored, body in records:
                needs.note_record(owners, document_of(stored), body, unreadable)

    unreadable |= _unreadable_packs(archive, filter(needs_comparison, packs), needs.all_stubs)
    stubs = [stub for stub in needs.stubs if stub.pack in unreadable]
    problems |= unreadable

    named = {hash for base in bases if base not in damaged for hash in archive.named_files(base)}
    if files is None:
        wanted = named | needs.files
        pieces = [name for name in archive.names(FILES) if (file := parse_file_name(name)) and file.hash in wanted]
        files = complete_files(archive, pieces, lambda name, error: problems.update({name: error.message}))
    note_missing_files([hash for hash in named if hash not in files], problems)
    return MissingObjects(
        problems, bundles, needs.code, stubs, sum(hash not in files for hash in needs.files), damaged, offloads
    )


def complete_files(archive: Archive, names: Iterable[str], wrong: Callable[[str, ArchiveDamaged], None]) -> dict[str, int]:
    """Read pieces of large files and return the size of each complete file, by hash. Calls `wrong` for unreadable pieces."""
    sizes: dict[str, int] = {}
    here: dict[str, dict[int, int]] = {}
    for name, piece in archive.files(names):
        if isinstance(piece, ArchiveDamaged):
            wrong(name, piece)
        else:
            sizes[piece.hash] = piece.size
            here.setdefault(piece.hash, {})[piece.number] = piece.here
    return {hash: size for hash, size in sizes.items() if sum(here[hash].values()) == size}


def listed_files(archive: Archive) -> set[str]:
    """Return the hashes of the large files whose pieces are all listed. Reading every file would prolong an outage.

    Only a file's last piece can be short. A file whose last listed piece is full may have more, so it is read.
    """
    listed = {file: size for name, size in archive.file_sizes().items() if (file := parse_file_name(name))}
    sizes: dict[str, dict[int, int]] = {}
    for file, size in listed.items():
        sizes.setdefault(file.hash, {})[file.number] = size
    last = {hash: pieces[max(pieces)] for hash, pieces in sizes.items() if max(pieces) == len(pieces) - 1}
    ended = {hash for hash, size in last.items() if size < shipping.PIECE_PARTS * PART_BYTES}
    doubtful = [str(file) for file in listed if file.hash in last and file.hash not in ended]
    return ended.union(complete_files(archive, doubtful, lambda name, error: None))


def note_missing_files(hashes: Sequence[str], problems: dict[str, str]) -> None:
    """Record a single problem for all referenced files that are missing from the archive."""
    if hashes:
        problems[FILES] = f"{len(hashes)} large files (over 256 KiB) that documents reference are missing or not archived yet"


def documents_of(stubs: Iterable[Stub]) -> str:
    """Format the documents of these stubs for a message."""
    names = sorted({str(stub.document) for stub in stubs})
    others = f" and {len(names) - DOCUMENTS_NAMED:,} more" if len(names) > DOCUMENTS_NAMED else ""
    return f"the documents {', '.join(names[:DOCUMENTS_NAMED])}{others}"


def _unreadable_packs(archive: Archive, names: Iterable[str], stubs: Iterable[Stub]) -> dict[str, str]:
    return {name: damage.message for name, damage in check_packs(archive, sorted(names), stubs) if damage is not None}


def _readable_bundles(archive: Archive, problems: dict[str, str]) -> Iterator[bytes]:
    hashes = {code_name(code_hash): code_hash for code_hash in sorted(archive.codes)}
    for name, bundle in archive.bundles(hashes):
        if isinstance(bundle, ArchiveDamaged):
            problems[name] = bundle.message
        else:
            yield hashes[name]


def _entries(archive: Archive, loads: Sequence[Load]) -> Iterator[tuple[Load, Run]]:
    """Yield the entries of all loads in no particular order, reading each object once."""
    wanted: dict[str, list[tuple[Load, LogSegment]]] = {}
    for load in loads:
        segments = load.source.entries if isinstance(load.source, RestoreSource) else load.source
        for segment in segments:
            wanted.setdefault(segment.name, []).append((load, segment))
    for name, pieces in sound(archive.logs(wanted)):
        for load, segment in wanted[name]:
            for run in segment.cut(pieces):
                yield load, run


class _ReferenceCollector:
    """A collector of the bundles, packs and large files that checkpoints and log entries reference.

    cluster: the id of the cluster that wrote the archive, if the commands that offload documents (SHELVE) will be replayed.
    Otherwise None.
    bundles: the hashes of the available bundles.
    code: the referenced bundles that are not available.
    files: the hashes of the files that commands upload.
    """

    def __init__(self, cluster: str | None, bundles: Container[bytes], problems: dict[str, str]) -> None:
        self._cluster = cluster
        self._bundles = bundles
        self._problems = problems
        self._offloaded: list[tuple[Stub, int]] = []
        """Each stub with the index that offloads it or, for a stub in a base, the last index that it contains."""
        self._returned: dict[tuple[ShardId, DocumentId, bytes], int] = {}
        """By shard, document and chain hash, the last index that loads the checkpoint again."""
        self.code: dict[bytes, MissingBundle] = {}
        self.files: set[str] = set()

    @property
    def all_stubs(self) -> list[Stub]:
        """All collected stubs."""
        return [stub for stub, _ in self._offloaded]

    @property
    def stubs(self) -> list[Stub]:
        """The stubs that no later entry of their own shard replaces with a full checkpoint."""
        return [
            stub for stub, index in self._offloaded if self._returned.get((stub.shard, stub.document, stub.chain), 0) <= index
        ]

    def note_entries(self, load: Load, run: Run) -> None:
        """Collect the bundles, files and packs that the commands in `run` reference."""
        self.files.update(files_in(run))
        for index, payload in enumerate(run.payloads, run.first_index):
            if not payload or payload[0] == SPLIT_MARK:
                continue
            entry = decode_entry(payload)
            for command in entry.commands:
                if command.kind in NEED_CODE and command.code_hash not in self._bundles:
                    known = self.code.get(command.code_hash)
                    if known is None or entry.now_ms < known.since_ms:
                        self.code[command.code_hash] = MissingBundle(self._problem(command.code_hash), since_ms=entry.now_ms)
                if command.kind == CommandKind.SHELVE:
                    order = offload_order(command)
                    document = DocumentId(command.space, command.key)
                    if order.cluster.hex() == self._cluster and load.keeps(document):
                        self._offloaded.append((Stub(load.shard, document, order.chain, order.pack), index))
                elif command.kind == CommandKind.UNSHELVE:
                    state = load.shard, DocumentId(command.space, command.key), decode_record(brought_back(command)[0]).chain
                    self._returned[state] = max(index, self._returned.get(state, 0))

    def note_record(self, loads: Iterable[Load], document: DocumentId, body: bytes, unreadable: Container[str]) -> None:
        """Collect the references of a checkpoint in a base. To save memory, skip a stub whose pack is known to be intact."""
        head = decode_head(body)
        if head.alive and head.code_hash not in self._bundles:
            self.code[head.code_hash] = MissingBundle(self._problem(head.code_hash), document)
        if head.format == STUB_FORMAT and ((stub := decode_record(body)).pack in unreadable or needs_comparison(stub.pack)):
            shards = [load.shard for load in loads if load.keeps(document)]
            self._offloaded += [(Stub(shard, document, stub.chain, stub.pack), stub.applied_through) for shard in shards]

    def _problem(self, code_hash: bytes) -> str:
        name = code_name(code_hash)
        return self._problems.get(name, f"{name} is missing")
