"""A document's transactional outbox of messages (items) to other documents, which backs `ctx.send`.

Items are stored in a hidden state field and journaled like any other field. An item is therefore sent only if its command
succeeds, and the digest chain, snapshots, replay and upgrades include it. Document code cannot access the field, and views
never show it. The shard leader delivers the items and logs their results (`cluster.shard.proposals.outbox_relay`).

Invariant: items are stored in send order. The field is unset until the first send, so it costs other documents no storage.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

import msgspec
from msgspec import UNSET, Raw, Struct, UnsetType

from cluster.documents import canonical_json
from cluster.documents.handlers.author_errors import error_id_of
from cluster.documents.meter import METER, charge, charge_items
from cluster.documents.runtime import ABSENT, LOST, Code, Invocation, Item, ItemId, Outcome, Settings
from cluster.documents.state import Dict, FieldSpec, Journal, Record, StateRoot, field_spec
from cluster.errors import InvalidPayload, NotArmed, UnknownSpace
from cluster.foundation.empty import NO_ENTRIES

OUTBOX_FIELD: Final = "-outbox"
"""This is not a valid attribute name, so document code can neither declare nor access it."""
MADE_ID: Final = "#"
"""The prefix of generated item and alarm ids. Ids that authors choose must not start with it."""
ANSWER_BYTES_MAX: Final = 4 * 1024
"""The maximum size of an item's result, which the target stores for deduplication."""
TAKEN_BACK: Final = {"reason": "TAKEN_BACK"}
"""The result of an item that was withdrawn before it ran."""
ITEM_BYTES: Final = 128
"""The fixed overhead of an item in the outbox, excluding its arguments."""
CHANGED_MAX: Final = 1_024
"""If more targets than this have changed, the leader rescans all. This bounds memory on followers, which never call `news`."""


class Sent(Record):
    """A message in a document's outbox that awaits delivery.

    to: the target document, as `space/key`.
    channel: the target's handler, or empty if the message was withdrawn.
    payload: the arguments, as canonical JSON.
    then: the handler that receives the result, or empty.
    epoch, index, number: the position of the sending command, and the message's sequence number within that command.
    They also form its ID, unless an operator has sent it again.
    until: when the message is withdrawn automatically, in Unix milliseconds, or 0 for never.
    creates: whether to create the target if it never existed.
    hops: the length of the chain of link updates that caused the sending command (see `runtime.Exports.hops`).
    defaults: see Delivery.
    """

    to: str
    channel: str
    payload: bytes
    then: str
    epoch: int
    index: int
    number: int
    until: int
    creates: bool
    hops: int
    defaults: bytes = b""


class Delivery(Struct, frozen=True):
    """The payload of the command that delivers an outbox message to its target document.

    fence: see `cluster.shard.model.deduplication`.
    channel: the target's handler. If it is empty, the message was withdrawn and can no longer run.
    hops: see runtime.Exports.
    defaults: the field defaults of the sender's records, as JSON (see declaration/newer_values.py).
    """

    item: ItemId
    fence: tuple[int, int]
    channel: str = ""
    payload: Raw = Raw(b"{}")
    hops: int = 0
    defaults: Raw | UnsetType = UNSET


class DeliveryResult(Struct, frozen=True):
    """The payload of the command that reports the result of an outbox message to its sender.

    code: the outcome code of the target's handler, or a negative number if the handler did not run
    (`cluster.shard.proposals.delivery`).
    answer: the result or the reason for the failure, as JSON.
    """

    item: ItemId
    code: int
    answer: Raw = Raw(b"null")

    @property
    def is_withdrawal(self) -> bool:
        """Whether the message was cancelled or timed out before it ran."""
        return self.code == Code.REJECTED and canonical_json.decode(bytes(self.answer)) == TAKEN_BACK

    @property
    def reason(self) -> str:
        """Why the message failed. Only valid if it did."""
        answer = canonical_json.decode(bytes(self.answer)) or {}
        if answer == TAKEN_BACK:
            return "it timed out"
        return _UNDONE[self.code] + "".join(f": {value}" for value in answer.values())


