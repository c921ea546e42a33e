"""`link` and `links`: document attributes that hold the last received exports of other documents.

    class Room(Document):
        host: str = field.public("")
        card = link(Profile.card, key=lambda self: self.host)

`self.card` is a Maybe. The key is recomputed from the state on every read, so the attribute never returns another key's value.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import cached_property
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, TypeVar

from msgspec import UNSET

from cluster.documents import canonical_json
from cluster.documents.api.document import Document, class_of, marks_of
from cluster.documents.api.newer_values import without_unknown
from cluster.documents.api.policies import Mistake
from cluster.documents.handlers.author_errors import returned_by
from cluster.documents.handlers.context import NOTHING, Maybe
from cluster.documents.handlers.links import KEYS_MAX, KEYS_STEPS_MAX, LINKS_FIELD, WITHHELD
from cluster.documents.handlers.messages import target_of
from cluster.documents.meter import METER, charge, charge_items, enter_call, leave_call
from cluster.documents.state import StateType
from cluster.documents.state.blob_store import holds_blobs
from cluster.documents.stored_formats.allowed_modules import require_option
from cluster.documents.stored_formats.rules import WITHHELD_LINK_FIELDS
from cluster.errors import InvalidName
from cluster.ids import Position, Principal, check_space

if TYPE_CHECKING:
    from cluster.documents.declaration.channels import Channel

T = TypeVar("T")

LINKS_MAX: Final = 16
"""Maximum number of links per class."""
_OMITTED: Final[Any] = UNSET
_UNFIT: Final = (TypeError, ValueError, InvalidName)
"""The exceptions that a state type raises for an invalid value."""


@dataclass(frozen=True, slots=True)
class Link:
    """The declaration of a link in a class body. `read_links` replaces it with a `Linked` descriptor.

    many: whether the function `keys`, which selects the linked documents, returns several keys.
    steps: the step budget for computing the keys.
    stale_ok: see `link`.
    """

    export: Callable[..., Any]
    keys: Callable[[Any], Any]
    many: bool
    steps: int = KEYS_STEPS_MAX
    stale_ok: bool = False

    def __set__(self, document: Document, value: object) -> None:
        """Distinguishes a link from a constant. It is never called, because `Linked` replaces this object."""


def link(export: Callable[[Any], T], *, key: Callable[[Any], str | Principal | None], stale_ok: bool = _OMITTED) -> Maybe[T]:
    """Declares a link to another document's export: `card = link(Profile.card, key=lambda self: self.host)`.

    Reading the attribute returns a Maybe with the most recently received value. The function `key` returns the other document's
    key, as a string or Principal. If it returns None or "", no document is linked.

    With `stale_ok=True`, handlers read the last value instead of failing while the source is unreachable, and gates and
    policies cannot read the link.
    """
    return Link(export, key, many=False, stale_ok=_is_stale_ok(stale_ok))  # type: ignore[return-value]  # see `read_links`


def links(
    export: Callable[[Any], T], *, keys: Callable[[Any], Iterable[str | Principal]], stale_ok: bool = _OMITTED
) -> dict[str, Maybe[T]]:
    """Declares links to the same export of up to 256 documents: `cards = links(Profile.card, keys=lambda self: self.members)`.
    Reading the attribute returns a dictionary with a Maybe for each key. For `stale_ok`, see `link`.
    """
    return Link(export, keys, many=True, stale_ok=_is_stale_ok(stale_ok))  # type: ignore[return-value]


def _is_stale_ok(given: object) -> bool:
    """Validate the option `stale_ok`. Raises TypeError."""
    if given is UNSET:
        return False
    require_option("link(stale_ok=)", METER.semantics)
    if not isinstance(given, bool):
        raise TypeError("`stale_ok` must be True or False")
    return given


class Linked:
    """The descriptor that implements a link attribute of a document.

    prefix: `space.export`. Together with a document's key, it identifies one linked value (see handlers/links.py).
    type: the type of the exported values.
    handler: the handler that is called when a linked value changes, if any.
    steps, stale_ok: see `Link`.
    """

    __slots__ = ("_link", "handler", "name", "prefix", "stale_ok", "steps", "type")

    def __init__(self, name: str, link: Link, prefix: str, type: StateType) -> None:
        self.name = name
        self._link = link
        self.prefix = prefix
        self.type = type
        self.steps = link.steps
        self.stale_ok = link.stale_ok
        self.handler: Channel | None = None

    @property
    def keys(self) -> Callable[[Any], Any]:
        """The author's function that selects the sources."""
        return self._link.keys

    def is_of(self, link: object) -> bool:
        """Whether this descriptor was created from `link`."""
        return self._link is link

    def sources(self, document: Document) -> dict[str, str]:
        """Return the linked sources by key. Raises TypeError, InvalidName, or any error of the author's function."""
        charge(4)
        enter_call()
        try:
            given = self._link.keys(document)
        finally:
            leave_call()

        try:
            if not self._link.many:
                found = [] if given is None or given == "" else [given]
            elif type(given) in (str, Principal):
                raise TypeError("`keys` must return a collection of keys, such as a list: use `link` for a single document")
            else:
                found = list(islice(given, KEYS_MAX + 1))
            keys = list(map(target_of, found))
        except (TypeError, InvalidName) as error:
            returned_by(self._link.keys, error)
            raise

        if len(keys) > KEYS_MAX:
            METER.exhaust("links")
        charge(len(keys))
        return {key: f"{self.prefix}/{key}" for key in keys}

    def __get__(self, document: Document | None, owner: type) -> object:
        if document is None:
            return self
        received = document._moot_root.get(LINKS_FIELD)
        found = {key: self._maybe(received.get(source)) for key, source in self.sources(document).items()}
        return found if self._link.many else next(iter(found.values()), NOTHING)

    def __set__(self, document: Document, value: object) -> None:
        raise AttributeError(f"{self.name} is a link to another document's export and cannot be assigned")

    def arrived(self, document: Document, key: str) -> Maybe[Any]:
        """Return the value received from one document, for callers that have already computed the key."""
        return self._maybe(document._moot_root.get(LINKS_FIELD).get(f"{self.prefix}/{key}"))

    def misfit(self, body: bytes) -> str:
        """Explain why a received value does not match the link's type, or return "" if it does. A mismatch reads as empty."""
        if body.startswith(WITHHELD):
            return _why_withheld(body)
        try:
            _read(self.type, body)
        except _UNFIT as error:
            return str(error)
        return ""

    def _maybe(self, received: Any) -> Maybe[Any]:
        if received is None:
            return NOTHING
        position = Position(received.epoch, received.index)
        return _Arrived(self.type, received.value, position) if received.value else Maybe(position=position)


