"""Reads values of another space, whose code may have newer records: with fields that the code here does not know.

Two spaces are never deployed at the same moment. So a new field with a default must not part them, whichever comes first.

- What a document exports is read without such fields. Nothing is lost: a link keeps the whole value, and newer code reads it.
- What a document sends runs once. So a field is only left out if it has its default, as if the sender did not know it either.
  Any other value would be lost for good, and the message is refused.
- The result of a message is read without such fields. The message has run, so its sender has to hear of it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from cluster.documents.state import StateType
from cluster.documents.state.dicts import DictType
from cluster.documents.state.table import TableType
from cluster.documents.state.tuples import FixedTupleType
from cluster.documents.state.types import MembersType, OptionalType, Schema

Defaults = Mapping[str, Mapping[str, Any]]
"""The defaults of records as JSON, by the names of the records and of their fields."""


def defaults_of(kinds: Iterable[StateType]) -> Defaults:
    """The defaults of all records in these types."""
    definitions: dict[str, Schema] = {}
    for kind in kinds:
        kind.json_schema(definitions)
    found = {
        name: {field: schema["default"] for field, schema in record["properties"].items() if "default" in schema}
        for name, record in definitions.items()
    }
    return {name: defaults for name, defaults in found.items() if defaults}


def without_unknown(kind: StateType, value: Any, defaults: Defaults | None = None) -> Any:
    """Decoded JSON without fields that the records of this type do not have. A value of another type stays as it is.

    defaults: of the sender's records. Then only fields that have theirs are left out.
    """
    if isinstance(kind, OptionalType):
        return without_unknown(kind.inner, value, defaults)
    if isinstance(value, list):
        if isinstance(kind, FixedTupleType):
            kept = value if defaults is not None else value[: len(kind.items)]
            return [without_unknown(*each, defaults) for each in zip(kind.items, kept, strict=False)] + kept[len(kind.items) :]
        item = getattr(kind, "item", None)
        return value if item is None else [without_unknown(item, each, defaults) for each in value]
    if not isinstance(value, dict):
        return value
    if isinstance(kind, DictType | TableType):
        inner = kind.value if isinstance(kind, DictType) else kind.row
        return {name: without_unknown(inner, each, defaults) for name, each in value.items()}
    if not isinstance(kind, MembersType):
        return value
    spare = None if defaults is None else defaults.get(kind.name, {})
    return {
        name: without_unknown(kind.fields[name], each, defaults) if name in kind.fields else each
        for name, each in value.items()
        if name in kind.fields or (spare is not None and (name not in spare or spare[name] != each))
    }
