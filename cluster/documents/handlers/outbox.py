"""The items that a document sends to others: the state behind `ctx.send`.

Items wait in a hidden field of the state, under the same journal as everything else. So an item leaves with its command or not
at all, and chain, snapshots, replay and upgrades contain it. Author code cannot reach the field, and views never show it. The
leader of the shard delivers the items and logs what came of them (`cluster.shard.proposals.outbox_relay`).

Invariant: items are in the order in which they were sent. The field has no value until the document sends something, so others
store nothing.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

import msgspec
from msgspec import UNSET, Raw, Struct, UnsetType

from cluster.documents import canonical_json
from cluster.documents.execution.author_errors import error_id_of
from cluster.documents.meter import METER, charge, charge_items
from cluster.documents.runtime import ABSENT, LOST, Code, Invocation, Item, ItemId, Outcome, Settings
from cluster.documents.state import Dict, FieldSpec, Journal, Record, StateRoot, field_spec
from cluster.errors import InvalidPayload, NotArmed, UnknownSpace

OUTBOX_FIELD: Final = "-outbox"
"""Not a legal attribute name, so no author's field can have it and no author code can reach it."""
MADE_ID: Final = "#"
"""The first character of ids that no author has chosen, of items and alarms. Those of authors may not begin with it."""
ANSWER_BYTES_MAX: Final = 4 * 1024
"""Size of the answer to an item. The target remembers it."""
TAKEN_BACK: Final = {"reason": "TAKEN_BACK"}
"""The answer to an item that was taken back before it ran."""
ITEM_BYTES: Final = 128
"""The size of an item in the outbox, without its parameters."""
CHANGED_MAX: Final = 1_024
"""If the items of more targets have changed, all are looked at. Followers are never asked for news, so they need a bound."""


