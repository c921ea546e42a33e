"""The latest values that a document has received from the exports of other documents, which back `link` and `links`.

The values are stored in a hidden state field and journaled like any other field, so the digest chain, snapshots, replay and
upgrades include them. Document code cannot access the field, and views never show it. The shard leader subscribes to the linked
sources and logs their updates. The state alone determines whether an update is applied: its source must currently be linked,
and it must be newer than the stored value, or correct it. Late or duplicate updates from any leader are therefore harmless.

A source is named `space.export/key`. If the space is omitted, it is the document's own.

Invariant: while a source is linked, its position never decreases. From log semantics 4 on, the command that unlinks a source
also drops its value, which is no longer updated and could be arbitrarily stale when the source is linked again.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import UNSET, Raw, Struct, UnsetType

from cluster.documents.meter import charge, charge_items
from cluster.documents.state import Dict, FieldSpec, Record, StateRoot, field_spec
from cluster.documents.stored_formats.rules import WITHHELD_LINK_FIELDS
from cluster.errors import InvalidPayload, NotArmed

if TYPE_CHECKING:
    from cluster.documents.declaration.channels import Channel
    from cluster.documents.declaration.links import Linked
    from cluster.documents.runtime import LinkFilter, LinkUses
    from cluster.documents.views.evaluator import Evaluator

LINKS_FIELD: Final = "-links"
"""This is not a valid attribute name, so document code can neither declare nor access it."""
LINK_HANDLERS_FIELD: Final = "-woken"
"""Marks documents with `@on.link` handlers, so that a node can follow their links without loading them or their code."""
KEYS_MAX: Final = 256
"""The maximum number of keys that `links` may select."""
KEYS_STEPS_MAX: Final = 10_000
"""The step budget for computing the keys of a link."""
SPARE_BYTES: Final = 1024 * 1024
"""How far updates may take a document beyond its size limit. A full document would otherwise keep admitting by an old copy."""
WITHHELD: Final = b'{"-withheld":'
"""The start of a copy that stands for a value which the document may not have (see execution/withheld_fields.py)."""


class Received(Record):
    """The latest value received from one linked document.

    value: the value as canonical JSON, or empty if the linked document exported nothing.
    epoch, index: the linked document's position.
    at: the index of the command that stored the value.
    """

    value: bytes
    epoch: int
    index: int
    at: int


class Update(Struct, frozen=True):
    """The payload of a link update: the value that a linked (source) document exported at one position.

    link: the name of the source.
    epoch, index: the source's position.
    hops: the length of the chain of link updates that caused this update.
    present: whether the source exports a value.
    doubt: set if the value may rest on a stale link (`cluster.shard.model.link_freshness`). Applying the update ignores it.
    overdraws: whether the update may use `SPARE_BYTES`. Leaders set it from log version 5 on.
    shared: whether all documents of the subscriber's space receive this value. Set only on request, and never logged.
    abstains: for a permit that is not granted, that the policy has not said no either. Never logged.
    """

    link: str
    epoch: int
    index: int
    hops: int = 0
    present: bool = False
    value: Raw = Raw(b"null")
    doubt: int | UnsetType = UNSET
    overdraws: bool | UnsetType = UNSET
    shared: bool | UnsetType = UNSET
    abstains: bool | UnsetType = UNSET

    @property
    def key(self) -> str:
        """The key of the source."""
        return self.link.partition("/")[2]


_decode = msgspec.json.Decoder(Update).decode


def decode_update(payload: bytes) -> Update:
    """Decode the payload of an update. Raises InvalidPayload."""
    try:
        return _decode(payload)
    except msgspec.DecodeError as error:
        raise InvalidPayload(f"invalid link update: {error}") from None


def withheld_copy(fields: list[str]) -> bytes:
    """Return the copy that replaces a value because of these fields."""
    return b"%b%b}" % (WITHHELD, msgspec.json.encode(", ".join(fields)))


def link_fields(*, has_handlers: bool) -> dict[str, FieldSpec]:
    """The hidden fields of classes with links: the received values by source, and a flag for `@on.link` handlers."""
    fields = {LINKS_FIELD: field_spec(LINKS_FIELD, dict[str, Received], owner=Received)}
    return (
        fields | {LINK_HANDLERS_FIELD: field_spec(LINK_HANDLERS_FIELD, bool, True, owner=Received)} if has_handlers else fields
    )


class DocumentLinks:
    """The subscriptions of one document to the exports of others, and their latest values. Implements `runtime.Links`."""

    __slots__ = (
        "_clean",
        "_clean_at",
        "_clean_under",
        "_evaluator",
        "_links",
        "_revision",
        "_root",
        "_semantics",
        "_wanted",
        "uses",
        "wakes",
    )

    def __init__(
        self, root: StateRoot, evaluator: Evaluator, links: tuple[Linked, ...], uses: LinkUses, semantics: int
    ) -> None:
        self.uses = uses
        """See runtime.Links."""
        self._root = root
        self._evaluator = evaluator
        self._links = links
        self._semantics = semantics
        self._wanted: dict[str, None] = {}
        self._revision = -1
        """The state revision for which `_wanted` was computed."""
        self._clean: dict[str, bytes] = {}
        self._clean_under: LinkFilter | None = None
        self._clean_at = -1
        """The copies that a filter has left unchanged, that filter, and the state revision at which that held for all."""
        self.wakes = any(link.handler for link in links)
        """See runtime.Links."""

    @property
    def _received(self) -> Dict[str, Received]:
        received: Dict[str, Received] = self._root.get(LINKS_FIELD)
        return received

    def received(self, source: str) -> Received | None:
        """Return the latest value from a source, for operators."""
        return self._received.get(source)

    def has_value(self, source: str) -> bool:
        """See runtime.Links."""
        received = self._received.get(source)
        return received is not None and bool(received.value)

    def counted(self) -> dict[str, bytes]:
        """See runtime.Links. The stored copies stand in for keys whose computation was aborted."""
        wanted = self.wanted
        is_aborted = self._revision != self._evaluator.revision
        known = self._received if is_aborted else wanted
        sources = sorted(each for each in known if each.partition("/")[0] in self.uses.counted)

        values = {}
        for source in sources:
            held = self._received.get(source)
            values[source] = b"" if held is None else held.value
        return values

    def misfit(self, source: str) -> str:
        """Explain to operators why the document cannot decode the latest value from a source. Empty if it can."""
        received = self._received.get(source)
        if received is not None and received.value:
            for link in self._links:
                if source.startswith(f"{link.prefix}/") and (why := link.misfit(received.value)):
                    return why
        return ""

    @property
    def wanted(self) -> dict[str, None]:
        """See runtime.Links. A link whose key function fails has no sources. If one is aborted, the result is empty."""
        evaluator = self._evaluator
        if self._revision != evaluator.revision:
            aborts = evaluator.aborts
            for link in self._links:
                evaluator.remember(f"link {link.name}", partial(link.sources, evaluator.document), {}, link.steps)
            if evaluator.aborts != aborts:
                return {}
        return self._linked_sources()

    def _linked_sources(self) -> dict[str, None]:
        """Like `wanted`, for use in commands. Raises Runaway."""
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
        """Return the handlers to call for an update from a source."""
        return [link.handler for link in self._links if link.handler is not None and source in self._sources(link).values()]

    def expect(self, payload: bytes) -> Update:
        """Decode an update. Raises NotArmed unless its source is linked and it is newer than the stored value."""
        update = decode_update(payload)
        if update.link not in self._linked_sources():
            raise NotArmed(f"the document has no link to {update.link}")
        held = self._received.get(update.link)
        if held is None:
            news = update.present
        else:
            now = (update.epoch, update.index)
            before = (held.epoch, held.index)
            differs = update.present != bool(held.value)
            if self._semantics >= WITHHELD_LINK_FIELDS:
                differs = value_of(update) != held.value
            news = now > before or (now == before and differs)
        if not news:
            raise NotArmed(f"the update from {update.link} is not newer than the stored value")
        return update

    def lacks(self, payload: bytes) -> bool:
        """See runtime.Links."""
        if not self.wanted:  # also empty if computing the keys was aborted
            return False
        try:
            update = self.expect(payload)
        except NotArmed:
            return False
        held = self._received.get(update.link)
        return held is None or held.value != value_of(update)

    def corrections(self, withheld: LinkFilter) -> list[bytes]:
        """See runtime.Links. Every operation calls this, so each copy is decoded only once per filter."""
        if withheld is not self._clean_under:
            self._clean = {}
            self._clean_under = withheld
        elif self._clean_at == self._evaluator.revision:
            return []

        updates = []
        clean = {}
        for source in self.wanted:
            held = self._received.get(source)
            if held is None:
                continue
            if self._clean.get(source) == held.value or (value := withheld.apply(source, held.value)) == held.value:
                clean[source] = held.value
            else:
                updates.append(Update(source, held.epoch, held.index, present=True, value=Raw(value), overdraws=True))
        self._clean = clean
        self._clean_at = -1 if updates else self._revision
        return [msgspec.json.encode(each) for each in updates]

    def unlinked_sources(self) -> list[str]:
        """Return the sources that have a value but are no longer linked. Call this only between commands. Raises Runaway."""
        if not self._received:
            return []
        linked = self._linked_sources()
        return [source for source in self._received if source not in linked]

    def drop(self, sources: list[str]) -> None:
        """Remove the values of these sources."""
        for source in sources:
            del self._received[source]

    def take(self, update: Update, index: int) -> None:
        """Store an update that `expect` accepted.

        The number of stored values never grows beyond the number of linked sources.
        """
        received = self._received
        value = value_of(update)
        charge(4)
        charge_items(len(value))
        if update.link not in received and len(received) >= len(self._wanted):
            for source in [source for source in received if source not in self._wanted]:
                charge(4)
                del received[source]
        received.put(update.link, Received(value, update.epoch, update.index, index))


def value_of(update: Update) -> bytes:
    """Return the copy that an update leaves."""
    return bytes(update.value) if update.present else b""