OVERSIZED: Final = b"[" * (canonical_json.SMALL_BYTES // 2) + b"]" * (canonical_json.SMALL_BYTES // 2)
"""The arguments that a leader logs in place of those that defaults would make too large.

Every release checks the gate and then rejects them with TOO_LARGE, because of their depth.
"""

_NOTHING: Final = b"{}"
"""The arguments of a withdrawn item."""

_decode_delivery = msgspec.json.Decoder(Delivery).decode
_decode_conclusion = msgspec.json.Decoder(DeliveryResult).decode


def decode_delivery(payload: bytes) -> Delivery:
    """Decode the payload of a delivery. Raises InvalidPayload."""
    try:
        return _decode_delivery(payload)
    except msgspec.DecodeError as error:
        raise InvalidPayload(f"invalid message delivery: {error}") from None


def decode_conclusion(payload: bytes) -> DeliveryResult:
    """Decode the payload of a conclusion. Raises InvalidPayload."""
    try:
        return _decode_conclusion(payload)
    except msgspec.DecodeError as error:
        raise InvalidPayload(f"invalid delivery result: {error}") from None


def outbox_field() -> dict[str, FieldSpec]:
    """The hidden field that stores items by id. It is unset until its first use."""
    return {OUTBOX_FIELD: _FIELD}


_FIELD: Final = replace(field_spec(OUTBOX_FIELD, dict[str, Sent], owner=Sent), has_default=False)


class DocumentOutbox:
    """The queue of one document's undelivered messages to other documents. Implements `runtime.Outbox`."""

    __slots__ = ("_bytes", "_changed", "_journal", "_resent", "_root", "_settings", "_waiting")

    def __init__(self, root: StateRoot, journal: Journal, settings: Settings) -> None:
        self._root = root
        self._journal = journal
        self._settings = settings
        self._waiting: dict[str, list[str]] | None = None
        """The item ids for each target, in order. Built lazily, and reset to None by a rollback."""
        self._resent: dict[ItemId, str] = NO_ENTRIES
        """The IDs in `_waiting` that do not follow from their items' positions."""
        self._bytes = 0
        """The total size of the items in `_waiting`."""
        self._changed: dict[str, None] | None = None
        """The targets that `news` will report, or None if a full rescan is needed."""

    @property
    def _items(self) -> Dict[str, Sent] | dict[str, Sent]:
        items: Dict[str, Sent] | dict[str, Sent] = self._root.get(OUTBOX_FIELD) if self._root.is_set(OUTBOX_FIELD) else {}
        return items

    @property
    def _sent(self) -> dict[str, Sent]:
        """All items, for reading only. This is much faster than `_items`, which creates a handle for each."""
        return dict(self._root.raw(OUTBOX_FIELD)._moot_parts()) if self._root.is_set(OUTBOX_FIELD) else {}

    def __len__(self) -> int:
        return len(self._items)

    def _by_target(self) -> dict[str, list[str]]:
        """Return `_waiting`, rebuilding it if necessary."""
        if self._waiting is None:
            self._waiting = {}
            self._resent = NO_ENTRIES
            self._bytes = 0
            self._changed = None
            for id, sent in self._sent.items():
                self._waiting.setdefault(sent.to, []).append(id)
                self._note_id(id, sent)
                self._bytes += _size_of(sent)
        return self._waiting

    def _note_id(self, id: str, sent: Sent) -> None:
        if id != made_id(sent.index, sent.number):
            self._resent = self._resent or {}
            self._resent[_position_of(sent)] = id

    def _write(self, to: str, more_bytes: int) -> dict[str, list[str]]:
        """Account for a change to a target's items, and return the index for the caller to update."""
        waiting = self._by_target()
        self._journal.undo.append((self._count_again,))
        self._bytes += more_bytes
        if self._changed is not None:
            self._changed[to] = None
            if len(self._changed) > CHANGED_MAX:
                self._changed = None
        return waiting

    def _count_again(self) -> None:
        self._waiting = None

    # Called by handlers, through Command

    def put(self, sent: Sent, earlier_id: str = "") -> str:
        """Add an item and return its id. Exhausts the budget `outbox` if the outbox is full.

        earlier_id: the ID of a message that is sent again. One that an import has made invalid is ignored.
        """
        if not self._root.is_set(OUTBOX_FIELD):
            self._root.set(OUTBOX_FIELD, {})
        waiting = self._write(sent.to, _size_of(sent))
        if self._bytes > self._settings.outbox_bytes_max:
            METER.exhaust("outbox")
        charge_items(len(sent.payload) + len(sent.defaults))
        id = made_id(sent.index, sent.number)
        if earlier_id and 0 < made_by(earlier_id) < sent.index and earlier_id not in self._items:
            id = earlier_id
            self._note_id(id, sent)
        self._items[id] = sent
        waiting.setdefault(sent.to, []).append(id)
        return id

    def take_back(self, id: str) -> int:
        """Withdraw an item unless it has already run. Returns 1 if the outbox has this id, otherwise 0."""
        item = self._items.get(id)
        if item is None:
            return 0
        charge(4)
        self._write(item.to, len(_NOTHING) + ITEM_BYTES - _size_of(item))
        item.channel = ""
        item.payload = _NOTHING
        item.creates = False
        item.defaults = b""
        return 1

    # Called by the shard leader, and when an item's result arrives

    def first(self, *, alone: bool = True) -> dict[str, Item]:
        """See runtime.Outbox."""
        waiting = self._by_target()
        sent = self._sent
        self._changed = {} if alone else None
        return {to: _item_of(sent[ids[0]]) for to, ids in waiting.items()}

    def news(self) -> dict[str, Item | None] | None:
        """See runtime.Outbox."""
        waiting = self._by_target()
        changed = self._changed
        if changed is None:
            return None
        self._changed = {}
        return {to: _item_of(self._items[waiting[to][0]]) if to in waiting else None for to in changed}

    def all(self) -> tuple[Item, ...]:
        """See runtime.Outbox."""
        return tuple(map(_item_of, self._sent.values()))

    def has(self, item: ItemId) -> bool:
        """See runtime.Outbox."""
        return self._id_of(item) is not None

    def find(self, item: ItemId) -> tuple[str, Sent]:
        """Return a pending item and its id. Raises NotArmed if it is not in the outbox."""
        id = self._id_of(item)
        if id is None:
            raise NotArmed(f"message {made_id(*item[1:])} is not in the outbox")
        return id, self._items[id]

    def _id_of(self, item: ItemId) -> str | None:
        id = made_id(*item[1:])
        sent = self._items.get(id)
        if sent is not None and _position_of(sent) == item:
            return id
        self._by_target()
        return self._resent.get(item)

    def remove(self, id: str) -> None:
        """Remove an item whose result has arrived."""
        charge(4)
        sent = self._items[id]
        waiting = self._write(sent.to, -_size_of(sent))
        waiting[sent.to].remove(id)
        if self._resent:
            self._resent.pop(_position_of(sent), None)
        if not waiting[sent.to]:
            del waiting[sent.to]
        del self._items[id]

    @property
    def handlers(self) -> frozenset[str]:
        """The names of the handlers that will receive the results of items."""
        return frozenset(item.then for item in self._sent.values() if item.then)


def made_id(index: int, number: int) -> str:
    """Generate an id from a command's index and a sequence number within that command."""
    return f"{MADE_ID}{index}.{number}"


def made_by(id: str) -> int:
    """Return the command index in a generated id, or 0 if the author chose the id."""
    index = id.removeprefix(MADE_ID).partition(".")[0]
    return int(index) if id.startswith(MADE_ID) and index.isdecimal() else 0


def shows_fault(conclusion: DeliveryResult) -> bool:
    """Whether a result indicates a problem that no handler can resolve, in the code, the deployment or the history."""
    if conclusion.code == Code.REJECTED:
        return not conclusion.is_withdrawal
    answer: object = canonical_json.decode(bytes(conclusion.answer))
    return conclusion.code == LOST or (conclusion.code == ABSENT and answer == {"reason": UnknownSpace.reason})


def dead_letter(outcome: Outcome, to: str, channel: str, conclusion: DeliveryResult, invocation: Invocation) -> Outcome:
    """Add an error for operators to `outcome` if the item failed.

    Used for results that have no handler or that indicate a fault.
    """
    if conclusion.code != Code.OK and channel:
        why = conclusion.reason
        outcome.error = "\n".join(filter(None, [outcome.error, f"NotDelivered: {channel} to {to}: {why}"]))
        outcome.error_id = error_id_of(invocation)
    return outcome


_UNDONE: Final[dict[int, str]] = {
    Code.REFUSED: "it was refused",
    Code.FAILED: "the handler failed",
    Code.BUDGET: "the handler exceeded its budget",
    Code.DENIED: "the target denied access to the sender",
    Code.POISONED: "an operator isolated the message",
    Code.REJECTED: "the target's code does not accept the message",
    ABSENT: "there is no such document",
    LOST: "the sender's history was truncated, so it is unknown whether the message ran",
}


def _size_of(sent: Sent) -> int:
    """The size of an item in the outbox."""
    return len(sent.payload) + len(sent.defaults) + ITEM_BYTES


def _position_of(sent: Sent) -> ItemId:
    return sent.epoch, sent.index, sent.number


def _item_of(sent: Sent) -> Item:
    at = _position_of(sent)
    return Item(at, sent.to, sent.channel, sent.payload, sent.until, sent.creates, sent.hops, defaults=sent.defaults)
