"""Finds the ways into a guarded function that omit its `allow=` or `to=`: a second decorator, or that of an override."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from typing import Final

from cluster.documents.api.document import Mark, anyone, marks_of
from cluster.documents.api.policies import Mistake, resolve_policy
from cluster.documents.declaration.declaration import Declaration

_OPTIONS: Final = {"message": "allow", "read-http": "allow", "write-http": "allow", "export": "to"}
"""The decorators that take a policy, each with the name of its option."""
_UNGUARDED: Final = frozenset({"adopt", "connect", "construct", "disconnect", "identify", "view"})
"""The decorators that take no policy, although clients cause the call. Alarms, answers, links and upgrades are not among them,
because the document itself arranges those.
"""


def dropped_policies(declaration: Declaration) -> Iterator[Mistake]:
    """Yield a mistake for each member that clients or other documents can reach without its policy."""
    cls = declaration.cls
    for name in dict.fromkeys(name for kind in cls.__mro__ for name in vars(kind)):
        definitions = [(kind, _marks(vars(kind)[name])) for kind in cls.__mro__ if name in vars(kind)]
        owner, marks = definitions[0]
        for mark in marks:
            if mark.allow is None and (mark.kind in _OPTIONS or mark.kind in _UNGUARDED):
                yield from _dropped_by(mark, owner, name, definitions, declaration)


def _dropped_by(
    bare: Mark, owner: type, name: str, definitions: list[tuple[type, tuple[Mark, ...]]], declaration: Declaration
) -> Iterator[Mistake]:
    """Compare a decorator without a policy with the nearest definition that has one, unless that opens the same way."""
    for kind, marks in definitions:
        named = [mark for mark in marks if mark.allow is not None]
        policies = [_policy_name(mark, kind, declaration) for mark in named]
        if any(_way(mark) == _way(bare) and not policy for mark, policy in zip(named, policies, strict=True)):
            return
        if policy := next(filter(None, policies), ""):
            source = "its other decorator" if kind is owner else f"{kind.__name__}.{name}"
            reason = f"{bare} of {name} omits the policy {policy} of {source}"
            yield Mistake((owner, name), "dropped-policy", reason, _fix(bare))
            return


def _policy_name(mark: Mark, owner: type, declaration: Declaration) -> str:
    """Return the name of the policy that applies to a decorator, or "" if it admits anyone."""
    assert mark.allow is not None, "the decorator names a policy"
    policy = resolve_policy(declaration.cls, mark.allow, declaration.semantics, owner).policy
    return "" if policy is anyone else policy.__name__


def _fix(bare: Mark) -> str:
    if option := _OPTIONS.get(bare.kind):
        return f"repeat the policy with `{option}=`, or write `{option}=anyone`"
    return f"{bare} takes no policy, so give it a function of its own, which may call this one"


def _way(mark: Mark) -> tuple[str, str, str]:
    return mark.kind, mark.method, mark.path


def _marks(member: object) -> tuple[Mark, ...]:
    return marks_of(member) if inspect.isfunction(member) else ()
