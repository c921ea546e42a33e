"""Builds Python aggregate classes from the aggregates in a manifest. These classes never call the module."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from msgspec import UNSET
from msgspec.structs import asdict

from cluster.documents.declaration.aggregates import Aggregate, add_ranking, add_scope, measure, scope_measure
from cluster.documents.wasm import manifest as declared


def aggregate_class(
    name: str,
    given: declared.Aggregate,
    source: Callable[..., Any],
    policies: Mapping[str, Callable[..., bool]],
    module: str,
    policy_of: Callable[[str], Callable[..., bool]],
) -> type[Aggregate]:
    """Build the class for one aggregate. Raises TypeError or ValueError.

    source: the export to aggregate.
    policies: the marked gate and feed policy, by their names in the class.
    module: the value of the class's `__module__`.
    policy_of: returns the policy that a scoped index or measure names.
    """
    measures = {measured: _measure(one, policy_of) for measured, one in given.measures.items()}
    return type(name, (Aggregate,), {"__module__": module, **policies, **measures}, source=source)


def _measure(given: declared.Measure, policy_of: Callable[[str], Callable[..., bool]]) -> Any:
    options = asdict(given)
    del options["scope"], options["allow"]
    unscoped: Any
    match given:
        case declared.Index():
            del options["ranked"]
            unscoped = measure.index(*options.pop("by"), **options)
            if given.ranked is not UNSET:
                unscoped = add_ranking(unscoped, given.ranked)
        case declared.Group():
            unscoped = measure.group(given.by, _measure(given.of, policy_of), disclose=given.disclose)
        case _:
            unscoped = getattr(measure, str(given.__struct_config__.tag))(**options)

    if (given.scope, given.allow) == (UNSET, UNSET):
        return unscoped
    allow: Any = UNSET
    if given.allow is not UNSET:
        allow = policy_of(given.allow)
    add = add_scope if isinstance(given, declared.Index) else scope_measure
    return add(unscoped, given.scope, allow)