def _why_withheld(body: bytes) -> str:
    (fields,) = canonical_json.decode(body).values()
    return f"the link's source hides fields that this code would show ({fields}): give its record the source's markers"


def _read(kind: StateType, body: bytes) -> Any:
    """Decode a received value. Raises one of `_UNFIT`."""
    value = canonical_json.decode(body)
    try:
        return kind.from_json(value)
    except _UNFIT:
        return kind.from_json(without_unknown(kind, value))


class _Arrived(Maybe[Any]):
    """A Maybe that decodes a linked value lazily, because author code may need only one of many linked values."""

    def __init__(self, type: StateType, body: bytes, position: Position) -> None:
        vars(self).update(_moot_type=type, _moot_body=body, position=position)

    __class__ = property(lambda self: Maybe)  # so that it equals a plain Maybe with the same value

    @cached_property
    def _moot_read(self) -> Maybe[Any]:
        """The decoded value, or an empty Maybe if the source's code exports an incompatible type. Raises LookupError."""
        body = vars(self)["_moot_body"]
        charge_items(len(body))
        if body.startswith(WITHHELD) and METER.semantics >= WITHHELD_LINK_FIELDS:
            raise LookupError(_why_withheld(body))
        try:
            return Maybe(_read(vars(self)["_moot_type"], body), True)
        except _UNFIT:
            return NOTHING

    @property
    def value(self) -> Any:
        return self._moot_read.value

    @property
    def present(self) -> bool:
        return self._moot_read.present


