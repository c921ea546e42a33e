"""Resolves the `allow=` of a scoped index to the space and the policy that decide on its queries.

A policy belongs to the class through which it is named: `Team.is_owner` asks a team, even if a base class defines the method.
All heirs of a policy share one function, whose identity both replay and `resolve_policy` depend on. The class therefore comes
from the bundle's `LoadRegistry`, and not from a copy of the function, as it does for a message or an export.

Invariant: an index whose policy could belong to several spaces admits nobody. Its code still loads, because it may be deployed.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import Final, NamedTuple

from cluster.documents.api.document import Document, class_of
from cluster.documents.api.policies import viewer_policies
from cluster.documents.api.policy_signatures import family
from cluster.documents.declaration.links import space_defining, space_of_class
from cluster.documents.state.load_registry import Naming, namings_of
from cluster.documents.views.indexes import Scope

CLOSED: Final = Scope("", "-ambiguous")
"""No class has a policy of this name, so leaders deny access."""


class ResolvedScope(NamedTuple):
    """The scope of an index.

    doubt: (reason, fix) if the scope is `CLOSED`, or may not be the intended one.
    """

    scope: Scope
    doubt: tuple[str, str] | None = None


def resolve_scope(allow: Callable[..., bool], written: str, cls: type[Document], source: type[Document]) -> ResolvedScope:
    """Resolve the policy of an index over the documents of `cls`. Raises ValueError if it is not a policy of a document.

    written: the source text of the argument, if it is an attribute such as `Team.is_owner`.
    source: the class through which the aggregate names its export. It is `cls` or a base.
    """
    # Stored code must keep loading, so only the defining class can cause an error.
    definer = class_of(allow) or cls
    _, problem = space_defining(allow, cls)
    if problem or allow.__name__ not in viewer_policies(definer):
        raise ValueError(f"allow: {problem or 'it must be a @read.policy that takes (self, who: Principal)'}")

    namings = namings_of(allow) or [Naming(definer, allow.__name__)]
    candidates = [each for each in namings if str(each) == written] or namings
    first, *others = (_resolve(allow, each, cls, source) for each in candidates)
    if any(each.scope != first.scope for each in others):
        reason = f"allow= could mean {' or '.join(map(str, candidates))}"
        return ResolvedScope(CLOSED, (reason, f"name the class in the index itself, as in allow={candidates[0]}"))
    return first


def _resolve(allow: Callable[..., bool], naming: Naming, cls: type[Document], source: type[Document]) -> ResolvedScope:
    named: type[Document] = naming.cls
    is_own_name = inspect.getattr_static(named, allow.__name__, None) is allow
    policy = allow.__name__ if is_own_name else naming.name
    space, problem = space_of_class(named, cls)
    if problem:
        return ResolvedScope(CLOSED, (f"allow={naming} has no space", problem))
    if space:
        return ResolvedScope(Scope(space, policy), _undeclared_space(naming))

    home = source if issubclass(source, named) else cls
    rival = next((each for each in family(named) if _is_elsewhere(each, home)), None)
    if rival is None:
        return ResolvedScope(Scope("", policy))
    reason = f"allow={naming} could ask the space of {rival.__name__} or that of {home.__name__}"
    if rival is named:
        instead = f"write allow={home.__name__}.{naming.name}, or derive both classes from a base without a space"
    else:
        instead = f"write allow={rival.__name__}.{naming.name} or allow={home.__name__}.{naming.name}"
    return ResolvedScope(CLOSED, (reason, instead))


def _is_elsewhere(kind: type[Document], home: type[Document]) -> bool:
    """Whether a relative of `home` has documents in another space. A base has none unless it declares a space."""
    if issubclass(kind, home) or kind._moot_space == home._moot_space:
        return False
    return kind._moot_declares_space or not issubclass(home, kind)


def _undeclared_space(naming: Naming) -> tuple[str, str] | None:
    """Explain that a class has a default space, if its bases or subclasses suggest that another one was meant."""
    named: type[Document] = naming.cls
    relatives = [each for each in (*named.__mro__, *family(named)) if getattr(each, "_moot_declares_space", False)]
    if named._moot_declares_space or not relatives:
        return None
    reason = f"allow={naming} asks the space {named._moot_space}, and not that of {relatives[0].__name__}"
    return reason, f"declare the space of {named.__name__}, or name another class"
