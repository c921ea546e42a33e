"""The cluster's decisions as one node knows them: spaces and their code, the shard map, isolated commands, nodes.

The system shard decides. Each node keeps a copy of all decisions on its disk, so no request waits for the system shard. A newer
version replaces the whole copy.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Protocol

import msgspec
from msgspec import Struct
from msgspec.structs import astuple

from cluster.access import NO_ACCESS, Access, Authority, Login
from cluster.documents.runaways import unguarded
from cluster.documents.runtime import Loader, Program
from cluster.empty import NO_ENTRIES
from cluster.errors import ApplyHalted, CodeMissing, InvalidBundle, StorageDamaged, UnknownSpace
from cluster.shard.model.compilations import Compilations
from cluster.shard.model.deployments import Space
from cluster.shard.model.entries import SEMANTICS, SEMANTICS_MIN
from cluster.shard.model.fair_shares import FairShareAccounting
from cluster.shard.model.files import Files
from cluster.shard.model.recent_work import RecentWork
from cluster.shard.model.settings import KnownSettings, SpaceSettings
from cluster.shard.model.traces import Traces
from cluster.shard.model.uploads import Uploads
from cluster.shard.model.usage import Balance, Usage
from cluster.shardmap.map import SYSTEM_SPACE, MapState
from cluster.shardmap.nodes import Nodes, PlacementSettings, find
from cluster.shardmap.recoveries import Recovery
from cluster.storage.bundles import note_named
from cluster.storage.engine import Batch

PROGRAMS_MAX = 256
"""Compiled programs in memory. The least recently used is dropped, and compiled again when it is needed."""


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


class Bundles(Protocol):
    """Where code comes from, by its hash."""

    def get(self, code_hash: bytes) -> bytes | None: ...


GRACE_MS = 5_000
"""How long a lost watch may be opened again before its connection is disconnected, by the leader's clock."""


