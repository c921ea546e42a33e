"""Checks that purged documents leave no row on any replica, and that their positions never repeat."""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers.violation import Violation
from cluster.foundation.session.operations import Reply
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family

if TYPE_CHECKING:
    from chaos.sim.world import World


def remains(world: World, names: list[str]) -> list[str]:
    """Describe the checkpoints, history rows and index rows whose storage keys contain one of these names."""
    wanted = [name.encode() for name in names]
    return [
        f"{node.name} still has {key!r} in {family.value}"
        for node in world.running()
        for family in (Family.RECORDS, Family.HISTORY, Family.WAITS)
        for key in node.disk.keys(family)
        if keys.shard_of(family, key) in node.core.replicas and any(name in key for name in wanted)
    ]


def check_pinned(key: str, old: Reply, new: Reply) -> None:
    """Raise Violation unless a reused key rejects a message for its old document, and accepts one for its new document."""
    if old.failure is None or new.failure is not None:
        raise Violation(
            "purges",
            f"{key} responded with {old} to a message for its purged document, and with {new} to one for its new document",
        )


def check_reused(key: str, before: Reply, after: Reply) -> None:
    """Raise Violation unless a key's creation after a purge has a later epoch than its creation before."""
    if after.epoch <= before.epoch:
        raise Violation("purges", f"{key} had epoch {before.epoch} before its purge, and now has epoch {after.epoch}")