class Sent(Record):
    """An item on its way.

    to: the target, `space/key`. channel: the target's handler; empty when the item was taken back. payload: its parameters,
    canonical JSON. then: the handler that is told what came of it; empty if none is.
    epoch, index, number: the command that sent it, and its number there.
    until: when it is taken back, in Unix milliseconds; 0 for never. creates: whether the target is created if it never existed.
    hops: of the command that sent it (see runtime.Exports). defaults: see Delivery.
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
    """The payload of a command that brings an item. fence: see `cluster.shard.model.deduplication`. Without a channel the item
    was taken back: from now on it cannot run. hops: see runtime.Exports. defaults: of the sender's records, as JSON (see
    declaration/newer_values.py)."""

    item: ItemId
    fence: tuple[int, int]
    channel: str = ""
    payload: Raw = Raw(b"{}")
    hops: int = 0
    defaults: Raw | UnsetType = UNSET


class Conclusion(Struct, frozen=True):
    """The payload of a command that says what came of an item. code: how its handler ended, or a negative number if it did not
    run (`cluster.shard.proposals.delivery`). answer: JSON: the result, or why there is none."""

    item: ItemId
    code: int
    answer: Raw = Raw(b"null")


_NOTHING: Final = b"{}"
"""The parameters of an item that was taken back."""

_decode_delivery = msgspec.json.Decoder(Delivery).decode
_decode_conclusion = msgspec.json.Decoder(Conclusion).decode


def decode_delivery(payload: bytes) -> Delivery:
    """Read the payload of a delivery. Raises InvalidPayload."""
    try:
        return _decode_delivery(payload)
    except msgspec.DecodeError as error:
        raise InvalidPayload(f"that delivers nothing: {error}") from None


def decode_conclusion(payload: bytes) -> Conclusion:
    """Read the payload of a conclusion. Raises InvalidPayload."""
    try:
        return _decode_conclusion(payload)
    except msgspec.DecodeError as error:
        raise InvalidPayload(f"that concludes nothing: {error}") from None


def outbox_field() -> dict[str, FieldSpec]:
    """The hidden field, by the ids of items. It is unset until it is first used."""
    return {OUTBOX_FIELD: _FIELD}


_FIELD: Final = replace(field_spec(OUTBOX_FIELD, dict[str, Sent], owner=Sent), has_default=False)


class DocumentOutbox:
    """The items of one document. See runtime.Outbox."""

    __slots__ = ("_bytes", "_changed", "_journal", "_root", "_settings", "_waiting")

    def __init__(self, root: StateRoot, journal: Journal, settings: Settings) -> None:
        self._root = root
        self._journal = journal
        self._settings = settings
        self._waiting: dict[str, list[str]] | None = None
        """The ids of the items for each target, in order. None until it is counted, and after something was undone."""
        self._bytes = 0
        """The size of all that is in `_waiting`."""
        self._changed: dict[str, None] | None = None
        """The targets that `news` is about."""

    @property
    def _items(self) -> Dict[str, Sent] | dict[str, Sent]:
        items: Dict[str, Sent] | dict[str, Sent] = self._root.get(OUTBOX_FIELD) if self._root.is_set(OUTBOX_FIELD) else {}
        return items

    @property
    def _sent(self) -> dict[str, Sent]:
        """All items, only for reading. This is much faster than `_items`, which gives each one a handle."""
        return dict(self._root.raw(OUTBOX_FIELD)._moot_parts()) if self._root.is_set(OUTBOX_FIELD) else {}

    def __len__(self) -> int:
        return len(self._items)

    def _by_target(self) -> dict[str, list[str]]:
        """See `_waiting`."""
        if self._waiting is None:
            self._waiting, self._bytes, self._changed = {}, 0, None
            for id, sent in self._sent.items():
                self._waiting.setdefault(sent.to, []).append(id)
                self._bytes += _size_of(sent)
        return self._waiting

    def _write(self, to: str, more_bytes: int) -> dict[str, list[str]]:
        """The command changes what is on its way to a target. Returns what is to be changed with it."""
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

    def put(self, sent: Sent) -> str:
        """Add an item and return its id. Exhausts the budget `outbox` when too much is on its way."""
        if not self._root.is_set(OUTBOX_FIELD):
            self._root.set(OUTBOX_FIELD, {})
        waiting = self._write(sent.to, _size_of(sent))
        if self._bytes > self._settings.outbox_bytes_max:
            METER.exhaust("outbox")
        charge_items(len(sent.payload) + len(sent.defaults))
        id = made_id(sent.index, sent.number)
        self._items[id] = sent
        waiting.setdefault(sent.to, []).append(id)
        return id

    def take_back(self, id: str) -> int:
        """Let an item not run any more, if it has not. Returns how many there are of that id."""
        item = self._items.get(id)
        if item is None:
            return 0
        charge(4)
        self._write(item.to, len(_NOTHING) + ITEM_BYTES - _size_of(item))
        item.channel, item.payload, item.creates, item.defaults = "", _NOTHING, False, b""
        return 1

    # Called by the leader of the shard, and when it is known what came of an item

    def first(self, *, alone: bool = True) -> dict[str, Item]:
        """See runtime.Outbox."""
        waiting, sent = self._by_target(), self._sent
        self._changed = {} if alone else None
        return {to: _item_of(sent[ids[0]]) for to, ids in waiting.items()}

    def news(self) -> dict[str, Item | None] | None:
        """See runtime.Outbox."""
        waiting, changed = self._by_target(), self._changed
        if changed is None:
            return None
        self._changed = {}
        return {to: _item_of(self._items[waiting[to][0]]) if to in waiting else None for to in changed}

    def all(self) -> tuple[Item, ...]:
        """See runtime.Outbox."""
        return tuple(map(_item_of, self._sent.values()))

    def has(self, item: ItemId) -> bool:
        """See runtime.Outbox."""
        sent = self._items.get(made_id(*item[1:]))
        return sent is not None and sent.epoch == item[0]

    def find(self, item: ItemId) -> tuple[str, Sent]:
        """An item that is on its way, with its id. Raises NotArmed."""
        id = made_id(*item[1:])
        if not self.has(item):
            raise NotArmed(f"no item {id} is on its way")
        return id, self._items[id]

    def remove(self, id: str) -> None:
        """It is known what came of an item."""
        charge(4)
        sent = self._items[id]
        waiting = self._write(sent.to, -_size_of(sent))
        waiting[sent.to].remove(id)
        if not waiting[sent.to]:
            del waiting[sent.to]
        del self._items[id]

    @property
    def handlers(self) -> frozenset[str]:
        """Names of the handlers that will be told what came of items."""
        return frozenset(item.then for item in self._sent.values() if item.then)


def made_id(index: int, number: int) -> str:
    """The id of something that no author has named: the command that made it, and its number there."""
    return f"{MADE_ID}{index}.{number}"


def made_by(id: str) -> int:
    """The index of the command that made something; 0 if its author has named it."""
    index = id.removeprefix(MADE_ID).partition(".")[0]
    return int(index) if id.startswith(MADE_ID) and index.isdecimal() else 0


def shows_fault(conclusion: Conclusion) -> bool:
    """Whether something is wrong that no handler can deal with: with the code, with what is deployed, or with the history."""
    answer: object = canonical_json.decode(bytes(conclusion.answer))
    if conclusion.code == Code.REJECTED:
        return answer != TAKEN_BACK
    return conclusion.code == LOST or (conclusion.code == ABSENT and answer == {"reason": UnknownSpace.reason})


def dead_letter(outcome: Outcome, to: str, channel: str, conclusion: Conclusion, invocation: Invocation) -> Outcome:
    """The outcome of a conclusion of which no handler is told, or which shows a fault. If the item did not do what it should,
    operators are told.
    """
    if conclusion.code != Code.OK and channel:
        answer = canonical_json.decode(bytes(conclusion.answer)) or {}
        why = _UNDONE[conclusion.code] + "".join(f": {value}" for value in answer.values())
        if answer == TAKEN_BACK:
            why = "its time was over"
        outcome.error = "\n".join(filter(None, [outcome.error, f"NotDelivered: {channel} to {to}: {why}"]))
        outcome.error_id = error_id_of(invocation)
    return outcome


_UNDONE: Final[dict[int, str]] = {
    Code.REFUSED: "it was refused",
    Code.FAILED: "the handler failed",
    Code.BUDGET: "the handler exceeded its budget",
    Code.DENIED: "the document does not admit this one",
    Code.POISONED: "an operator isolated the message",
    Code.REJECTED: "the document's code does not take the message",
    ABSENT: "there is no such document",
    LOST: "the history of the sender was cut, and nobody knows whether it has run",
}


def _size_of(sent: Sent) -> int:
    """The size of an item in the outbox."""
    return len(sent.payload) + len(sent.defaults) + ITEM_BYTES


def _item_of(sent: Sent) -> Item:
    at = (sent.epoch, sent.index, sent.number)
    return Item(at, sent.to, sent.channel, sent.payload, sent.until, sent.creates, sent.hops, defaults=sent.defaults)
