"""No disk has lost what the archive does not have: wherever a stub is written, its pack can be read, and has the record. If the
stub says so, it has the last row of the history, too.

That documents come back as they were is what all other checkers see: clients use them, and at the end of a run none is shelved.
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
    """See the module."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.needed = world.scenario.archive is not None
        self._packs: dict[str, dict[bytes, bytes]] = {}
        """Documents and their records, by the name of their pack."""
        self._rows: dict[str, dict[bytes, tuple[int, int]]] = {}
        """The same with the places of last rows."""

    def stored(self, name: str, body: bytes) -> None:
        """The store has a new pack."""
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
