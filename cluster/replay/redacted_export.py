"""Redacted exports, which contain only what one principal saw and can be shared with people who may not see the whole document.

The file contains the document's code and, instead of commands, the principal's view at one position. A document can be rebuilt
from it: visible fields take their values from the view, and all others take their defaults. The file contains no trace of other
principals' commands, hidden rows, seeds, alarms or asks.

Invariant: the file is a function of the code, the position and the view, so it reveals nothing that the view does not.
"""

from __future__ import annotations

from typing import Any

import msgspec

from cluster.documents.execution.program import DocumentProgram
from cluster.documents.execution.repairs import check_order
from cluster.documents.runtime import REPAIR_CHANNEL, Instance, Invocation, Program
from cluster.documents.state.patches.patch import pointer
from cluster.documents.state.values.annotations import TableType
from cluster.errors import ClusterError
from cluster.ids import DocumentId, Principal

__all__ = ["instance_of", "seen_past"]

NO_SEED = bytes(32)
REASON = "it was seen"


def seen_past(
    exported: dict[str, Any], code_hash: bytes, position: dict[str, int], time_ms: int, who: Principal, view: dict[str, Any]
) -> dict[str, Any]:
    """Build the contents of a redacted export: a history without commands. `view` comes from `timeline.shown`."""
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
    """Rebuild a document from a view. Also returns the paths of partially visible values, which cannot be restored."""
    assert isinstance(program, DocumentProgram), "only user documents are exported"
    instance = program.new(document)
    left_out = []
    who = Principal.parse(seen["as"])

    for name, spec in program.declaration.fields.items():
        if name not in seen["view"]:
            continue
        shown = seen["view"][name]
        values: dict[tuple[str, ...], Any]
        if isinstance(spec.type, TableType):
            op = "add"
            values = {(name, row): each for row, each in shown.items()}
        else:
            op = "replace"
            values = {(name,): shown}

        for path, value in values.items():
            operation = {"op": op, "path": pointer(path), "value": value}
            try:
                order = check_order(msgspec.json.encode({"patch": [operation], "reason": REASON}), program.settings)
                written = Invocation(REPAIR_CHANNEL, order, who, seen["time_ms"], NO_SEED, index)
                instance.check_repair(written)
                instance.repair(written)
            except ClusterError:
                left_out.append(pointer(path))
    return instance, left_out
