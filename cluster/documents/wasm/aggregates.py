"""Builds Python aggregate classes from the aggregates in a manifest. These classes never call the module."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from msgspec.structs import asdict

from cluster.documents.declaration.aggregates import Aggregate, measure
from cluster.documents.wasm import manifest as declared


def aggregate_class(
    name: str, given: declared.Aggregate, source: Callable[..., Any], gate: Callable[..., bool], module: str
) -> type[Aggregate]:
    """Build the class for one aggregate. Raises TypeError or ValueError.

    source: the export to aggregate.
    gate: a function marked as a gate.
    module: the value of the class's `__module__`.
    """
    measures = {measured: _measure(one) for measured, one in given.measures.items()}
    return type(name, (Aggregate,), {"__module__": module, "-gate": gate, **measures}, source=source)


def _measure(given: declared.Measure) -> Any:
    match given:
        case declared.Index():
            return measure.index(*given.by, of=given.of, words=given.words, tags=given.tags, disclose=given.disclose)
        case declared.Group():
            return measure.group(given.by, _measure(given.of), disclose=given.disclose)
    return getattr(measure, str(given.__struct_config__.tag))(**asdict(given))