_Arrived.__name__ = _Arrived.__qualname__ = Maybe.__name__  # so that it prints like a plain Maybe


def read_links(
    cls: type[Document],
    type_of: Callable[[Callable[..., Any]], StateType | None],
    refuse: Callable[[object, str, str, str], None],
    mistakes: list[Mistake],
) -> tuple[Linked, ...]:
    """Read the links of a class and install their descriptors.

    type_of: returns the result type of a function.
    refuse: called for each error.
    mistakes: receives each link that may read the wrong space.
    """
    found = []
    for owner, name, link in _links_of(cls):
        where = (owner, name)
        if not callable(link.keys):
            way_out = "write a function of the document: key=lambda self: self.host"
            refuse(where, "link", f"{name}: the key must be a function, not a {type(link.keys).__name__}", way_out)
            continue

        space, why = _space_of(link.export, cls)
        if why:
            refuse(where, "link", f"{name}: {why}", "link to an @read.export of a document class: link(Profile.card, key=...)")
            continue
        if not space and (ignored := _ignored_space(link.export, cls, owner)):
            reason = f"{name} reads the document's own space, and not {ignored}, because it names a base of its class"
            mistakes.append(Mistake(where, "wrong-space", reason, "derive both classes from a base without a space"))

        kind = type_of(link.export)
        if kind is not None and holds_blobs(kind):
            refuse(where, "link", f"{name} contains a blob, which cannot be shared between documents", "export its hash")
        elif kind is not None:
            found.append(Linked(name, link, f"{space}.{link.export.__name__}", kind))
            setattr(owner, name, found[-1])

    if len(found) > LINKS_MAX:
        refuse(cls, "link", f"there are more than {LINKS_MAX} links", "use `links` for several documents of one class")
    return tuple(found)


def _links_of(cls: type[Document]) -> Iterator[tuple[type, str, Link]]:
    """Yield (defining class, name, link) for each link of a class and its bases."""
    for owner in reversed(cls.__mro__):
        for name, value in list(vars(owner).items()):
            if isinstance(value, Link) and inspect.getattr_static(cls, name) is value:
                yield owner, name, value


def _space_of(export: Any, cls: type[Document]) -> tuple[str, str]:
    """Return (space, error) for the documents that have this export. An empty space means the linking document's own."""
    if not inspect.isfunction(export) or not any(mark.kind == "export" for mark in marks_of(export)):
        return "", "the link's target is not an export"
    return space_defining(export, cls)


def _ignored_space(export: Callable[..., Any], cls: type[Document], owner: type) -> str:
    """Return the space that the class of an export declares, unless it is that of `cls` or of `owner`, which has the link."""
    source = class_of(export)
    if source is None or not source._moot_declares_space:
        return ""
    own = (cls._moot_space, getattr(owner, "_moot_space", ""))
    if source._moot_space in own:
        return ""
    return source._moot_space


def space_defining(function: Callable[..., Any], cls: type[Document]) -> tuple[str, str]:
    """Return (space, error) for the documents that have this method. An empty space means that of `cls`."""
    source = class_of(function)
    if source is None:
        return "", f"{function.__qualname__} is not defined in a document class"
    return space_of_class(source, cls)


def space_of_class(source: type[Document], cls: type[Document]) -> tuple[str, str]:
    """Return (space, error) for the documents of `source`, as `cls` refers to them. An empty space means that of `cls`."""
    if issubclass(cls, source):
        return "", ""
    space = source._moot_space
    try:
        check_space(space)
    except InvalidName as error:
        return "", f"{error}; declare the space in the class: space=..."
    return space, ""
