"""Finds the other documents that decide on access to a class (`cluster.shard.system.deciders`)."""

from __future__ import annotations

from collections.abc import Iterator

from cluster.documents.declaration.declaration import Declaration
from cluster.documents.declaration.link_uses import policy_links


def policies_asked(declaration: Declaration) -> Iterator[tuple[str, str]]:
    """Yield the space and the name of each policy that a role or a scope asks. An empty space means the class's own."""
    for role in declaration.roles:
        space, _, policy = role.prefix.partition(".")
        yield space, policy
    for aggregate in declaration.aggregates.values():
        yield from (index.scope[:2] for index in aggregate.indexes.values() if index.scope)
        yield from (measure.scope[:2] for measure in aggregate.scoped.values())


def deciding_spaces(declaration: Declaration) -> frozenset[str]:
    """See runtime.Program."""
    asked = [space for space, _ in policies_asked(declaration)]
    linked = [prefix.partition(".")[0] for prefix in policy_links(declaration)]
    return frozenset(asked + linked)
