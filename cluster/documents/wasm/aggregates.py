"""Builds Python aggregate classes from the aggregates in a manifest. These classes never call the module."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from msgspec import UNSET
from msgspec.structs import asdict

from cluster.documents.declaration.aggregates import Aggregate, add_scope, measure
from cluster.documents.wasm import manifest as declared


def aggregate_class(
    name: str,
    given: declared.Aggregate,
    source: Callable[..., Any],
    gate: Callable[..., bool],
    module: str,
    policy_of: Callable[[str], Callable[..., bool]],
    semantics: int,
) -> type[Aggregate]:
    """Build the class for one aggregate. Raises TypeError or ValueError.

    source: the export to aggregate.
    gate: a function marked as a gate.
    module: the value of the class's `__module__`.
    policy_of: returns the policy that a scoped index names.
    """
    measures = {measured: _measure(one) for measured, one in given.measures.items()}
    for measured, one in given.measures.items():
        if isinstance(one, declared.Index) and (one.scope, one.allow) != (UNSET, UNSET):
            allow = UNSET if one.allow is UNSET else policy_of(one.allow)
            measures[measured] = add_scope(measures[measured], one.scope, allow, semantics)
    return type(name, (Aggregate,), {"__module__": module, "-gate": gate, **measures}, source=source)


def _measure(given: declared.Measure) -> Any:
    match given:
        case declared.Index():
            return measure.index(*given.by, of=given.of, words=given.words, tags=given.tags, disclose=given.disclose)
        case declared.Group():
            return measure.group(given.by, _measure(given.of), disclose=given.disclose)
    return getattr(measure, str(given.__struct_config__.tag))(**asdict(given))
