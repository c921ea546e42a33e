"""`RequestType`, which matches requests to worker functions. A request has no type name on the wire, only its fields.

Types are distinguished by their field names and field types. A request may omit a public field that has a default, because the
document may run older code than the worker. It may not omit another field, because the document may have withheld that.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable
from typing import Any

from cluster.documents.state.record_redaction import is_public, withheld_field
from cluster.documents.state.types import Schema, StateType
from cluster.documents.state.values.annotations import state_type
from cluster.documents.state.values.record import RecordType
from cluster.errors import ClusterError


class RequestType:
    """The type of request that a worker function accepts, taken from the annotation of its first parameter.

    If the parameter has no annotation or is annotated with Any, the function accepts every request as plain JSON. The
    constructor raises TypeError for a type that documents cannot send.
    name: the type's name.
    """

    def __init__(self, annotation: Any, function: Callable[..., Any], name: str) -> None:
        self._type: StateType | None = None
        self._schema: Schema = {}
        self._definitions: dict[str, Schema] = {}
        self.name = "any request"
        if annotation in (inspect.Parameter.empty, Any, "Any"):
            return
        owner = type("function", (), {"__module__": function.__module__})
        try:
            self._type = state_type(annotation, owner=owner)
        except TypeError as error:
            raise TypeError(f"{name}: {error}") from None
        self.name = self._type.name
        self._schema = self._type.json_schema(self._definitions)

    def read(self, request: Any) -> Any:
        """Convert a request to this type. Raises TypeError or ValueError if it does not match."""
        if self._type is None:
            return request
        kinds = {each.get("type") for each in _alternatives(self._schema, self._definitions)}
        if isinstance(request, str) and not kinds & {"string", None}:  # `from_json` would accept a numeric string as an integer
            raise TypeError(f"expected {self.name}, got a string")
        if withheld := self.withheld(request):  # its default would pass for the document's value
            raise ValueError(f"the request lacks {withheld}")
        try:
            return self._type.from_json(request)
        except ClusterError as error:
            raise ValueError(error.message) from None

    def withheld(self, request: Any) -> str:
        """The name of a non-public field of this type that a request omits, or an empty string."""
        return "" if self._type is None else withheld_field(self._type, request)

    def lacks(self, request: Any) -> int:
        """The number of this type's fields that a request omits."""
        (first, *_) = _alternatives(self._schema, self._definitions)
        return len(first.get("properties", {})) - len(request) if isinstance(request, dict) and "properties" in first else 0

    def may_accept(self, sent: RecordType) -> bool:
        """Whether this type could read a record of another type. One with the same name counts, to report how they differ."""
        (first, *others) = _alternatives(self._schema, self._definitions)
        if others or "properties" not in first or sent.name == self.name:
            return True
        return all(name in first["properties"] for name in sent.fields if is_public(sent, name))

    def overlaps(self, other: RequestType) -> bool:
        """Whether a request could match both types."""
        return _overlap(self._schema, self._definitions, other._schema, other._definitions, frozenset())


def _alternatives(schema: Schema, definitions: dict[str, Schema]) -> list[Schema]:
    """Flatten a schema into its alternatives, ignoring the string encoding of large integers."""
    if "$ref" in schema:
        return _alternatives(definitions[schema["$ref"].rpartition("/")[2]], definitions)
    several: Iterable[Schema] = schema.get("anyOf", ())
    found = [each for one in several for each in _alternatives(one, definitions)]
    whole = any(each.get("type") == "integer" for each in found)
    return [each for each in found if not (whole and "pattern" in each)] or [schema]


def _overlap(
    one: Schema, its: dict[str, Schema], other: Schema, others: dict[str, Schema], seen: frozenset[tuple[int, int]]
) -> bool:
    for left in _alternatives(one, its):
        for right in _alternatives(other, others):
            pair = (id(left), id(right))
            if pair in seen or _both(left, its, right, others, seen | {pair}):
                return True
    return False


def _both(
    left: Schema, its: dict[str, Schema], right: Schema, others: dict[str, Schema], seen: frozenset[tuple[int, int]]
) -> bool:
    """Whether a value could match both schemas, neither of which has alternatives."""
    kinds = {str(each.get("type")).replace("integer", "number") for each in (left, right)} - {"None"}
    if len(kinds) > 1:
        return False
    if "enum" in left and "enum" in right:
        return any(value in right["enum"] for value in left["enum"])
    mine = left.get("properties")
    yours = right.get("properties")
    if mine is None or yours is None:
        return True
    return mine.keys() == yours.keys() and all(_overlap(mine[name], its, yours[name], others, seen) for name in mine)
