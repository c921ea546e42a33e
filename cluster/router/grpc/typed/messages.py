"""The messages of a space's file, derived from JSON Schema.

This mapping is a wire format: see "Typed gRPC" in docs/internals/formats.md.
Invariant: a declaration never changes the name or number of an earlier one.
"""

from __future__ import annotations

import copy
import json
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from typing import Any, Final, NamedTuple, TypeVar

from cluster.router.grpc.typed import shapes
from cluster.router.grpc.typed.shapes import INT, STRING, Composite, Field, Members, Shape, pascal

Schema = dict[str, Any]
CompositeT = TypeVar("CompositeT", bound=Composite)

KEY: Final = Field("key", 1, STRING, comment="The document's key.")
"""Field 1 of a request is the key or absent, because it selects the code during a rollout."""
IDEMPOTENCY_KEY: Final = Field("idempotency_key", 2, STRING, comment="A write without one is not retried.")
TEXT: Final[Schema] = {"type": "string"}
_BLOB: Final = "blob"
_DEFAULT_LENGTH_MAX: Final = 1024
"""Comments omit longer defaults, which multiply in nested records."""
_SCALARS: Final = {"string": STRING, "integer": INT, "number": shapes.DOUBLE, "boolean": shapes.BOOL}
_ENUMS: Final[dict[type, Shape]] = {str: STRING, int: INT, bool: shapes.BOOL}
_FORMATS: Final[dict[str, Shape]] = {"date-time": shapes.TIMESTAMP, "duration": shapes.DURATION, "base64": shapes.BYTES}


class Origin(NamedTuple):
    """The source of a field that represents a member.

    name: the member's name in the author's code.
    wanted: the name that the field has unless another field took it.
    """

    name: str
    wanted: str


