"""`Presence[Cursor]`: one small typed value for each connection that watches. It is in no state and in no log.

    class Notes(Document):
        cursors: Presence[Cursor] = field.public()

A client sets the value of its own connection. Viewers who may see the field get `{"cursors": {connection: {...}}}` as a
part of their view. The leader of the shard keeps the values in memory and drops them with the connection. The name of a
connection begins with its principal.

Invariant: author code never sees presence. So handlers, views, exports, histories and replicas do not depend on who is
connected.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final, Generic, NoReturn, TypeVar, get_args, get_origin, get_type_hints

from cluster.documents import canonical_json
from cluster.documents.declaration.channels import Refuse
from cluster.documents.declaration.document import Document, is_policy
from cluster.documents.execution.blobs import holds_blobs
from cluster.documents.state import FieldOptions, Record
from cluster.documents.state.fields import ABSENT
from cluster.documents.state.record import RecordType, record_type_of
from cluster.documents.state.spellings import read
from cluster.documents.views.record_redaction import redactor_of
from cluster.errors import InvalidName, InvalidPayload, TooLarge

T = TypeVar("T")

PRESENCE_BYTES_MAX: Final = 256
"""Of one connection's value, as JSON."""
_DEPTH_MAX: Final = 8


class Presence(Generic[T]):
    """A field that holds one Record per connection. Clients write and see it; handlers cannot read it."""

    __slots__ = ()


@dataclass(slots=True, frozen=True)
class PresenceField:
    """A declared Presence field.

    policy: decides who may see it, `(self, who)`. None admits everyone whom the gate admits.
    """

    name: str
    type: RecordType
    policy: Callable[..., bool] | None

    def schema(self, definitions: dict[str, Any]) -> dict[str, Any]:
        """JSON Schema of a connection's value, under the field's name."""
        who = {"visible": "public" if self.policy is None else "by policy"}
        return {self.name: who | self.type.json_schema(definitions)}

    def canonical(self, payload: bytes) -> bytes:
        """The canonical form of a client's value. Raises InvalidPayload or TooLarge."""
        given = canonical_json.parse(payload, bytes_max=PRESENCE_BYTES_MAX, depth_max=_DEPTH_MAX)
        try:
            value = canonical_json.encode(self.type.to_json(read(self.type, given)))
        except (TypeError, ValueError, InvalidName) as error:
            raise InvalidPayload(f"{self.name}: {error}") from None
        if len(value) > PRESENCE_BYTES_MAX:
            raise TooLarge(f"{self.name} has at most {PRESENCE_BYTES_MAX} bytes", limit="presence_bytes_max")
        return value


class Unreadable:
    """Takes the place of the field in the class. Code that reads or writes it fails. declared: what it replaces."""

    __slots__ = ("_moot_declared", "_name")

    def __init__(self, name: str, declared: object) -> None:
        self._name = name
        self._moot_declared = declared

    def __get__(self, document: Document | None, owner: type) -> Unreadable:
        if document is None:
            return self
        self._refuse()

    def __set__(self, document: Document, value: object) -> None:
        self._refuse()

    def _refuse(self) -> NoReturn:
        raise AttributeError(f"{self._name} is what connections show each other: a document's code cannot see it")


def is_presence(name: str, annotation: Any, owner: type) -> Any:
    """The resolved annotation if it is a Presence, else None."""
    if isinstance(annotation, str):
        if "Presence" not in annotation:
            return None
        try:
            annotation = get_type_hints(owner).get(name)
        except Exception:
            return None  # the other fields' annotations say what is wrong
    return annotation if get_origin(annotation) is Presence or annotation is Presence else None


def read_presence(name: str, annotation: Any, value: object, refuse: Refuse) -> PresenceField | None:
    """Read the declaration of a Presence field. None when it was refused."""
    (kind,) = get_args(annotation) or (None,)
    if not (isinstance(kind, type) and issubclass(kind, Record)):
        refuse("presence", f"{name} says nothing of what connections show", "write Presence[Cursor] with a Record")
        return None
    record = record_type_of(kind)
    if redactor_of(record) is not None:
        refuse("presence", f"{name}: {kind.__name__} hides something of itself", "say with field.visible who sees it")
    if holds_blobs(record):
        refuse("presence", f"{name}: {kind.__name__} has a blob, and what connections show is kept nowhere", "show its hash")
    given = FieldOptions() if value is inspect.Parameter.empty else value
    options = given if isinstance(given, FieldOptions) else FieldOptions(default=given)
    policy = options.visibility if callable(options.visibility) else None
    if policy is not None and (not is_policy(policy) or len(inspect.signature(policy).parameters) != 2):
        refuse("presence", f"{name} is visible by something else than a policy", "write a @read.policy that takes (self, who)")
    elif policy is None and options.visibility != "public":
        refuse("presence", f"nobody would see {name}", "write field.public() or field.visible(policy)")
    of_state = (options.default, options.key, options.window, options.add, options.was)
    if of_state != (ABSENT, None, None, None, None) or options.index:
        refuse("presence", f"{name} has an option of a field of the state", "leave it out")
    return PresenceField(name, record, policy)
