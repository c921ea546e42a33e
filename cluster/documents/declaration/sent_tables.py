"""Detects tables in the types of messages and results, so that authors can be warned about them."""

from __future__ import annotations

from cluster.documents.state import StateType
from cluster.documents.state.values.nested_types import inner_types, types_within
from cluster.documents.state.values.record import RecordType
from cluster.documents.state.values.table import unsendable


def table_warning(kind: StateType, *, by_default: bool = True) -> str:
    """Like `unsendable`, but also reports types of which only some values contain a table, such as a non-empty `list[Box]`."""

    def sent_parts(outer: StateType) -> list[StateType]:
        if isinstance(outer, RecordType) and not by_default:
            return [part for name, part in outer.fields.items() if name not in outer.defaults]
        return inner_types(outer)

    reasons = (unsendable(each, by_default=by_default) for each in types_within([kind], sent_parts))
    return next(filter(None, reasons), "")
