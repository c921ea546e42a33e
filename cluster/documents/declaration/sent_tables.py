"""Finds tables in the types of what is sent, so that authors are warned of them."""

from __future__ import annotations

from cluster.documents.execution.blobs import inner_types
from cluster.documents.state import StateType
from cluster.documents.state.record import RecordType
from cluster.documents.state.table import unsendable


def table_warning(kind: StateType, *, by_default: bool = True) -> str:
    """Like `unsendable`, but also if only some values have a table: a `list[Box]` fails as soon as it is not empty."""
    kinds = [kind]
    for each in kinds:
        if why := unsendable(each, by_default=by_default):
            return why
        inner = inner_types(each)
        if isinstance(each, RecordType) and not by_default:
            inner = [part for name, part in each.fields.items() if name not in each.defaults]
        kinds += [part for part in inner if part not in kinds]
    return ""