class Messages:
    """The messages of one file, and the sources of their names.

    reserved: the names that no further message may have.
    chosen: the author's `grpc_names`, which replace names before any protobuf name is derived from them.
    used: the author's names from which a protobuf name was derived.
    origins: the sources of fields, by the names of message and field.
    classes: the author's name for the message of each record and refusal.
    """

    def __init__(self, schema: Schema, reserved: set[str]) -> None:
        self.declared: dict[str, Composite] = {}
        self.reserved = reserved
        self.chosen: dict[str, str] = schema.get("grpcNames", {})
        self.used: dict[str, None] = {}
        self.origins: dict[tuple[str, str], Origin] = {}
        self.classes: dict[str, str] = {}
        self._definitions: dict[str, Schema] = schema["$defs"]
        self._shared: dict[object, Composite] = {}
        self._sent: dict[str, None] = {}
        self._lengths: dict[Members, int] = {}
        """How many fields each message had before the current transaction extended it."""
        self.position = self.declare(Members("DocumentPosition", Field("epoch", 1, INT), Field("index", 2, INT)))

    @property
    def blob(self) -> Composite | None:
        """The message for a `Blob`, if any other message has one."""
        return self._shared.get(_BLOB)

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """Undo all declarations of a block if it raises. Transactions do not nest."""
        tables: list[dict[Any, Any]] = [self.declared, self.origins, self.classes, self._shared, self._sent]
        sizes = [len(table) for table in tables]
        self._lengths = {}
        try:
            yield
        except Exception:
            for table, size in zip(tables, sizes, strict=True):
                while len(table) > size:
                    table.popitem()
            for message, length in self._lengths.items():
                message.truncate(length)
            raise

    def choose(self, name: str) -> str:
        """Apply `grpc_names` to one of the author's names."""
        self.used[name] = None
        return self.chosen.get(name, name)

    def pair(self, method: str, given: Collection[Field], returned: Collection[Field]) -> tuple[Members, Members]:
        """Declare the request and the response of a method."""
        request = self.declare(Members(f"{method}Request", *given))
        return request, self.declare(Members(f"{method}Response", *returned))

    def alias(self, message: Members, name: str) -> Members:
        """Declare a message that shares the fields of a finished one."""
        alias = copy.copy(message)
        alias.name = name
        self.declare(alias)
        for field in message.fields:
            if (origin := self.origins.get((message.name, field.name))) is not None:
                self.origins[alias.name, field.name] = origin
        return alias

    def add_result(self, response: Members, handler: Schema) -> None:
        """Add a handler's result, if it has one."""
        if handler["result"] != {"type": "null"}:
            self.add_members(response, {"result": handler["result"]})

    def add_arguments(self, request: Members, arguments: dict[str, Schema]) -> None:
        """Add the arguments of views and windows. All requests share their messages."""
        for name, members in arguments.items():
            message = self.record(("arguments", name), f"{pascal(self.choose(name))}Arguments", members)
            self.add_member(request, name, name, message)

    def note_sent(self, schema: object) -> None:
        """Find the records that clients send or asks carry. Only these have their private fields described."""
        for name in _references(schema):
            if name in self._definitions and name not in self._sent:  # a default value may have a key `$ref`
                self._sent[name] = None
                self.note_sent(self._definitions[name])

    def reveal(self, schema: object) -> None:
        """Describe the private fields of further records. They are appended, so that no other field is renamed."""
        known = len(self._sent)
        self.note_sent(schema)
        declared = {name: self._shared.get(f"#/$defs/{name}") for name in list(self._sent)[known:]}
        for name, message in declared.items():
            if isinstance(message, Members):
                members = self._definitions[name]["properties"].items()
                self.add_members(message, {each: kind for each, kind in members if kind.get("visible") == "private"})

    def declare(self, message: CompositeT) -> CompositeT:
        """Add a message to the file, and rename it if its name is taken."""
        while message.name in self.declared or message.name in self.reserved:
            message.name += "Type"
        self.declared[message.name] = message
        return message

    def add_members(self, message: Members, members: dict[str, Schema], required: Collection[str] = ()) -> None:
        """Add the fields for some of the author's members. Raises InvalidRequest if two numbers collide."""
        for name, schema in members.items():
            inner = _non_null(schema)
            title = schema.get("title", name)
            shape = self._shape(inner or schema, message.name + pascal(self.choose(title)))
            comment = _comment(schema, required=name in required)
            self.add_member(message, name, title, shape, comment, nullable=inner is not None)
            if schema.get("visible", "public") == "public" and not schema.get("writeOnly"):
                message.expected.add(name)
                if "default" in schema:
                    message.defaults[name] = schema["default"]

    def add_member(
        self, message: Members, member: str, title: str, shape: Shape, comment: str = "", *, nullable: bool = False
    ) -> None:
        """Add the fields for one of the author's members, whose message is already declared."""
        self._extending(message)
        for field, wanted in message.add(member, self.choose(title), shape, comment, nullable=nullable).items():
            self.origins[message.name, field] = Origin(title, wanted)

    def add_fixed(self, message: Members, member: str, name: str, schema: Schema, comment: str = "") -> None:
        """Add a member that has the author's type and Moot's name, to which `grpc_names` does not apply."""
        inner = _non_null(schema)
        shape = self._shape(inner or schema, message.name + pascal(name))
        self._extending(message)
        comment = f"{comment} {_comment(inner or schema, required=False)}".strip()
        message.add(member, name, shape, comment, nullable=inner is not None)

    def _extending(self, message: Members) -> None:
        self._lengths.setdefault(message, len(message.fields))

    def record(self, identity: object, name: str, members: dict[str, Schema]) -> Composite:
        """Return the one message for an identity, which is declared on its first use."""
        if identity not in self._shared:
            message = self.declare(Members(name))
            self._shared[identity] = message  # before its members, because a record may contain itself
            self.add_members(message, members)
        return self._shared[identity]

    def row(self, aggregate: str, value: Schema) -> Composite:
        """Return the message for a document's key and export, which all indexes of an aggregate share."""
        if ("row", aggregate) not in self._shared:
            message = self.declare(Members(f"{pascal(self.choose(aggregate))}Row", KEY))
            self.add_fixed(message, "value", "value", value)
            self._shared["row", aggregate] = message
        return self._shared["row", aggregate]

    def _shared_tuple(self, name: str) -> Composite:
        """A tuple of `$defs`. It has the same fields as one that is described in place, so both are alike on the wire."""
        if ("tuple", name) not in self._shared:
            message = self.declare(shapes.FixedTuple(pascal(name), signature="tuple"))
            self._shared["tuple", name] = message
            self.add_members(message, _tuple_members(self._definitions[name]))
        return self._shared["tuple", name]

    def _wrap(self, inner: Shape, suffix: str, make: Callable[[str, Shape], Composite]) -> Composite:
        if (inner, suffix) not in self._shared:
            is_declared = self.declared.get(inner.name) is inner
            stem = inner.name if is_declared else pascal(inner.signature)
            self._shared[inner, suffix] = self.declare(make(stem + suffix, inner))
        return self._shared[inner, suffix]

    def _shape(self, schema: Schema, default_name: str) -> Shape:
        """Return the shape of a type, and declare its messages. default_name: the name for a type that has none."""
        if (inner := _non_null(schema)) is not None:
            return self._wrap(self._shape(inner, default_name), "OrNull", shapes.Nullable)
        if "$ref" in schema:
            name = schema["$ref"].rpartition("/")[2]
            if "prefixItems" in self._definitions[name]:
                return self._shared_tuple(name)
            members = self._definitions[name]["properties"].items()
            known = {each: kind for each, kind in members if name in self._sent or kind.get("visible") != "private"}
            record = self.record(schema["$ref"], pascal(self.choose(name)), known)
            self.classes[record.name] = name
            return record

        if "enum" in schema:
            kinds = set(map(type, schema["enum"]))
            if len(kinds) != 1:
                return shapes.JSON
            return _ENUMS.get(kinds.pop(), shapes.JSON)
        if "anyOf" in schema:  # a number, or a string if JSON cannot hold it
            return INT
        if schema.get("format") == "blob":
            return self.record(_BLOB, "Blob", {**schema["properties"], "upload": TEXT | {"writeOnly": True}})

        if "prefixItems" in schema:
            message = self.declare(shapes.FixedTuple(default_name, signature="tuple"))
            self.add_members(message, _tuple_members(schema))
            return message
        if "items" in schema:
            return self._wrap(self._shape(schema["items"], default_name), "List", shapes.Items)
        if "properties" in schema:
            return self.record(object(), default_name, schema["properties"])
        if "additionalProperties" in schema:
            entry = self._wrap(self._shape(schema["additionalProperties"], default_name), "Entry", shapes.entry)
            return self._wrap(entry, "List", shapes.Entries)

        special = _FORMATS.get(schema.get("format") or schema.get("contentEncoding", ""))
        return special or _SCALARS.get(schema.get("type", ""), shapes.JSON)


