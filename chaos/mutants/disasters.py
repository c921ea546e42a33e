"""Planted bugs that only disasters show. Each names the checker that must find it."""

from __future__ import annotations

import math
from typing import Any

from msgspec.structs import replace

from chaos.mutants.disaster_reach import ALL_HALT, ARCHIVE_EXCHANGED
from chaos.mutants.mutant import Patch, collector
from cluster.errors import ApplyHalted
from cluster.pump.archiving.archiver import Archiver
from cluster.shard.apply.applier import Applier
from cluster.shard.archived import LogHold
from cluster.shard.replica import ShardReplica

MUTANTS, mutant = collector()


@mutant("a halt does not name its command, so the operator cannot isolate it", ALL_HALT, checker="repairs")
def halt_without_a_remedy(patch: Patch) -> None:
    def apply(applier: Applier, *arguments: Any, **options: Any) -> Any:
        try:
            return before(applier, *arguments, **options)
        except ApplyHalted as error:
            raise ApplyHalted(error.message) from error

    before = patch.set(Applier, "apply", apply)


@mutant("a shard assumes that a new archive has what it shipped to the old one", ARCHIVE_EXCHANGED, checker="archives")
def new_archive_counts_as_complete(patch: Patch) -> None:
    def start_over(archiver: Archiver, replica: ShardReplica, hold: LogHold, now_ms: float) -> None:
        archiver._note(replica, hold, replace(hold.archived, archive=archiver.identity.id), math.inf)

    patch.set(Archiver, "_start_over", start_over)
