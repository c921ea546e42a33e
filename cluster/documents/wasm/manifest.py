"""The members of a manifest, as msgspec reads them. docs/authoring/wasm.md explains each.

Types are texts, spelt as in docs/authoring/state.md. Nothing here looks at what they say.
"""

from __future__ import annotations

from typing import Any, Final, Literal

from msgspec import UNSET, Struct

IDS_MAX: Final = 16
SINCE_FORMAT_3: Final = ("routes", "sends", "presence", "links", "record_upgrades", "aggregates")
"""Members that nodes of older releases do not know."""


class Argument(Struct, frozen=True, forbid_unknown_fields=True):
    """A parameter with a default, as JSON. One without is only its type."""

    type: str
    default: Any = UNSET


class RecordField(Argument, frozen=True, forbid_unknown_fields=True):
    """A field of a record. was: its name in the previous version."""

    visible: Literal["public", "private"] = "public"
    was: str | None = None


class Refusal(Struct, frozen=True, forbid_unknown_fields=True):
    """A refusal that tells its caller more than a text. fields: their types."""

    text: str
    fields: dict[str, str] = {}


class Field(Argument, frozen=True, forbid_unknown_fields=True):
    """A field of the document. See FieldOptions.

    visible: public, private, or the name of a policy. latest: the rows that a window of a table shows.
    """

    visible: str = "private"
    key: str | None = None
    index: tuple[str, ...] = ()
    latest: int | None = None
    add: str | None = None
    was: str | None = None


class Function(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A function of the module.

    reads: the fields that it is given. `bids[who]` and `bids[args.name]` give one row or entry.
    """

    reads: tuple[str, ...] = ()


class Handler(Function, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A function that may write. ids: how many new ids it is given."""

    ids: int = 0


class Construct(Handler, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The constructor, and alarms."""

    args: dict[str, str | Argument] = {}


class Message(Construct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """allow: the name of the policy that is asked after the gate."""

    result: str = "None"
    allow: str | None = None


class Answer(Handler, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Takes the answer to an ask. value: its type."""

    value: str
    result: str = "None"


class View(Function, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """who: whether each viewer has a view of its own."""

    result: str
    args: dict[str, str | Argument] = {}
    who: bool = False


class Export(Function, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A value for other documents. to: the name of the policy that opens it."""

    result: str
    to: str | None = None


class Link(Struct, frozen=True, forbid_unknown_fields=True):
    """Follows an export of other documents. The program says of which ones.

    space: empty for the document's own class. value: the type of what another class exports. many: whether there are several
    keys. told: whether a handler is told of news.
    """

    export: str
    space: str = ""
    value: str = ""
    many: bool = False
    told: bool = False


class Presence(Struct, frozen=True, forbid_unknown_fields=True):
    """What connections show each other. value: a record. to: the name of the policy for those who see it."""

    value: str
    to: str | None = None


class Route(Construct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Answers the HTTP requests at a path. GET only reads.

    body: the type of its JSON, or `form`; it is text if neither is said. result: the type of the JSON that is answered, or
    empty for a whole response.
    """

    path: str
    method: Literal["GET", "POST", "PUT", "PATCH", "DELETE"] = "GET"
    body: str = ""
    result: str = ""
    allow: str | None = None


class Upgrade(Handler, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """before: the old fields that it is given."""

    before: tuple[str, ...] = ()


class Measure(Struct, frozen=True, forbid_unknown_fields=True, tag_field="kind", tag=str.lower):
    """What an aggregate says of all documents. Each kind has the parameters of its function in `measure`."""


class Count(Measure, frozen=True):
    """How many documents there are."""


class _OfField(Measure, frozen=True):
    by: str = ""
    disclose: bool = False


class Sum(_OfField, frozen=True):
    """The sum of a field."""


class Min(_OfField, frozen=True):
    """Its lowest value."""


class Max(_OfField, frozen=True):
    """Its highest value."""


class Top(_OfField, frozen=True, kw_only=True):
    """The documents with its highest values."""

    most: int
    lowest: bool = False


class Group(_OfField, frozen=True):
    """A measure for each of its values."""

    of: Count | Sum = Count()


class Index(Measure, frozen=True):
    """All documents, in the order of some fields."""

    by: tuple[str, ...] = ()
    of: str = ""


class Aggregate(Struct, frozen=True, forbid_unknown_fields=True):
    """Adds up what all documents export. source: the name of the export. gate: `anyone`, or a condition about `who`."""

    source: str
    gate: str
    measures: dict[str, Count | Sum | Min | Max | Top | Group | Index]


class Manifest(Struct, frozen=True, forbid_unknown_fields=True):
    """document: the name of the class. module: the file beside the manifest. listing: who may list all documents. page: the
    file in `static/` that everybody is shown. space: where others find its documents, if not under the name of the class.
    """

    document: str
    module: str
    gate: str | Function
    listing: str | None = None
    version: int = 1
    on_missing: Literal["refuse", "create"] = "refuse"
    page: str = ""
    space: str = ""
    records: dict[str, dict[str, str | RecordField]] = {}
    events: dict[str, dict[str, str | RecordField]] = {}
    refusals: dict[str, str | Refusal] = {}
    policies: dict[str, str] = {}
    fields: dict[str, str | Field] = {}
    presence: dict[str, Presence] = {}
    construct: Construct | None = None
    messages: dict[str, Message] = {}
    alarms: dict[str, Construct] = {}
    answers: dict[str, Answer] = {}
    views: dict[str, View] = {}
    exports: dict[str, Export] = {}
    links: dict[str, Link] = {}
    aggregates: dict[str, Aggregate] = {}
    routes: dict[str, Route] = {}
    upgrades: dict[str, Upgrade] = {}
    record_upgrades: dict[str, Upgrade] = {}
    """By the version that they start from and the record that they make: `1 Order`."""
    sends: dict[str, dict[str, dict[str, str | Argument]]] = {}
    """Messages of other documents: their arguments, by space and name."""
    connect: Handler | None = None
    disconnect: Handler | None = None
    delete: Handler | None = None
