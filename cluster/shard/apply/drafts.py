"""The leader's part of each kind of command: it makes the command from an operation, and checks what depends only on code.

What depends on the state of the document is checked when the command is applied, by all replicas alike.
"""

from __future__ import annotations

from typing import NamedTuple, Protocol

from cluster.documents.canonical_json import encode, parse, parse_loosely
from cluster.documents.execution.repairs import check_order
from cluster.documents.handlers.outbox import decode_delivery
from cluster.documents.runtime import (
    ADDED_CHANNEL,
    ANSWER_CHANNEL,
    DELIVER_CHANNEL,
    ERASE_CHANNEL,
    FORK_CHANNEL,
    HTTP_CHANNEL,
    MISSING_CHANNEL,
    REPAIR_CHANNEL,
    THAW_CHANNEL,
)
from cluster.documents.state.spellings import readable, respelled
from cluster.errors import InvalidPayload, UnknownDocument
from cluster.ids import DocumentId, check_channel, check_key, check_space
from cluster.session.operations import Operation
from cluster.shard.apply import erasures, forks, thaws
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.model.program_cache import ProgramCache

NO_PARAMETERS = b"{}"
"""An empty payload means this (documents.proto)."""

_ANSWER_MEMBERS = frozenset(("ask", "value"))
_REFUSAL_MEMBERS = frozenset(("ask", "refused"))


class Draft(NamedTuple):
    """What a command has besides the members of its operation."""

    channel: str
    payload: bytes
    code_hash: bytes


class Leader(Protocol):
    """What the leader of a shard knows of its documents (`cluster.shard.proposals.batcher`)."""

    @property
    def metadata(self) -> MetadataCache: ...

    @property
    def programs(self) -> ProgramCache: ...

    def find(self, operation: Operation) -> LiveDocument | None:
        """The document; None if there never was one. Raises CodeMissing, StaleRoute or StorageDamaged."""
        ...

    def code_of(self, operation: Operation) -> bytes:
        """The code that the document has, or will have when what is in flight is applied. Raises UnknownDocument."""
        ...

    def code_for(self, operation: Operation) -> bytes:
        """The code that a new document gets. Raises UnknownSpace or CodeMissing."""
        ...

    def check_payload(self, operation: Operation, channel: str, code_hash: bytes) -> bytes:
        """The payload as this code takes it. Raises what `Program.check_sent` raises, and PermissionDenied if the document does
        not admit who sends a large one.
        """
        ...

    def check_asked(self, operation: Operation) -> None:
        """Before a large answer is decoded: raise AskClosed if the document has asked its sender nothing."""
        ...


def check_handler(channel: str) -> None:
    """Raise InvalidName for what cannot be the name of a handler."""
    if channel not in (HTTP_CHANNEL, ADDED_CHANNEL):
        check_channel(channel)


def creation(leader: Leader, operation: Operation) -> Draft:
    code_hash, channel = leader.code_for(operation), operation.channel and MISSING_CHANNEL
    return Draft(channel, leader.check_payload(operation, channel, code_hash), code_hash)


def message(leader: Leader, operation: Operation) -> Draft:
    code_hash, channel = leader.code_of(operation), operation.channel
    check_handler(channel)
    return Draft(channel, leader.check_payload(operation, channel, code_hash), code_hash)


def plain(leader: Leader, operation: Operation) -> Draft:
    """A command without parameters."""
    return Draft("", NO_PARAMETERS, leader.code_of(operation))


def answer(leader: Leader, operation: Operation) -> Draft:
    """An answer to an ask, or the reason why there is none, in canonical form. An answer's type is checked at apply, because it
    depends on the ask. What is known of the ask here only helps to read other spellings of the value.
    """
    code_hash, payload = leader.code_of(operation), operation.payload
    settings = leader.programs.get(code_hash).settings
    leader.check_asked(operation)
    try:
        given = parse(payload, bytes_max=settings.payload_bytes_max, depth_max=settings.payload_depth_max)
    except InvalidPayload:
        given = parse_loosely(payload)
    ask = given.get("ask")
    refuses = given.keys() == _REFUSAL_MEMBERS and isinstance(given["refused"], str)
    if not (refuses or given.keys() == _ANSWER_MEMBERS) or not isinstance(ask, str):
        raise InvalidPayload("an answer has `ask`, the id of what it answers, and `value`")
    live = leader.find(operation)
    pending = None if live is None or live.instance is None else live.instance.pending
    if refuses:
        if pending is not None and not pending.takes_refusals:
            raise InvalidPayload("the document's code is of a release before 0.3, which takes answers only: deploy it again")
        return Draft(ANSWER_CHANNEL, encode({"ask": respelled(None, ask), "refused": given["refused"]}), code_hash)
    kind = None if pending is None else pending.answer_type(ask)
    try:
        canonical = encode({"ask": respelled(None, ask), "value": readable(kind, given["value"])})
    except (TypeError, ValueError) as error:
        raise InvalidPayload(f"the answer: {error}", field="value") from None
    return Draft(ANSWER_CHANNEL, canonical, code_hash)


def delivery(leader: Leader, operation: Operation) -> Draft:
    code_hash = leader.code_of(operation)
    decode_delivery(operation.payload)  # whether the document's code takes it is decided where it is remembered
    return Draft(DELIVER_CHANNEL, operation.payload, code_hash)


def repair(leader: Leader, operation: Operation) -> Draft:
    code_hash = leader.code_of(operation)
    settings = leader.programs.get(code_hash).settings
    return Draft(REPAIR_CHANNEL, check_order(operation.payload, settings), code_hash)


def thaw(leader: Leader, operation: Operation) -> Draft:
    leader.code_of(operation)  # there must be such a document
    code_hash, payload = thaws.check_order(leader.find(operation), operation.payload, leader.programs)
    return Draft(THAW_CHANNEL, payload, code_hash)


def fork(leader: Leader, operation: Operation) -> Draft:
    check_space(operation.space)
    check_key(operation.key)
    target = DocumentId(operation.space, operation.key)
    code_hash, payload = forks.check_order(target, operation.payload, leader.metadata, leader.programs)
    return Draft(FORK_CHANNEL, payload, code_hash)


def erasure(leader: Leader, operation: Operation) -> Draft:
    erasures.check_order(operation.payload, leader.metadata)
    live = leader.find(operation)
    if live is None or not live.epoch:
        raise UnknownDocument(f"{operation.space}/{operation.key} was never created")
    erasures.check_not_frozen(live)
    return Draft(ERASE_CHANNEL, operation.payload, live.code_hash)
