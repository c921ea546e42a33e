"""The cluster metadata: spaces and their code, the shard map, isolated commands and nodes.

The system shard replicates these structs, and nodes store them and send them to each other, so their encoding is a stable
format. `metadata_cache.py` holds a node's local copy.
"""

from __future__ import annotations

import msgspec
from msgspec import Struct
from msgspec.structs import astuple

from cluster.access import NO_ACCESS, Access, Authority, Login
from cluster.shard.model.deployments import Space
from cluster.shard.model.entries import SEMANTICS, SEMANTICS_MIN
from cluster.shard.model.settings import SpaceSettings
from cluster.shard.model.usage import Balance
from cluster.shardmap.map import MapState
from cluster.shardmap.nodes import Nodes, PlacementSettings, find
from cluster.shardmap.recoveries import Recovery


class Isolated(Struct, frozen=True, array_like=True):
    """A command that an operator isolated. Instead of running, it is answered with `Poisoned`, and its document is frozen."""

    shard: int
    index: int
    offset: int
    reason: str
    by: str


class HeldAlarms(Struct, frozen=True, array_like=True):
    """What a cluster that was restored from an archive holds back: alarms that are due before `until_ms`, Unix milliseconds.

    per_second: how many of them ring, in the whole cluster. 0 until an operator releases them; no asks are handed out then.
    """

    until_ms: int = 0
    per_second: int = 0

    @property
    def unreleased(self) -> bool:
        """Whether no alarm rings and no ask is handed out."""
        return self.until_ms > 0 and not self.per_second


NOTHING_HELD = HeldAlarms()
EVERYTHING_HELD = HeldAlarms((1 << 53) - 1)


class ClusterMetadata(Struct, frozen=True, array_like=True):
    """Everything that the system shard has decided. `version` rises with every change, `members_epoch` with every change of
    nodes.
    """

    version: int = 0
    shard_map: MapState | None = None
    spaces: tuple[Space, ...] = ()
    isolated: tuple[Isolated, ...] = ()
    nodes: Nodes = ()
    members_epoch: int = 0
    placement: PlacementSettings = PlacementSettings()
    recoveries: tuple[Recovery, ...] = ()
    access: Access = NO_ACCESS
    bundle_format: int = 1
    """The newest format of all code that was ever deployed. Nodes that do not know it cannot run the cluster's documents."""
    held_alarms: HeldAlarms = NOTHING_HELD
    balances: tuple[Balance, ...] = ()
    settings: tuple[SpaceSettings, ...] = ()
    parts: tuple[bytes, ...] = ()
    """Parts of code that is not deployed yet, by their hashes. See `shard/system/parts.py`."""
    protocol: int = 0
    """Nodes that speak only older versions of the peer protocol do not understand what was decided since."""
    removed_authorities: tuple[Authority, ...] = ()
    """Nobody else ever gets their names."""
    wasm_only: tuple[str, ...] = ()
    """Spaces that take no new code in Python."""
    logins: tuple[Login, ...] = ()
    origins: tuple[str, ...] = ()
    """The ids of the clusters that this one was restored from, if their archives have large files."""
    next_shard: int = 0
    """No new shard gets a lower id: a lost majority of the system shard may have given those out."""

    @property
    def upgraded(self) -> bool:
        """Whether nodes of releases before 0.2 can never come back: they do not know `access` and what follows, or code of a
        newer format.
        """
        restored = self.held_alarms != NOTHING_HELD
        return self.access != NO_ACCESS or self.bundle_format > 1 or restored or bool(self.balances or self.settings)

    @property
    def semantics(self) -> int:
        """The newest rules of apply that are known to all nodes that can ever come back.

        From version 3 on, a node that runs a format of code or speaks a version of the peer protocol knows the rules of the
        same number.
        """
        required = max(self.bundle_format, self.protocol)
        if required >= 3:
            return min(required, SEMANTICS)
        return 2 if self.upgraded else SEMANTICS_MIN

    def client_address(self, node: str) -> str:
        """Where clients reach a node; empty if it is not registered."""
        announced, registered = self.access.node(node), find(self.nodes, node)
        if announced is not None and announced.client_address:
            return announced.client_address
        return registered.gateway_address if registered is not None else ""

    def encode(self) -> bytes:
        """The bytes that every release makes of these decisions.

        Releases before 0.2 do not know `access` and what follows. It is left out while it says nothing, so that their replicas
        of the system document are equal to those of newer ones.
        """
        values = list(astuple(self))
        values[_SETTINGS] = tuple(each.encodable() for each in self.settings)
        for unused in (0, (), (), (), (), 0, (), (), (), NOTHING_HELD, 1, NO_ACCESS):
            if values[-1] != unused:
                break
            values.pop()
        return msgspec.msgpack.encode(values)


_SETTINGS = ClusterMetadata.__struct_fields__.index("settings")
