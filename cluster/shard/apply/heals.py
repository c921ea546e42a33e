"""The heal command, which starts a new epoch of a document after a majority has outvoted a diverged replica.

The outvoted replica may have shown clients positions that identify different states on the majority. In the new epoch, these
positions fail with PositionRewound, and every viewer receives a full view. Nothing else changes: the index continues, and the
state, sessions and outgoing messages are preserved. The command therefore carries no checkpoint, and works for documents of any
size.

Invariant: only replicas with the majority's chain enter the new epoch. An outvoted replica rejects the command, and stays in
the old epoch until it installs the majority's checkpoint. It therefore never shows its state at a position of the new epoch,
even if it was offline during the decision. The command changes the chain, so every replica rejects a duplicate.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import msgspec
from msgspec import Struct

from cluster.documents.runtime import HEAL_CHANNEL, Code, Outcome
from cluster.errors import InvalidRequest, RejectedError
from cluster.ids import DocumentId, LogIndex, Principal
from cluster.shard.apply.run import Run
from cluster.shard.model.decoders import of_json
from cluster.shard.model.document import DocumentCheckpoint, LiveDocument
from cluster.shard.model.entries import CHAIN_MARK_BYTES, CommandKind, LogCommand
from cluster.shard.storage import refused_heals
from cluster.shard.storage.engine import Batch

HEALER: Final = str(Principal("heal", "moot"))
"""The principal that sends heals. Clients cannot impersonate it, because gateways reject the authority `moot`."""


class HealOrder(Struct, frozen=True, forbid_unknown_fields=True):
    """The payload of a command that raises a document's epoch after a minority of its replicas has diverged.

    epoch: the new epoch.
    chain: a prefix of the majority's hash chain, in hexadecimal.
    reason: an explanation for readers of the history.
    """

    epoch: int
    chain: str
    reason: str


order_of: Final = of_json(HealOrder, InvalidRequest, "invalid heal payload")


def command(document: DocumentId, majority: DocumentCheckpoint, epoch: int, reason: str) -> LogCommand:
    """Build the command that moves the replicas with the checkpoint `majority` to `epoch`."""
    payload = msgspec.json.encode(HealOrder(epoch, majority.chain[:CHAIN_MARK_BYTES].hex(), reason))
    return LogCommand(CommandKind.HEAL, *document, HEAL_CHANNEL, payload, HEALER, b"", 0, 0, majority.code_hash)


def check(live: LiveDocument, run: Run) -> None:
    """Raise RejectedError unless this replica has the majority's chain. Deleted and frozen documents accept heals too."""
    order = order_of(run.payload)
    if live.chain[:CHAIN_MARK_BYTES].hex() != order.chain or order.epoch <= live.epoch:
        raise RejectedError(f"{live.id} does not have the state that the majority agreed on")


def note_refusals(live: LiveDocument, commands: Sequence[LogCommand], index: LogIndex, batch: Batch) -> None:
    """Durably record the heals that a document rejected, given its commands in the entry that was just applied."""
    for each in commands:
        with suppress(InvalidRequest):  # every replica rejects a malformed heal
            if each.kind == CommandKind.HEAL and (epoch := order_of(each.payload).epoch) > live.epoch:
                refused_heals.note(batch, refused_heals.RefusedHeal(live.id, index, epoch))


def run(live: LiveDocument, run: Run) -> Outcome:
    """Raise the epoch. The heal is the first command of the new epoch."""
    live.continue_in(order_of(run.payload).epoch)
    return Outcome(Code.OK, b"null")
