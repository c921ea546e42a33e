"""The observable steps of mechanisms. They are derived from the product's types, so a new message or command adds its own.

sent_X, received_X          a message between nodes. If a flag in it is set, that is a second step, X_FLAG
submitted_X                 a client operation reaches a gateway
appended_X, applied_X       a replica stores a log entry or runs a command. System commands are named after their channel
stored_X, deleted_X         a node changes a per-shard value, such as the progress of a snapshot
cleared_X                   a node deletes a key range of a column family
uploaded_X, downloaded_X    a request for an object under the prefix X reaches the archive
compiled, elected           a node has compiled code, or has become a leader
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, get_args

from msgspec.structs import fields

from chaos.checkers.history import Name
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import SYSTEM_SPACE, NodeId, ShardId
from cluster.node.core.peers import frames
from cluster.node.core.peers.lanes import Lane
from cluster.raft.configuration import TAG
from cluster.raft.messages import AppendEntries, AppendEntriesReply, Message
from cluster.shard.archive import names
from cluster.shard.messages.divergence import AppliedItem
from cluster.shard.messages.leases import LeaseReply, LeaseRequest
from cluster.shard.messages.pieces import FlowControlItem
from cluster.shard.messages.ready import AnswerItem, BulkLaneItem, CloseItem, GrantItem, RaftItem, RaftLaneItem
from cluster.shard.model.entries import SPLIT_MARK, CommandKind, LogCommand, decode_entry
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.system.program import _CHANNELS


@dataclass(slots=True)
class Step:
    """One occurrence of a step on `node`, with what it is known to concern.

    peer: the other end of a message.
    held_ms: set by an action to delay the step. None if the step cannot be delayed.
    """

    name: str
    node: NodeId
    shard: ShardId | None = None
    peer: NodeId | None = None
    document: Name | None = None
    held_ms: float | None = None


_ROUTINE: Final = (
    RaftItem,
    AppendEntries,
    AppendEntriesReply,
    AppliedItem,
    AnswerItem,
    GrantItem,
    CloseItem,
    LeaseRequest,
    LeaseReply,
    *get_args(FlowControlItem),
)
"""Messages that are so frequent that faults at random times hit them."""
_MESSAGES: Final[dict[type, str]] = {
    kind: re.sub(r"\B(?=[A-Z])", "_", kind.__name__.removesuffix("Item")).lower()
    for union in (RaftLaneItem, BulkLaneItem, Message)
    for kind in get_args(union)
    if kind not in _ROUTINE
}
_FLAGS: Final = {kind: [field.name for field in fields(kind) if field.type is bool] for kind in _MESSAGES}
_VALUES: Final[dict[int, str]] = {
    number: name.removeprefix("SHARD_").lower()
    for name, number in vars(keys).items()
    if name.startswith("SHARD_") and number not in (keys.SHARD_MAX, keys.SHARD_HARD_STATE)
}
_PREFIXES: Final = [value[:-1] for name, value in vars(names).items() if name.isupper() and str(value).endswith("/")]
_COMMANDS: Final = [kind.name.lower() for kind in CommandKind] + [f"system_{each}" for each in _CHANNELS if each.isidentifier()]
_OTHER_ENTRIES: Final = {TAG: "configuration", SPLIT_MARK: "split"}
_ENTRY_HEADER_BYTES: Final = keys.CHECKSUM_BYTES + 8

STEPS: Final = (
    *[f"{verb}_{name}" for name in _MESSAGES.values() for verb in ("sent", "received")],
    *[f"{verb}_{name}_{flag}" for kind, name in _MESSAGES.items() for flag in _FLAGS[kind] for verb in ("sent", "received")],
    *[f"submitted_{kind.name.lower()}" for kind in Kind if kind is not Kind.RENEW],  # no client sends it
    *[f"{verb}_{name}" for name in _COMMANDS for verb in ("appended", "applied")],
    *[f"appended_{name}" for name in _OTHER_ENTRIES.values()],
    *[f"{verb}_{name}" for name in _VALUES.values() for verb in ("stored", "deleted")],
    *[f"cleared_{family.name.lower()}" for family in Family],
    *[f"{verb}_{prefix}" for prefix in _PREFIXES for verb in ("uploaded", "downloaded")],
    "compiled",
    "elected",
)


def of_frame(verb: str, node: NodeId, peer: NodeId, lane: Lane, frame: bytes) -> Iterator[Step]:
    """The steps in a frame. verb: "sent" or "received"."""
    if lane not in (Lane.RAFT, Lane.BULK):
        return
    for item in frames.unpack_raft(frame) if lane is Lane.RAFT else frames.unpack_bulk(frame):
        message = item.message if isinstance(item, RaftItem) else item
        if (name := _MESSAGES.get(type(message))) is not None:
            shard = getattr(item, "shard", None)
            shard = getattr(shard, "shard", shard)  # an invitation describes its whole shard
            for suffix in ("", *[f"_{flag}" for flag in _FLAGS[type(message)] if getattr(message, flag)]):
                yield Step(f"{verb}_{name}{suffix}", node, shard, peer, held_ms=0.0 if verb == "sent" else None)


def of_operation(node: NodeId, operation: Operation) -> Step:
    document = (operation.space, operation.key) if operation.key else None
    return Step(f"submitted_{Kind(operation.kind).name.lower()}", node, document=document)


def of_command(verb: str, node: NodeId, shard: ShardId, command: LogCommand) -> Step:
    """The step of a command. verb: "appended" or "applied"."""
    if command.space == SYSTEM_SPACE:
        return Step(f"{verb}_system_{command.channel}", node, shard)
    return Step(f"{verb}_{CommandKind(command.kind).name.lower()}", node, shard, document=(command.space, command.key))


def of_batch(node: NodeId, batch: Batch) -> Iterator[Step]:
    """The steps in a disk write."""
    for family, key, value, end in batch.operations:
        shard = keys.shard_of(family, key)
        if end is not None:
            yield Step(f"cleared_{family.name.lower()}", node, shard)
        elif shard is None:
            continue
        elif family is Family.META and key[-1] in _VALUES and key == keys.shard_meta(shard, key[-1]):
            yield Step(f"{'deleted' if value is None else 'stored'}_{_VALUES[key[-1]]}", node, shard)
        elif family is Family.LOG and value is not None and (payload := value[_ENTRY_HEADER_BYTES:]):
            if payload[0] in _OTHER_ENTRIES:
                yield Step(f"appended_{_OTHER_ENTRIES[payload[0]]}", node, shard)
            else:
                yield from (of_command("appended", node, shard, command) for command in decode_entry(payload).commands)


def of_request(verb: str, node: NodeId, name: str) -> Step:
    """The step of a request for an object of the archive. verb: "uploaded" or "downloaded"."""
    return Step(f"{verb}_{name.partition('/')[0]}", node, held_ms=0.0)
