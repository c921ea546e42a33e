"""Applies the decision to delete a space. The shards then purge its documents (`cluster.node.core.retention.purger`).

Invariant: the name of a deleted space is never reused. Every document under that name may therefore be purged at any time, by a
leader with arbitrarily old metadata. No later owner inherits the access that other spaces have granted to the name.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from cluster.errors import InvalidRequest, UnknownSpace
from cluster.foundation.access import AccessChange, Role
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.entries import RULES
from cluster.shard.system.access import append_change

DELETED_MAX: Final = 10_000


class DeleteSpace(Struct, forbid_unknown_fields=True, frozen=True):
    """A request to delete a space with all its documents."""

    space: str


def check_supported(metadata: ClusterMetadata) -> None:
    """Raise InvalidRequest while the cluster may include nodes that cannot purge documents."""
    if not RULES[metadata.semantics].purges:
        raise InvalidRequest("cannot delete a space while nodes of release 0.3 may join; run: moot node finish-upgrade")


def check_unused(name: str, metadata: ClusterMetadata) -> None:
    """Raise InvalidRequest if a deleted space had this name."""
    if name in metadata.deleted_spaces:
        raise InvalidRequest(f"space {name} was deleted, and its name cannot be reused; deploy under another name")


def decide(request: DeleteSpace, now: ClusterMetadata, by: str, now_ms: int) -> ClusterMetadata:
    """Return the metadata without a space, or the same object if it was deleted before. Raises RejectedError."""
    name = request.space
    if name in now.deleted_spaces:
        return now

    check_supported(now)
    if all(each.name != name for each in now.spaces):
        raise UnknownSpace(f"no space {name!r} is deployed", space=name[:63])
    if len(now.deleted_spaces) >= DELETED_MAX:
        raise InvalidRequest(f"a cluster can delete at most {DELETED_MAX} spaces")

    grants = tuple(each for each in now.access.grants if (each.role, each.scope) != (Role.OWNER, name))
    access = replace(now.access, grants=grants)
    if access.secure:
        access = append_change(access, AccessChange(now_ms, by, f"deleted space {name}"))
    return replace(without_space(now, name), version=now.version + 1, access=access)


def without_space(now: ClusterMetadata, name: str) -> ClusterMetadata:
    """Return the metadata in which a space is deleted, apart from the roles of its owners."""
    return replace(
        now,
        spaces=tuple(each for each in now.spaces if each.name != name),
        settings=tuple(each for each in now.settings if each.space != name),
        balances=tuple(each for each in now.balances if each.space != name),
        wasm_only=tuple(each for each in now.wasm_only if each != name),
        hosts=tuple((host, space) for host, space in now.hosts if space != name),
        deleted_spaces=(*now.deleted_spaces, name),
        deciders=tuple(pair for pair in now.deciders if name not in pair),
    )
