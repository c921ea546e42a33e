"""`Presence[Cursor]`: one small, typed, ephemeral value per watching connection. It is not part of the state or the log.

    class Notes(Document):
        cursors: Presence[Cursor] = field.public()

A client sets the value for its own connection. Viewers that may see the field receive `{"cursors": {connection: {...}}}` as
part of their view. The shard leader keeps the values in memory and drops each when its connection ends. A connection's name
starts with its principal.

Invariant: author code cannot read presence, so handlers, views, exports, histories and replicas do not depend on it.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final, Generic, NoReturn, TypeVar, get_args, get_origin, get_type_hints

from cluster.documents import canonical_json
from cluster.documents.api.document import Document, is_policy
from cluster.documents.declaration.channels import Refuse
from cluster.documents.state import FieldOptions, Record, expansion
from cluster.documents.state.blob_store import holds_blobs
from cluster.documents.state.expansion import SLIGHT
from cluster.documents.state.fields import ABSENT
from cluster.documents.state.json_coercion import read
from cluster.documents.state.record_redaction import redactor_of
from cluster.documents.state.values.record import RecordType, record_type_of
from cluster.errors import InvalidName, InvalidPayload, TooLarge

T = TypeVar("T")

PRESENCE_BYTES_MAX: Final = 2048
"""Maximum size of one connection's value, as JSON."""
_DEPTH_MAX: Final = 8


class Presence(Generic[T]):
    """A field for transient data such as cursor positions, which holds one Record per connection. Each client sets its own
    record and sees those of other clients. Handlers cannot read the field.
    """

    __slots__ = ()


@dataclass(slots=True, frozen=True)
class PresenceField:
    """The validated declaration of a Presence field.

    policy: decides who may see the field, `(self, who)`. None allows every principal that passes the gate.
    """

    name: str
    type: RecordType
    policy: Callable[..., bool] | None

    def schema(self, definitions: dict[str, Any]) -> dict[str, Any]:
        """Return the JSON Schema of a connection's value, keyed by the field's name."""
        who = {"visible": "public" if self.policy is None else "by policy"}
        return {self.name: who | self.type.json_schema(definitions)}

    def canonical(self, payload: bytes) -> bytes:
        """Return the canonical form of a client's value. Raises InvalidPayload or TooLarge."""
        given = canonical_json.parse(payload, bytes_max=PRESENCE_BYTES_MAX, depth_max=_DEPTH_MAX, large_floats=True)
        if len(payload) >= expansion.safe_bytes([self.type], SLIGHT) and expansion.exceeds([(self.type, given)], SLIGHT):
            raise self._too_large()
        try:
            value = canonical_json.encode(self.type.to_json(read(self.type, given)))
        except (TypeError, ValueError, InvalidName) as error:
            raise InvalidPayload(f"{self.name}: {error}") from None
        if len(value) > PRESENCE_BYTES_MAX:
            raise self._too_large()
        return value

    def _too_large(self) -> TooLarge:
        return TooLarge(f"{self.name} must be at most {PRESENCE_BYTES_MAX} bytes", limit="presence_bytes_max")


class Unreadable:
    """A descriptor that replaces a Presence field in its class and raises if author code reads or writes it.

    declared: the value that it replaced in the class body.
    """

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
        raise AttributeError(f"{self._name} is a Presence field, which document code cannot access")


def is_presence(name: str, annotation: Any, owner: type) -> Any:
    """Return the resolved annotation if it is a Presence, otherwise None."""
    if isinstance(annotation, str):
        if "Presence" not in annotation:
            return None
        try:
            annotation = get_type_hints(owner).get(name)
        except Exception:
            return None  # the error is reported with the other fields' annotations
    return annotation if get_origin(annotation) is Presence or annotation is Presence else None


def read_presence(name: str, annotation: Any, value: object, refuse: Refuse) -> PresenceField | None:
    """Read the declaration of a Presence field. Returns None if it does not name a Record."""
    (kind,) = get_args(annotation) or (None,)
    if not (isinstance(kind, type) and issubclass(kind, Record)):
        refuse("presence", f"{name} does not specify a Record type for its values", "write Presence[Cursor] with a Record")
        return None

    record = record_type_of(kind)
    if redactor_of(record) is not None:
        refuse("presence", f"{name}: {kind.__name__} has non-public fields", "restrict the whole field with field.visible")
    if holds_blobs(record):
        refuse("presence", f"{name}: {kind.__name__} contains a blob, but presence values are not stored", "use its hash")

    given = FieldOptions() if value is inspect.Parameter.empty else value
    options = given if isinstance(given, FieldOptions) else FieldOptions(default=given)
    policy = options.visibility if callable(options.visibility) else None
    if policy is not None and (not is_policy(policy) or len(inspect.signature(policy).parameters) != 2):
        refuse("presence", f"the visibility of {name} is not a valid policy", "write a @read.policy that takes (self, who)")
    elif policy is None and options.visibility != "public":
        refuse("presence", f"no viewer could see {name}", "write field.public() or field.visible(policy)")

    of_state = (options.default, options.key, options.window, options.add, options.was)
    if of_state != (ABSENT, None, None, None, None) or options.index:
        refuse("presence", f"{name} has an option that applies only to state fields", "remove it")
    return PresenceField(name, record, policy)
