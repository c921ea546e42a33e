"""A node's local copy of the cluster metadata, indexed for lookups.

Every node keeps the complete metadata in memory and on disk, so no request waits for the system shard. A newer version replaces
the whole copy.
"""

from __future__ import annotations

import math
from collections.abc import Callable

import msgspec

from cluster.documents.deploy.bundle import FORMAT
from cluster.documents.runtime import Program
from cluster.errors import UnknownSpace
from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import SYSTEM_SPACE
from cluster.shard.model.cluster_metadata import ClusterMetadata, IsolatedCommand
from cluster.shard.model.code.compilations import Compilations
from cluster.shard.model.code.deployments import Space
from cluster.shard.model.code.unlisted_code import UnlistedCode
from cluster.shard.model.settings import SettingsIndex
from cluster.shard.model.usage import Usage


def space_deleted(name: str) -> UnknownSpace:
    """Return the error for an operation on a deleted space."""
    return UnknownSpace(f"space {name} was deleted", space=name, deleted="true")


class MetadataCache:
    """A node's cached copy of the latest cluster metadata that it has received.

    system_code: the code hash of the system document.
    usage, compilations: updated whenever balances or deployments change.
    history_ms: the history retention of spaces that do not set their own.
    """

    def __init__(self, system_code: bytes, usage: Usage, compilations: Compilations, history_ms: float = math.inf) -> None:
        self._system_code = system_code
        self._usage = usage
        self._compilations = compilations

        self.current = ClusterMetadata()
        self.log_version = self.current.log_version
        """`ClusterMetadata.log_version`, cached because every entry needs it."""
        self.settings = SettingsIndex(history_ms)
        self.unlisted = UnlistedCode()
        self.newly_isolated: list[IsolatedCommand] = []
        """The commands that the last update isolated."""
        self.deleted: frozenset[str] = frozenset()
        """The deleted spaces. The object is replaced only when they change."""
        self.retiring: frozenset[str] = frozenset()
        """The spaces that retire the keys of deleted documents, because they decide for a space that may ask them."""
        self.hosts: dict[str, str] = {}
        """The space of each assigned host name."""
        self.standing: frozenset[tuple[str, bytes]] = frozenset()
        """The spaces and code hashes whose latest deployment is listed and not withdrawn."""
        self.stranded: dict[str, str] = {}
        """For `moot status`, the cause and remedy for each space that has had a stranded document since its deployment."""
        self.on_deployed: Callable[[str], None] = lambda space: None
        """Called with each space whose code has changed, or that was deleted."""

        self._spaces: dict[str, Space] = {}
        self._isolated: dict[tuple[int, int], dict[int, IsolatedCommand]] = {}
        """Isolated commands by shard and log index, then by offset."""
        self._owners: dict[str, frozenset[str]] = {}
        """The owners of each space that has any."""

    @property
    def codes(self) -> frozenset[bytes]:
        """The code hashes of all deployments of all spaces."""
        return frozenset(deployment.code_hash for space in self._spaces.values() for deployment in space.all_deployments)

    def absorb(self, metadata: ClusterMetadata) -> bool:
        """Replace the cached metadata if `metadata` is newer. Return whether it was."""
        if metadata.version <= self.current.version:
            return False

        self.newly_isolated = [
            item for item in metadata.isolated if self.isolation_at(item.shard, item.index, item.offset) is None
        ]
        if metadata.access is not self.current.access:
            self._owners = metadata.access.owners
        if metadata.deleted_spaces != self.current.deleted_spaces:
            self.deleted = frozenset(metadata.deleted_spaces)
            self._usage.forget_spaces(self.deleted)
        if metadata.hosts != self.current.hosts:
            self.hosts = dict(metadata.hosts)
        self.retiring = frozenset(decider for space, decider in metadata.deciders if self.may_read_exports(decider, space))

        self.current = metadata
        self.log_version = metadata.log_version
        self.unlisted.recovered_ms = metadata.recovered_ms
        self._usage.adopt_balances(metadata.balances)
        self.settings.adopt(metadata.settings)

        if metadata.spaces != tuple(self._spaces.values()):
            before = self._spaces
            self._spaces = {space.name: space for space in metadata.spaces}
            for name, space in before.items():
                if self._spaces.get(name) != space:
                    self.stranded.pop(name, None)
                    self.on_deployed(name)
            withdrawn = {
                (space.name, each.code_hash): each.withdrawn for space in metadata.spaces for each in space.all_deployments
            }
            self.standing = frozenset(code for code in withdrawn if not withdrawn[code])
            self._compilations.keep(self.codes)
            self.unlisted.timelines_changed()

        self._isolated = {}
        for item in metadata.isolated:
            self._isolated.setdefault((item.shard, item.index), {})[item.offset] = item
        return True

    def encode(self) -> bytes:
        return self.current.encode()

    def absorb_encoded(self, data: bytes) -> bool:
        return self.absorb(msgspec.msgpack.decode(data, type=ClusterMetadata))

    def space(self, name: str) -> Space:
        """Return a deployed space, or raise UnknownSpace. The error lists the other spaces only in a plain cluster."""
        space = self._spaces.get(name)
        if space is None:
            self.check_not_deleted(name)
            known = "" if self.current.access.secure else f" (deployed: {', '.join(sorted(self._spaces)) or 'none'})"
            raise UnknownSpace(f"no space {name!r} is deployed{known}", space=name[:63])
        return space

    def check_not_deleted(self, space: str) -> None:
        """Raise UnknownSpace if a space was deleted. Its documents may not have been purged yet."""
        if space in self.deleted:
            raise space_deleted(space)

    def code_for(self, space: str, key: str) -> bytes:
        """Return the code for a new document. Raises UnknownSpace."""
        if space == SYSTEM_SPACE:
            return self._system_code
        return self.space(space).code_for(key)

    def suspends(self, program: Program | None) -> bool:
        """Whether code may only replay history and carry documents forward (see `cluster.shard.faults.suspension`).

        That holds for all code in an earlier format once the upgrade is finished, and at once for code that exposes data.
        """
        if program is None or not 0 < program.semantics < FORMAT:
            return False
        return program.semantics < self.current.format_min or program.has_exposures

    def may_read_exports(self, space: str, other: str) -> bool:
        """Whether documents of `other` may read the exports of `space` that have no `to=`.

        They may if it is the same space, if the two share an owner, or if `space` has no owners.
        """
        owners = self._owners.get(space)
        return owners is None or space == other or not owners.isdisjoint(self._owners.get(other, ()))

    def find_space(self, name: str) -> Space | None:
        """Return a deployed space, or None if it does not exist or is the system space."""
        return self._spaces.get(name)

    def space_at(self, host: str) -> str:
        """Return the space to which a host name is assigned, or an empty string."""
        return self.hosts.get(host, "")

    def isolates(self, shard: int, index: int) -> bool:
        """Whether any command of this entry is isolated."""
        return (shard, index) in self._isolated

    def isolation_at(self, shard: int, index: int, offset: int) -> IsolatedCommand | None:
        return self._isolated.get((shard, index), NO_ENTRIES).get(offset)
