"""Detects tables in the types of messages and results, so that authors can be warned about them."""

from __future__ import annotations

from cluster.documents.state import StateType
from cluster.documents.state.blob_store import inner_types
from cluster.documents.state.values.record import RecordType
from cluster.documents.state.values.table import unsendable


def table_warning(kind: StateType, *, by_default: bool = True) -> str:
    """Like `unsendable`, but also reports types of which only some values contain a table, such as a non-empty `list[Box]`."""
    kinds = [kind]
    for each in kinds:
        if why := unsendable(each, by_default=by_default):
            return why
        inner = inner_types(each)
        if isinstance(each, RecordType) and not by_default:
            inner = [part for name, part in each.fields.items() if name not in each.defaults]
        kinds += [part for part in inner if part not in kinds]
    return ""
