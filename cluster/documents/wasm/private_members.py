"""Removes the private fields of records from the request of an ask, which is JSON without a type.

An object counts as a record if it has all of that record's fields.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from cluster.documents.state import StateType
from cluster.documents.state.record_redaction import is_public
from cluster.documents.state.values.nested_types import types_within
from cluster.documents.state.values.record import RecordType


class RecordFields(NamedTuple):
    """The names of a record's fields, and of the private ones among them."""

    all: frozenset[str]
    private: frozenset[str]


def records_with_private_fields(kinds: Iterable[StateType]) -> list[RecordFields]:
    """Return the fields of each record within these types that has private ones."""
    found = []
    for kind in types_within(kinds):
        if isinstance(kind, RecordType):
            private = frozenset(name for name in kind.fields if not is_public(kind, name))
            if private:
                found.append(RecordFields(frozenset(kind.fields), private))
    return found


def remove_private_members(form: Any, records: Sequence[RecordFields]) -> None:
    """Remove the private fields of these records from JSON, in place."""
    pending = [form] if records else []
    while pending:
        value = pending.pop()
        if isinstance(value, list):
            pending += value
        elif isinstance(value, dict):
            private = {name for record in records if value.keys() >= record.all for name in record.private}
            for name in private:
                del value[name]
            pending += value.values()
