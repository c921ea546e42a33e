"""Resolves the policy that a declaration names, as Python resolves a method.

`field.visible(is_reader)` holds the function that `is_reader` meant while the body of the class ran. A subclass may override
it, so every declaration that names a policy goes through `resolve_policy`.

Invariant: if it is not certain which function decides, every candidate must admit the viewer. That also holds for code of
formats 1 to 3, whose releases ignored overrides: a new release never shows more of it than the old one did.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from cluster.documents.declaration.document import anyone, is_policy

Policy = Callable[..., bool]

RESOLVING_SEMANTICS: Final = 4
"""The first rules under which an override replaces a policy."""
_ROLES: Final = frozenset({"gate", "listing"})
"""Names that give a policy a role, as in `gate = read.gate(is_member)`. Overriding one does not override the policy."""


@dataclass(frozen=True, slots=True)
class AllOf:
    """A policy that admits a viewer whom all of `policies` admit. One that is not a function admits nobody."""

    policies: tuple[Any, ...]

    @property
    def __name__(self) -> str:
        return str(getattr(self.policies[0], "__name__", ""))

    def __call__(self, *arguments: object) -> bool:
        for policy in self.policies:
            said: bool = inspect.isfunction(policy) and policy(*arguments)
            if said is not True:
                return said
        return True


NOBODY: Final = AllOf((None,))


class Problem(NamedTuple):
    """Why an override cannot replace a policy. where: the class and the name of the override."""

    where: tuple[type, str]
    reason: str
    replacement: str


class Resolved(NamedTuple):
    """policy: what decides. problem: why newly deployed code is refused, if it is."""

    policy: Policy
    problem: Problem | None = None


def resolve_policy(cls: type, named: Policy, semantics: int, owner: type | None = None, role: str = "") -> Resolved:
    """The policy that decides for instances of `cls` where a declaration names `named`. owner: the class whose body has
    that declaration. role: "gate" or "listing", if the policy is asked as that.
    """
    names = _names_of(cls, named) if inspect.isfunction(named) else []  # code of format 1 may name any value
    if names and role and inspect.getattr_static(cls, role, named) is not named:
        names += [role] if any(vars(kind).get(role) is named for kind in cls.__mro__) else []
    found = {name: inspect.getattr_static(cls, name) for name in names}
    overrides = {name: value for name, value in found.items() if value is not named}
    if not overrides:
        return Resolved(named)
    name, override = next(iter(overrides.items()))
    problem = _ambiguity(named, found, name, owner) or _misfit(named, name, override)
    if problem is None and semantics >= RESOLVING_SEMANTICS:
        return Resolved(override)
    candidates = [value if inspect.isfunction(value) else None for value in overrides.values()]
    return Resolved(AllOf((named, *candidates)), problem and Problem((cls, name), *problem))


def holder_of(cls: type, value: object) -> type | None:
    """The class, of `cls` and its bases, whose body defines a value."""
    return next((kind for kind in reversed(cls.__mro__) if any(each is value for each in vars(kind).values())), None)


def _names_of(cls: type, policy: Policy) -> list[str]:
    """The names under which a class and its bases define a policy."""
    names = dict.fromkeys(name for kind in cls.__mro__ for name, value in vars(kind).items() if value is policy)
    if policy is anyone:  # it is a gate under any name, and a gate that replaces it is not meant by `allow=anyone`
        return [name for name in names if name not in _ROLES and is_policy(inspect.getattr_static(cls, name))]
    return [name for name in names if name not in _ROLES or name == policy.__name__]


def _ambiguity(named: Policy, found: dict[str, Any], name: str, owner: type | None) -> tuple[str, str] | None:
    """Why the declaration may not mean the override: it holds a function, and not the name that its author wrote."""
    own = named.__name__
    is_borrowed = own not in found and "<" not in named.__qualname__
    other = own if is_borrowed else next((each for each in found if found[each] is not found[name]), None)
    if other is not None:
        reason = (
            f"{name} is overridden, and it is unclear whether a declaration means it or {other}, which was the same function"
        )
        return reason, "define each policy with its own `def`; one may call the other"
    if owner is not None and inspect.getattr_static(owner, name, named) is not named:
        reason = f"{owner.__name__} overrides {name}, and also names {named.__qualname__}"
        return reason, "name the override, or give the two policies different names"
    return None


def _misfit(named: Policy, name: str, override: object) -> tuple[str, str] | None:
    """Why a value cannot take the place of a policy."""
    parameters = inspect.signature(named).parameters
    form = f"write a @read.policy that takes ({', '.join(parameters)})"
    if not inspect.isfunction(override):
        return f"{name} overrides a policy, and is not a function", form
    if len(inspect.signature(override).parameters) != len(parameters):
        return f"{name} overrides a policy, and takes other parameters", form
    if is_policy(named) and not is_policy(override):
        return f"{name} overrides a policy, and is not marked as one", "mark it with @read.policy"
    return None
