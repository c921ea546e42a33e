"""Finds the results of a WebAssembly module that can hold guarded records which a node cannot recognize in JSON.

Only the rows of tables are recognized (stored_rows.py). For any other record that a policy guards, only the author knows
whether a result is a stored one, and whether its recipient may see it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from cluster.documents.api.policies import Mistake
from cluster.documents.declaration.declaration import Declaration
from cluster.documents.state import StateType
from cluster.documents.state.values.nested_types import inner_types, types_within
from cluster.documents.state.values.record import RecordType
from cluster.documents.state.values.table import TableType


def unscreened_results(declaration: Declaration) -> Iterator[Mistake]:
    """Yield a mistake for each function whose result can hold such a record, unless it declares that it discloses."""
    if declaration.guards is None:
        return

    rows = set()
    fields_by_record: dict[str, str] = {}
    for field in declaration.guards.fields:
        kind = declaration.fields[field].type
        if isinstance(kind, TableType):
            rows.add(kind.row.name)
        held = inner_types(kind.row) if isinstance(kind, TableType) else [kind]
        fields_by_record |= dict.fromkeys(_records_in(held), field)

    channels = [*declaration.channels.values(), *declaration.answers.values(), *declaration.routes.all]
    results = [(view.function, view.type) for view in declaration.views if not view.discloses]
    results += [(each.function, each.body) for each in channels if each.body is not None and not each.discloses]
    for function, result in results:
        for record in sorted(fields_by_record.keys() & _records_in([result], opaque=rows)):
            reason = f"this result can hold a {record} from {fields_by_record[record]}, whose policy does not apply to it"
            instead = 'return only what the recipient may see and write "disclose": true, or return another record type'
            yield Mistake((declaration.cls, function.__name__), "manifest", reason, instead)


def _records_in(kinds: Iterable[StateType], opaque: Collection[str] = ()) -> set[str]:
    """Return the names of the records within these types, without looking into those named `opaque`."""
    within = types_within(kinds, lambda kind: () if kind.name in opaque else inner_types(kind))
    return {kind.name for kind in within if isinstance(kind, RecordType)}
