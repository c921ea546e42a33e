"""Forward compatibility for values from another space, whose records may have fields that the local code does not know.

Two spaces are never deployed atomically, so adding a field with a default must work whichever space is deployed first.

- Unknown fields of an export are ignored. Nothing is lost, because a link stores the entire value for newer code to read.
- A message is executed only once, so an unknown field is dropped only if it has its default value. Any other value would be
  lost permanently, so the message is rejected.
- Unknown fields in the result of a message are ignored. The message was executed, so its sender must receive the result.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from cluster.documents.state import StateType
from cluster.documents.state.schema_definitions import Definitions
from cluster.documents.state.types import MembersType, OptionalType
from cluster.documents.state.values.dicts import DictType
from cluster.documents.state.values.table import TableType
from cluster.documents.state.values.tuples import FixedTupleType

Defaults = Mapping[str, Mapping[str, Any]]
"""The field defaults of records as JSON, by record name and field name."""


def defaults_of(kinds: Iterable[StateType]) -> Defaults:
    """Return the field defaults of all records in these types."""
    definitions = Definitions(shares_tuples=True)
    for kind in kinds:
        kind.json_schema(definitions)
    found = {
        name: {field: schema["default"] for field, schema in record["properties"].items() if "default" in schema}
        for name, record in definitions.items()
        if "properties" in record
    }
    return {name: defaults for name, defaults in found.items() if defaults}


def without_unknown(kind: StateType, value: Any, defaults: Defaults | None = None) -> Any:
    """Remove from decoded JSON the fields that this type's records do not have. A value of another type is unchanged.

    defaults: the sender's record defaults. If given, only fields that have their default value are removed.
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
