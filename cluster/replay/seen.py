"""A history as one principal saw it. Such a file can be given to people who may not see the whole document.

The file has the code of the document and, instead of commands, the view of the principal at one position. A document can be
made from it: visible fields have the values of the view, all others their defaults. Commands of other principals, hidden rows,
seeds, alarms and asks are not in the file in any form.

Invariant: the file is a function of the code, the position and the view, so it has no secret that the view does not show.
"""

from __future__ import annotations

from typing import Any

import msgspec

from cluster.documents.execution.program import DocumentProgram
from cluster.documents.execution.repairs import check_order
from cluster.documents.runtime import REPAIR_CHANNEL, Instance, Invocation, Program
from cluster.documents.state.annotations import TableType
from cluster.documents.state.patch import pointer
from cluster.errors import ClusterError
from cluster.ids import DocumentId, Principal

NO_SEED = bytes(32)
REASON = "it was seen"


def seen_past(
    exported: dict[str, Any], code_hash: bytes, position: dict[str, int], time_ms: int, who: Principal, view: dict[str, Any]
) -> dict[str, Any]:
    """The content of the file: a history without commands. view: from `timeline.shown`."""
    name = code_hash.hex()
    return {
        "format": exported["format"],
        "document": exported["document"],
        "whole": False,
        "chain": "",
        "position": position,
        "commands": [],
        "bundles": {name: exported["bundles"][name]},
        "seen": {"as": str(who), "view": view, "code_hash": name, "time_ms": time_ms},
    }


def instance_of(document: DocumentId, program: Program, seen: dict[str, Any], index: int) -> tuple[Instance, list[str]]:
    """The document that a view shows, and the paths of values that cannot be restored because only a part was shown."""
    assert isinstance(program, DocumentProgram), "exports are of authors' documents"
    instance = program.new(document)
    left_out = []
    who = Principal.parse(seen["as"])
    for name, spec in program.declaration.fields.items():
        if name not in seen["view"]:
            continue
        shown = seen["view"][name]
        rows = isinstance(spec.type, TableType)
        for path, value in {(name, row): each for row, each in shown.items()}.items() if rows else [((name,), shown)]:
            operation = {"op": "add" if rows else "replace", "path": pointer(path), "value": value}
            try:
                order = check_order(msgspec.json.encode({"patch": [operation], "reason": REASON}), program.settings)
                written = Invocation(REPAIR_CHANNEL, order, who, seen["time_ms"], NO_SEED, index)
                instance.check_repair(written)
                instance.repair(written)
            except ClusterError:
                left_out.append(pointer(path))
    return instance, left_out