class Directory:
    """The decisions as this node knows them, and compiled code by content hash.

    missing: bundles that somebody needs. The pump fetches them from other nodes. compilations: which nodes have compiled what.
    newly_isolated: commands that the last change of decisions isolated. usage: what the documents of this node's shards cost.
    files, uploads: the large files on this node, and those that clients bring.
    work: what took this node's time lately. shares: what everybody has cost it, for the order of their next commands. watched:
    those of its shards' `Totals` in which a question waits. They share the time for that. traces: those that go through here.
    """

    def __init__(self, bundles: Bundles, loader: Loader, builtin: dict[bytes, Program], files: Files) -> None:
        self._bundles = bundles
        self._loader = loader
        self._builtin = builtin
        self._programs: OrderedDict[bytes, Program] = OrderedDict()
        self.missing: set[bytes] = set()
        self.named: set[bytes] = set()
        """Code of the records and history that peers have ever sent to this node. It may be older than every timeline."""
        self.seeks_code = False
        """Whether this node lacks code that a peer may have, even one that is away."""
        self.metadata = ClusterMetadata()
        self._spaces: dict[str, Space] = {}
        self.newly_isolated: list[Isolated] = []
        self._isolated: dict[tuple[int, int], dict[int, Isolated]] = {}
        """By shard and entry, then by the command's offset."""
        self.compilations = Compilations()
        self.files = files
        self.uploads = Uploads(files)
        self._owners: dict[str, frozenset[str]] = {}
        """Of each space that has some."""
        self.usage = Usage()
        self.work = RecentWork()
        self.shares = FairShareAccounting()
        self.traces = Traces()
        self.stuck_at: dict[tuple[int, int, int], str] = {}
        """The author's line at which the last process was stuck, by the shard, entry and offset of the command."""
        self.watched: set[object] = set()
        self.settings = KnownSettings()
        self.connection_grace_ms = GRACE_MS
        self.cluster_id = b""

    @property
    def semantics(self) -> int:
        """The rules that new entries of the log follow."""
        return self.metadata.semantics

    @property
    def codes(self) -> frozenset[bytes]:
        """All code in the timelines of all spaces."""
        return frozenset(deployment.code_hash for space in self._spaces.values() for deployment in space.walked)

    def absorb(self, metadata: ClusterMetadata) -> bool:
        """Take over decisions if they are newer. Returns whether they were."""
        if metadata.version <= self.metadata.version:
            return False
        self.newly_isolated = [item for item in metadata.isolated if self.isolated(item.shard, item.index, item.offset) is None]
        if metadata.access is not self.metadata.access:
            self._owners = metadata.access.owners
        self.metadata = metadata
        self.usage.decided(metadata.balances)
        self.settings.decided(metadata.settings)
        if metadata.spaces != tuple(self._spaces.values()):
            self._spaces = {space.name: space for space in metadata.spaces}
            self.compilations.keep(self.codes)
        self._isolated = {}
        for item in metadata.isolated:
            self._isolated.setdefault((item.shard, item.index), {})[item.offset] = item
        return True

    def encode(self) -> bytes:
        return self.metadata.encode()

    def absorb_encoded(self, data: bytes) -> bool:
        return self.absorb(msgspec.msgpack.decode(data, type=ClusterMetadata))

    def space(self, name: str) -> Space:
        """The deployed space. Raises UnknownSpace, which names the others only in a plain cluster: there they are no secret."""
        space = self._spaces.get(name)
        if space is None:
            known = "" if self.metadata.access.secure else f" (deployed: {', '.join(sorted(self._spaces)) or 'none'})"
            raise UnknownSpace(f"no space {name!r} is deployed{known}", space=name[:63])
        return space

    def code_for(self, space: str, key: str) -> bytes:
        """The code that a new document gets. Raises UnknownSpace."""
        if space == SYSTEM_SPACE:
            return next(iter(self._builtin))
        return self.space(space).code_for(key)

    def related(self, space: str, other: str) -> bool:
        """Whether documents of another space may have what those of a space export without `to=`: if the two have an owner in
        common, or the space has none.
        """
        owners = self._owners.get(space)
        return owners is None or space == other or not owners.isdisjoint(self._owners.get(other, ()))

    def find_space(self, name: str) -> Space | None:
        """The deployed space. None if there is none, and for the system's own space."""
        return self._spaces.get(name)

    def isolates(self, shard: int, index: int) -> bool:
        """Whether some command of this entry is isolated."""
        return (shard, index) in self._isolated

    def isolated(self, shard: int, index: int, offset: int) -> Isolated | None:
        return self._isolated.get((shard, index), NO_ENTRIES).get(offset)

    def name_code(self, code_hash: bytes, batch: Batch) -> None:
        """A record or history with this code is stored, and nothing loads it. The pump fetches it, also after a restart."""
        if code_hash not in self.named and code_hash not in self._builtin:
            self.named.add(code_hash)
            note_named(batch, code_hash)

    def program(self, code_hash: bytes) -> Program:
        """Compiled code. Raises CodeMissing if the bundle is not on this node or is damaged, and notes that it must be
        fetched, or if the loader cannot compile it yet. Raises ApplyHalted if this release cannot run the code.
        """
        program = self._builtin.get(code_hash)
        if program is not None:
            return program
        program = self._programs.get(code_hash)
        if program is not None:
            self._programs.move_to_end(code_hash)
            return program
        try:
            bundle = self._bundles.get(code_hash)
        except StorageDamaged:  # it is no part of a replica, and no snapshot brings it
            bundle = None
        if bundle is None:
            self.missing.add(code_hash)
            raise CodeMissing(f"the bundle {code_hash.hex()[:12]} is not on this node yet", retry_after_ms=50)
        try:
            with unguarded():
                program = self._loader.load(bundle)
        except InvalidBundle as error:
            # An earlier release accepted it when it was deployed. So this is no fault of the client.
            raise ApplyHalted(f"this release cannot run the bundle {code_hash.hex()[:12]}: {error.message}") from error
        self._programs[code_hash] = program
        self.missing.discard(code_hash)
        return program

    def drop_unused(self) -> None:
        """Forget programs if there are too many. Only between two turns: what an entry needs must stay until it is applied."""
        while len(self._programs) > PROGRAMS_MAX:
            self._programs.popitem(last=False)
