"""Checks that a document is in the archive before it is offloaded from a disk.

Whenever a stub replaces a checkpoint, its pack is readable and contains the checkpoint. If the stub refers to the last history
row, the pack contains that too.

The other checkers verify that offloaded documents are loaded unchanged: clients use them, and none is offloaded at the end of a
run.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.archive.packs import decode_pack
from cluster.ids import NodeId, ShardId
from cluster.shard.model.document import STUB_FORMAT, decode_head, decode_record
from cluster.storage import keys
from cluster.storage.engine import Batch, Family

if TYPE_CHECKING:
    from chaos.sim.world import World

_PREFIX_BYTES = len(keys.records_prefix(ShardId(0), 0))


class Shelving(Checker):
    """A checker that verifies that the checkpoint of every cold document is in the archive.

    A node keeps only a stub of a cold document. The stub must refer to an archived pack that contains the document's
    checkpoint.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.needed = world.scenario.archive is not None
        self._packs: dict[str, dict[bytes, bytes]] = {}
        """By pack name: the checkpoint of each document."""
        self._rows: dict[str, dict[bytes, tuple[int, int]]] = {}
        """By pack name: the position of each document's last history row."""

    def stored(self, name: str, body: bytes) -> None:
        """Record the contents of a new pack."""
        pack = decode_pack(name, body, "")
        self._packs[name] = dict(pack.records)
        self._rows[name] = {stored: (epoch, first) for stored, epoch, first, _, _ in pack.rows}

    def wrote(self, node: NodeId, batch: Batch) -> None:
        for family, key, value, _ in batch.operations:
            if family is Family.RECORDS and value is not None:
                body = keys.unseal(family, key, value)
                if decode_head(body).format == STUB_FORMAT:
                    self._look(node, key[_PREFIX_BYTES:], body)

    def _look(self, node: NodeId, name: bytes, body: bytes) -> None:
        stub, packed = decode_record(body), None
        if stub.pack in self._packs and name in self._packs[stub.pack]:
            packed = decode_record(self._packs[stub.pack][name])
        if packed is None or (packed.chain, packed.index) != (stub.chain, stub.index):
            raise Violation("shelving", f"{node} leaves {name!r} at {stub.index} to {stub.pack}, which has {packed}")
        if stub.last_row is not None and self._rows[stub.pack].get(name) != stub.last_row:
            raise Violation("shelving", f"{node} leaves row {stub.last_row} of {name!r} to {stub.pack}, which does not have it")
        self.world.marks["stubs_compared"] += 1
