"""Mutants in the archive, cold documents and large files."""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.reach import focused, only
from chaos.sim.scenario import Scenario
from cluster.node.core.archiving import logs
from cluster.node.core.archiving.archiver import Archiver
from cluster.node.core.archiving.packing import Packer, _Search
from cluster.node.core.archiving.uploads import Uploads
from cluster.node.restore.planning import metadata
from cluster.shard.archive.names import PACKS
from cluster.shard.archive.objects import Upload
from cluster.shard.archive.packs import Pack
from cluster.shard.assembly import _Voters
from cluster.shard.model.cluster_metadata import NOTHING_HELD

MUTANTS, mutant = collector()


def _has_a_small_backlog(scenario: Scenario) -> bool:
    return scenario.archive is not None and scenario.archive.config.backlog_bytes <= 500


def _has_cold_documents(scenario: Scenario) -> bool:
    return scenario.archive is not None and scenario.archive.config.cold_after_ms > 0


@mutant(
    "a base still counts as sufficient although the archive has a gap after it",
    focused("archive", where=_has_a_small_backlog),
    checker="archive",
)
def gap_forgotten(patch: Patch) -> None:
    def arrived(archiver: Archiver, shipped: logs.LogObject, now_ms: float) -> None:
        for part in shipped.parts:
            replica = archiver._context.replicas.get(part.shard)
            if replica is not None and replica.archive is not None:
                archived = replica.archive.archived
                replica.archive.archived = replace(archived, through=max(archived.through, part.first - 1))
        original(archiver, shipped, now_ms)

    original = patch.set(Archiver, "_on_log_stored", arrived)


@mutant(
    "alarms of a restored cluster fire before an operator has released them",
    only("clock", "archive", where=lambda scenario: scenario.restored),
    checker="restore",
)
def restored_alarms_ring(patch: Patch) -> None:
    patch.set(metadata, "EVERYTHING_HELD", NOTHING_HELD)


@mutant(
    "documents are deleted from the disks before the archive has them",
    only("ledger", "archive", where=_has_cold_documents),
    checker="offloading",
)
def offloaded_before_the_pack_arrives(patch: Patch) -> None:
    def add(uploads: Uploads, upload: Upload, stored: Callable[[float], None]) -> None:
        if not upload.name.startswith(PACKS):
            return original(uploads, upload, stored)  # type: ignore[no-any-return]
        original(uploads, upload, lambda now_ms: None)
        return stored(uploads._now_ms)

    def read_back(packer: Packer, search: _Search, name: str, pack: Pack) -> None:
        packer._offload(search, name, pack, pack, search.packed_ms)

    original = patch.set(Uploads, "add", add)
    patch.set(Packer, "_read_back", read_back)


@mutant("a command references a file before a majority has it", only("uploads"), checker="files")
def named_before_a_majority_has_it(patch: Patch) -> None:
    patch.set(_Voters, "hold", lambda voters, upload: True)
