"""Evaluates a document's `@read.export` functions for other documents and for aggregates.

Exports are consumed by code, so fields inside their records are not redacted. Access is controlled only by the export's `to=`
policy or, without one, by the ownership of the spaces. The gate applies to users and is not checked.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from msgspec import Raw

from cluster.documents import canonical_json
from cluster.documents.meter import Exhausted
from cluster.documents.sandbox.costs import charge_traversal
from cluster.ids import Principal

if TYPE_CHECKING:
    from cluster.documents.declaration.channels import Export
    from cluster.documents.views.evaluator import Evaluator

EXPORT_BYTES_MAX: Final = 64 * 1024
"""The maximum size of an exported value, as JSON."""
EXPORT_STEPS_MAX: Final = 50_000
COUNTED_BYTES_MAX: Final = 4096
"""The maximum size of an exported value that aggregates use, unless `Declaration.indexed` has another."""


def read_export(evaluator: Evaluator, export: Export, who: Principal, *, related: bool) -> bytes | None:
    """Return an export as canonical JSON, or None if `who` may not read it or the export function fails."""
    if not (related if export.to is None else evaluator.allows_without_verdicts(export.to, who)):
        return None
    return _value_of(evaluator, export)


def aggregate_inputs(evaluator: Evaluator, exports: tuple[Export, ...], indexed: Mapping[Export, int]) -> bytes:
    """Return a document's input to aggregates: its exported values by name, as JSON.

    An export that fails or is too large is omitted and reported to operators.
    """
    fitting = {}
    for export in exports:
        value = _value_of(evaluator, export)
        if value is None:
            continue
        limit = indexed.get(export, COUNTED_BYTES_MAX)
        if len(value) <= limit:
            fitting[export.name] = Raw(value)
        else:  # omit the varying size from the message, so that repeats are deduplicated
            why = ValueError(f"an export that aggregates use must be at most {limit} bytes")
            evaluator.record_failure(f"export {export.name}", why, function=export.function)
    return canonical_json.encode(fitting)


def outgrows_index(evaluator: Evaluator, indexed: Mapping[Export, int], written: frozenset[str]) -> bool:
    """Return whether uncommitted writes to these fields leave an indexed export above its size limit or step budget."""
    for export, limit in indexed.items():
        encode = partial(_encode_export, evaluator, export)
        value, error = evaluator.preview(f"size of export {export.name}", encode, EXPORT_STEPS_MAX, written)
        if isinstance(error, Exhausted) or len(value or b"") > limit:
            return True
    return False


def _encode_export(evaluator: Evaluator, export: Export) -> bytes:
    result: Any = export.function(evaluator.document)
    charge_traversal(result)
    return canonical_json.encode(export.type.to_json(export.type.admit(result)))


def _value_of(evaluator: Evaluator, export: Export) -> bytes | None:
    def make() -> bytes:
        value = _encode_export(evaluator, export)
        if len(value) > EXPORT_BYTES_MAX:
            raise ValueError(f"an export must be at most {EXPORT_BYTES_MAX} bytes, not {len(value)}")
        return value

    value: bytes | None = evaluator.remember(f"export {export.name}", make, None, EXPORT_STEPS_MAX, export.function)
    return value
