"""Checks that a document is in the archive before it is offloaded from a disk, and that it then gets no commands.

Whenever a stub replaces a checkpoint, its pack is readable and contains the checkpoint. If the stub refers to the last history
row, the pack contains that too.

No command that could change a document is committed between its offload and its reload. The stub would reject the command, but
a restored cluster would run it.

The other checkers verify that offloaded documents are loaded unchanged: clients use them, and none is offloaded at the end of a
run.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from chaos.plans.faults import Divergence
from cluster.ids import Name, NodeId, ShardId
from cluster.shard.apply.cold_storage import offload_order
from cluster.shard.apply.kinds import Trait, kinds_with
from cluster.shard.archive.packs import decode_pack
from cluster.shard.model.document import STUB_FORMAT, decode_head, decode_record
from cluster.shard.model.entries import CommandKind, LogCommand
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.keys import document_of

if TYPE_CHECKING:
    from chaos.sim.world import World

_PREFIX_BYTES = len(keys.checkpoints_prefix(ShardId(0), 0))
_CREATES = kinds_with(Trait.CREATES)
"""The kinds that a document that exists rejects without any change, whether it is cold or not."""


class OffloadChecker(Checker):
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
        self._diverges = any(isinstance(fault, Divergence) for fault in world.scenario.faults)
        self._leaving: dict[Name, list[str]] = {}
        """By document: the packs that its SHELVE commands have named since its last reload."""
        self._followers: dict[tuple[Name, str], LogCommand] = {}
        """By document and pack: the first command that was committed behind that SHELVE."""
        self._stubs: set[tuple[Name, str]] = set()
        """The document and pack of each SHELVE that took effect."""

    def stored(self, name: str, body: bytes) -> None:
        """Record the contents of a new pack."""
        pack = decode_pack(name, body, "")
        self._packs[name] = dict(pack.records)
        self._rows[name] = {stored: (epoch, first) for stored, epoch, first, _, _ in pack.rows}

    def entry_committed(self, commands: list[LogCommand]) -> None:
        if self._diverges:
            return  # only some replicas may have a stub, and a heal is proposed even for a cold document
        for command in commands:
            document = (command.space, command.key)
            if command.kind == CommandKind.SHELVE:
                self._leaving.setdefault(document, []).append(offload_order(command).pack)
            elif command.kind in (CommandKind.UNSHELVE, CommandKind.PURGE):
                self._leaving.pop(document, None)
            elif command.kind not in _CREATES:
                for pack in self._leaving.get(document, ()):
                    self._followers.setdefault((document, pack), command)
                    self._check_no_follower(document, pack)

    def _check_no_follower(self, document: Name, pack: str) -> None:
        """Check that no command follows a SHELVE that took effect. The stub may be written before or after that commit."""
        if (document, pack) in self._stubs and (command := self._followers.get((document, pack))) is not None:
            kind = CommandKind(command.kind).name
            raise Violation("offloading", f"the stub of {'/'.join(document)} rejects a {kind} that a restore would run")

    def wrote(self, node: NodeId, batch: Batch) -> None:
        for family, key, value, _ in batch.operations:
            if family is Family.RECORDS and value:  # the copy of a corrupt checkpoint is empty
                body = keys.unseal(family, key, value)
                if decode_head(body).format == STUB_FORMAT:
                    self._look(node, key[_PREFIX_BYTES:], body)

    def _look(self, node: NodeId, name: bytes, body: bytes) -> None:
        stub, packed = decode_record(body), None
        if stub.pack in self._packs and name in self._packs[stub.pack]:
            packed = decode_record(self._packs[stub.pack][name])
        if packed is None or (packed.chain, packed.index) != (stub.chain, stub.index):
            raise Violation("offloading", f"{node} offloaded {name!r} at index {stub.index} to {stub.pack}, which has {packed}")
        if stub.last_row is not None and self._rows[stub.pack].get(name) != stub.last_row:
            raise Violation(
                "offloading", f"{node} offloaded row {stub.last_row} of {name!r} to {stub.pack}, which does not contain it"
            )
        document = document_of(name)
        self._stubs.add((document, stub.pack))
        self._check_no_follower(document, stub.pack)
        self.world.marks["stubs_compared"] += 1
