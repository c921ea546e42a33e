"""Carries revocations and deleted spaces across a recovery that loses the end of the system shard's log.

Every node has a copy of the committed metadata, which can be newer than any surviving log. The record of a recovery replaces
all copies, so it includes what they know about access.

Invariant: merging never undoes a revocation, the distrust of a node or the deletion of a space.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from msgspec.structs import asdict, replace

from cluster.foundation.access import NO_ACCESS, Access, Authority, ClaimSelection, Login, NodeAccess
from cluster.shard.map import nodes as registry
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.system import deletions
from cluster.shard.system.access import CHANGES_KEPT_MAX
from cluster.shard.system.removals import Removals

KNOWN_ACCESS_PROTOCOL_VERSION: Final = 9
"""The first peer protocol version that supports `Recover.known`."""


class KnownAccess(Struct, frozen=True, array_like=True):
    """The fields of one copy of `ClusterMetadata` that grant or remove access.

    access: without invitations, and with only the distrusted nodes, because the recovered log decides on membership.
    """

    protocol: int = 0
    access: Access = NO_ACCESS
    removed_authorities: tuple[Authority, ...] = ()
    wasm_only: tuple[str, ...] = ()
    logins: tuple[Login, ...] = ()
    claims: tuple[ClaimSelection, ...] = ()
    deleted_spaces: tuple[str, ...] = ()

    @classmethod
    def of(cls, metadata: ClusterMetadata) -> KnownAccess:
        distrusted = tuple(each for each in metadata.access.nodes if each.distrusted)
        return cls(
            metadata.protocol,
            replace(metadata.access, nodes=distrusted, invitations=()),
            metadata.removed_authorities,
            metadata.wasm_only,
            metadata.logins,
            metadata.claims,
            metadata.deleted_spaces,
        )

    @property
    def can_be_logged(self) -> bool:
        """Whether every node that the cluster admits can apply a record with this value."""
        return self.protocol >= KNOWN_ACCESS_PROTOCOL_VERSION

    def merge(self, other: KnownAccess) -> KnownAccess:
        """Return the copy that has all changes of the other, or else what both allow, with the permanent removals of both.

        Versions cannot order the copies, because a recovered shard reuses them until the recovery is recorded.
        """
        if not _lacks_change(self.access, other.access):
            newer = self
        elif not _lacks_change(other.access, self.access):
            newer = other
        else:
            newer = self._narrow(other)

        revocations = {each.principal: each for each in newer.access.revocations}
        for each in (*self.access.revocations, *other.access.revocations):
            if each.until_s > revocations.setdefault(each.principal, each).until_s:
                revocations[each.principal] = each

        access = replace(newer.access, nodes=_by_name(self.access, other.access), revocations=tuple(revocations.values()))
        deleted = tuple(dict.fromkeys((*self.deleted_spaces, *other.deleted_spaces)))
        return replace(newer, protocol=max(self.protocol, other.protocol), access=access, deleted_spaces=deleted)

    def _narrow(self, other: KnownAccess) -> KnownAccess:
        """Return what both copies allow. It has both audit logs, so it prevails if it is merged with either again."""
        own = self._to_metadata()
        owned = {*self.access.owners, *other.access.owners}.difference(self.deleted_spaces, other.deleted_spaces)
        kept = Removals(own, own).after([own, other._to_metadata()]).kept
        narrowed = Removals(own, kept, owned=frozenset(owned)).metadata

        changes = sorted(dict.fromkeys((*self.access.changes, *other.access.changes)), key=lambda each: each.at_ms)
        access = replace(narrowed.access, changes=tuple(changes[-CHANGES_KEPT_MAX:]))
        return replace(KnownAccess.of(narrowed), access=access)

    def _to_metadata(self) -> ClusterMetadata:
        return ClusterMetadata(**asdict(self))


def _lacks_change(access: Access, other: Access) -> bool:
    """Whether an audit log lacks a change of the other, although it reaches back far enough."""
    dropped_ms = access.changes[0].at_ms if len(access.changes) >= CHANGES_KEPT_MAX else -1
    return any(each.at_ms > dropped_ms for each in set(other.changes).difference(access.changes))


def _by_name(first: Access, second: Access) -> tuple[NodeAccess, ...]:
    """Return the nodes of both, sorted. The second takes precedence."""
    nodes = {each.node: each for each in (*first.nodes, *second.nodes)}
    return tuple(nodes[name] for name in sorted(nodes))


def adopt(known: KnownAccess, now: ClusterMetadata, now_ms: int) -> ClusterMetadata:
    """Return the metadata of a recovered system shard, merged with what the survivors know. The version does not change."""
    merged = KnownAccess.of(now).merge(known)
    after = now
    for name in merged.deleted_spaces[len(now.deleted_spaces) :]:
        after = deletions.without_space(after, name)

    nodes = now.nodes
    for node in sorted(merged.access.distrusted - now.access.distrusted):
        registered = registry.find(nodes, node)
        if registered is not None and registered.belongs:
            nodes = registry.with_standing(nodes, node, registry.MembershipState.DECOMMISSIONING, now_ms)

    return replace(
        after,
        nodes=nodes,
        protocol=merged.protocol,
        access=replace(merged.access, nodes=_by_name(now.access, merged.access), invitations=now.access.invitations),
        removed_authorities=merged.removed_authorities,
        wasm_only=merged.wasm_only,
        logins=merged.logins,
        claims=merged.claims,
    )