def _tuple_members(schema: Schema) -> dict[str, Schema]:
    return {str(at): {"title": f"item{at + 1}", **each} for at, each in enumerate(schema["prefixItems"])}


def _non_null(schema: Schema) -> Schema | None:
    """The schema of T if this one is of `T | None`."""
    options: list[Schema] = schema.get("anyOf", [])
    return options[0] if {"type": "null"} in options else None


def _references(schema: object) -> Iterator[str]:
    if isinstance(schema, dict) and isinstance(schema.get("$ref"), str):
        yield schema["$ref"].rpartition("/")[2]
    elif isinstance(schema, dict):
        for part in schema.values():
            yield from _references(part)
    elif isinstance(schema, list):
        for part in schema:
            yield from _references(part)


def _comment(schema: Schema, *, required: bool) -> str:
    kind = _non_null(schema) or schema
    visible = schema.get("visible")

    parts = [schema.get("description", "")]
    if required:
        parts.append("Required.")
    if "enum" in kind:
        parts.append(f"One of {json.dumps(kind['enum'])[1:-1]}.")
    if kind.get("format") in ("decimal", "uuid", "date"):
        parts.append(f"Format: {kind['format']}.")
    if "default" in schema and not visible:
        default = json.dumps(schema["default"])
        if len(default) <= _DEFAULT_LENGTH_MAX:
            parts.append(f"Default: {default}.")
    if visible == "private":
        parts.append("Never in views.")
    elif visible == "by policy":
        parts.append("Unset if hidden.")
    return " ".join(filter(None, parts))
