"""What other documents export, as it last arrived: the state behind `link` and `links`.

It is in a hidden field of the state, under the same journal as everything else. So chain, snapshots, replay and upgrades
contain it. Author code cannot reach the field, and views never show it. The leader of the shard follows the sources that the
document links to, and logs what arrives. The state alone decides whether an update counts: its source must be linked to now,
and it must be newer than what is there. So no leader can do harm by an update that is late or comes twice.

A source is named `space.export/key`. Without a space it is in that of the document itself.

Invariant: while a source is linked to, its positions only rise. Since rules 4, the command that unlinks a source also drops its
value: nobody follows it any more, so it could be arbitrarily old when the source is linked again.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Raw, Struct

from cluster.documents.meter import charge, charge_items
from cluster.documents.state import Dict, FieldSpec, Record, StateRoot, field_spec
from cluster.errors import InvalidPayload, NotArmed

if TYPE_CHECKING:
    from cluster.documents.declaration.channels import Channel
    from cluster.documents.declaration.links import Linked
    from cluster.documents.views.evaluator import Evaluator

LINKS_FIELD: Final = "-links"
"""Not a legal attribute name, so no author's field can have it and no author code can reach it."""
WOKEN_FIELD: Final = "-woken"
"""Only classes with `@on.link` have it. Without their code it says that such a document is followed for while it sleeps."""
KEYS_MAX: Final = 256
"""Keys that `links` may name."""
KEYS_STEPS_MAX: Final = 10_000
"""Steps that a link may use to say which documents it means."""


class Received(Record):
    """value: canonical JSON; empty if the source showed nothing.

    epoch, index: position of the source. at: the index of the command that brought it.
    """

    value: bytes
    epoch: int
    index: int
    at: int


class Update(Struct, frozen=True):
    """What a source shows at a position. link: its name. hops: how many updates had caused each other before this one. present:
    whether it shows anything. The others are as in Received.
    """

    link: str
    epoch: int
    index: int
    hops: int = 0
    present: bool = False
    value: Raw = Raw(b"null")

    @property
    def key(self) -> str:
        """The key of the source."""
        return self.link.partition("/")[2]


_decode = msgspec.json.Decoder(Update).decode


def decode_update(payload: bytes) -> Update:
    """Read the payload of an update. Raises InvalidPayload."""
    try:
        return _decode(payload)
    except msgspec.DecodeError as error:
        raise InvalidPayload(f"that is no update of a link: {error}") from None


def link_fields(*, told: bool) -> dict[str, FieldSpec]:
    """The hidden fields of classes with links: what arrived, by the name of its source. told: whether handlers are told."""
    fields = {LINKS_FIELD: field_spec(LINKS_FIELD, dict[str, Received], owner=Received)}
    return fields | {WOKEN_FIELD: field_spec(WOKEN_FIELD, bool, True, owner=Received)} if told else fields


class DocumentLinks:
    """The links of one document. See runtime.Links."""

    __slots__ = ("_evaluator", "_links", "_revision", "_root", "_wanted", "wakes")

    def __init__(self, root: StateRoot, evaluator: Evaluator, links: tuple[Linked, ...]) -> None:
        self._root = root
        self._evaluator = evaluator
        self._links = links
        self._wanted: dict[str, None] = {}
        self._revision = -1
        """Of the state for which `_wanted` was computed."""
        self.wakes = any(link.handler for link in links)
        """See runtime.Links."""

    @property
    def _received(self) -> Dict[str, Received]:
        received: Dict[str, Received] = self._root.get(LINKS_FIELD)
        return received

    def received(self, source: str) -> Received | None:
        """What arrived from a source, for operators."""
        return self._received.get(source)

    def misfit(self, source: str) -> str:
        """Why the document cannot read what has arrived from a source, for operators; empty if it can."""
        received = self._received.get(source)
        if received is not None and received.value:
            for link in self._links:
                if source.startswith(f"{link.prefix}/") and (why := link.misfit(received.value)):
                    return why
        return ""

    @property
    def wanted(self) -> dict[str, None]:
        """See runtime.Links. A link whose keys cannot be computed has none. While one is aborted, there are no links."""
        evaluator = self._evaluator
        if self._revision != evaluator.revision:
            aborts = evaluator.aborts
            for link in self._links:
                evaluator.remember(f"link {link.name}", partial(link.sources, evaluator.document), {}, link.steps)
            if evaluator.aborts != aborts:
                return {}
        return self._linked()

    def _linked(self) -> dict[str, None]:
        """Like `wanted`, for commands. Raises Runaway."""
        if self._revision != self._evaluator.revision:
            found: dict[str, None] = {}
            for link in self._links:
                found |= dict.fromkeys(self._sources(link).values())
            if found != self._wanted:
                self._wanted = found
            self._revision = self._evaluator.revision
        return self._wanted

    def _sources(self, link: Linked) -> dict[str, str]:
        """See Linked.sources. Raises Runaway."""
        named = partial(link.sources, self._evaluator.document)
        sources: dict[str, str] = self._evaluator.remember_for_command(f"link {link.name}", named, {}, link.steps)
        return sources

    def handlers(self, source: str) -> list[Channel]:
        """The handlers that are told of news from a source."""
        return [link.handler for link in self._links if link.handler is not None and source in self._sources(link).values()]

    def expect(self, payload: bytes) -> Update:
        """The update in a payload. Raises NotArmed unless its source is linked to, and it is newer than what is there."""
        update = decode_update(payload)
        if update.link not in self._linked():
            raise NotArmed(f"nothing links to {update.link}")
        held = self._received.get(update.link)
        if held is None:
            news = update.present
        else:
            now, before = (update.epoch, update.index), (held.epoch, held.index)
            news = now > before or (now == before and update.present != bool(held.value))
        if not news:
            raise NotArmed(f"{update.link} has nothing newer")
        return update

    def lacks(self, payload: bytes) -> bool:
        """See runtime.Links."""
        if not self.wanted:  # also if that is aborted
            return False
        try:
            update = self.expect(payload)
        except NotArmed:
            return False
        held = self._received.get(update.link)
        return held is None or held.value != _value_of(update)

    def unlinked(self) -> list[str]:
        """The sources that have a value, but are no longer linked to. Call it between commands. Raises Runaway."""
        if not self._received:
            return []
        linked = self._linked()
        return [source for source in self._received if source not in linked]

    def drop(self, sources: list[str]) -> None:
        """Forget the values of these sources."""
        for source in sources:
            del self._received[source]

    def take(self, update: Update, index: int) -> None:
        """Keep an update that `expect` let pass. There is never more than one value for each source that is linked to."""
        received, value = self._received, _value_of(update)
        charge(4)
        charge_items(len(value))
        if update.link not in received and len(received) >= len(self._wanted):
            for source in [source for source in received if source not in self._wanted]:
                charge(4)
                del received[source]
        received.put(update.link, Received(value, update.epoch, update.index, index))


def _value_of(update: Update) -> bytes:
    return bytes(update.value) if update.present else b""
