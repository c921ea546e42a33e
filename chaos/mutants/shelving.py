"""Mutants in offloading cold documents to the archive and loading them again."""

from __future__ import annotations

from collections.abc import Callable

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import COLD_DOCUMENTS, in_episode
from cluster.documents.runtime import Program
from cluster.foundation.session.table import SessionTable
from cluster.node.core.archiving.packing import Packer, _Search
from cluster.node.core.archiving.uploads import Uploads
from cluster.node.core.divergence import detector
from cluster.shard.apply import cold_storage
from cluster.shard.archive.names import PACKS
from cluster.shard.archive.objects import Upload
from cluster.shard.archive.packs import Pack
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import LogCommand
from cluster.shard.persistence import last_rows
from cluster.shard.proposals.cold_storage import ColdStorageQueue

MUTANTS, mutant = collector()


@mutant("documents are deleted from the disks before the archive has them", COLD_DOCUMENTS)
def shelved_before_the_pack_arrives(patch: Patch) -> None:
    def add(uploads: Uploads, upload: Upload, stored: Callable[[float], None]) -> None:
        if not upload.name.startswith(PACKS):
            return original(uploads, upload, stored)  # type: ignore[no-any-return]
        original(uploads, upload, lambda now_ms: None)
        return stored(uploads._now_ms)

    def read_back(packer: Packer, search: _Search, name: str, pack: Pack) -> None:
        packer._shelve(search, name, pack, pack, search.packed_ms)

    original = patch.set(Uploads, "add", add)
    patch.set(Packer, "_read_back", read_back)


@mutant("a pack is read back from a store that is not the archive", in_episode("pack-under-mount-point"), checker="losses")
def pack_read_from_any_store(patch: Patch) -> None:
    patch.set(Packer, "_check_archive", lambda *arguments: None)


@mutant("a heal is logged for a cold document", in_episode("heal-of-cold-document"), checker="losses")
def heal_reaches_stub(patch: Patch) -> None:
    patch.set(detector, "is_cold", lambda *arguments: False)


@mutant("documents are reloaded without their sessions", COLD_DOCUMENTS)
def sessions_stay_in_the_archive(patch: Patch) -> None:
    def unshelve(live: LiveDocument, body: bytes, program: Program) -> bool:
        back: bool = original(live, body, program)
        if back:
            live.sessions = SessionTable()
        return back

    original = patch.set(cold_storage, "unshelve", unshelve)


@mutant("documents are reloaded without their last commands", COLD_DOCUMENTS)
def last_commands_stay_in_the_archive(patch: Patch) -> None:
    patch.set(last_rows, "put_back", lambda *arguments: None)


@mutant("a document that has changed is offloaded in its earlier state", COLD_DOCUMENTS)
def changed_document_shelved(patch: Patch) -> None:
    def shelve(live: LiveDocument, command: LogCommand, cluster: bytes) -> bool:
        live.chain, chain = cold_storage._decode_order(command.payload).chain, live.chain
        shelved: bool = original(live, command, cluster)
        live.chain = chain
        return shelved

    original = patch.set(cold_storage, "shelve", shelve)


@mutant("operations keep waiting after their document was offloaded or reloaded", COLD_DOCUMENTS, checker="liveness")
def cold_operations_never_resumed(patch: Patch) -> None:
    patch.set(ColdStorageQueue, "concluded", lambda queue, commands: [])
