"""Resolves the policy that a declaration names, as Python resolves a method.

`field.visible(is_reader)` captures the function that `is_reader` referred to when the class body ran. A subclass may override
it, so every declaration that names a policy goes through `resolve_policy`.

Invariant: if it is ambiguous which function applies, every candidate must allow the viewer. The same holds for code of formats
1 to 3, whose releases ignored overrides, so a new release never exposes more than the old one did.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from cluster.documents.api.document import anyone, is_policy, marks_of
from cluster.documents.api.policy_signatures import is_from_mixin, underlying, wrong_parameters, wrong_self
from cluster.documents.state import FieldOptions, Record
from cluster.documents.stored_formats.rules import POLICY_RESOLUTION

Policy = Callable[..., bool]

_ROLES: Final = frozenset({"gate", "listing"})
"""Names that assign a role to a policy, as in `gate = read.gate(is_member)`. Overriding one does not override the policy."""


@dataclass(frozen=True, slots=True)
class AllOf:
    """A policy that allows a viewer only if all of `policies` do.

    If an element of `policies` is not a function, every viewer is denied.
    """

    policies: tuple[Any, ...]

    @property
    def __name__(self) -> str:
        return str(getattr(self.policies[0], "__name__", ""))

    def __call__(self, *arguments: object) -> bool:
        for policy in self.policies:
            verdict: bool = inspect.isfunction(policy) and policy(*arguments)
            if verdict is not True:
                return verdict
        return True


NOBODY: Final = AllOf((None,))


class Problem(NamedTuple):
    """A deployment finding for a declaration that appears to restrict access to data but does not.

    where: the class and the name of its member.
    refuses: whether strict code fails to load (see `Stamp.is_strict`). If False, only a new deployment is rejected.
    """

    where: tuple[type, str]
    reason: str
    replacement: str
    refuses: bool = True


class Mistake(NamedTuple):
    """An error in a declaration that rejects only a new deployment, because stored code of any format may have it.

    where: the class and the name of its member.
    code, reason, replacement: see `Finding`.
    """

    where: tuple[type, str]
    code: str
    reason: str
    replacement: str


def ambiguous_policy(problem: Problem) -> Mistake:
    """Return the mistake for a problem of `resolve_policy` that does not prevent loading."""
    return Mistake(problem.where, "ambiguous-policy", problem.reason, problem.replacement)


class ResolvedPolicy(NamedTuple):
    """The result of resolving a policy.

    policy: the effective policy.
    problem: the error in the declaration, if any.
    """

    policy: Policy
    problem: Problem | None = None


def resolve_policy(cls: type, named: Policy, semantics: int, owner: type | None = None, role: str = "") -> ResolvedPolicy:
    """Return the effective policy for instances of `cls` when a declaration names `named`.

    owner: the class whose body contains the declaration.
    role: "gate" or "listing", if the policy is used in that role.
    """
    if not inspect.isfunction(named):  # code of format 1 may name any value
        return ResolvedPolicy(named)
    holder = holder_of(cls, named)
    where = (holder or owner or cls, named.__name__)
    if misuse := wrong_parameters(named):
        return ResolvedPolicy(NOBODY, Problem(where, *misuse))
    if holder is None and (misuse := wrong_self(named, cls)):
        return ResolvedPolicy(named if is_from_mixin(named) else NOBODY, Problem(where, *misuse))
    resolved = _overridden(cls, named, semantics, owner, role)
    if resolved.problem is None and role and (rival := _unmarked_rival(cls, named, resolved.policy, role)):
        reason = f"{role} is not marked as the {role}, so {named.__name__} would be used instead"
        problem = Problem((cls, role), reason, f"override the {role} of the base under its own name, with @read.{role}")
        return ResolvedPolicy(AllOf((resolved.policy, rival)), problem)
    return resolved


def _overridden(cls: type, named: Policy, semantics: int, owner: type | None, role: str) -> ResolvedPolicy:
    names = _hooks_of(cls, owner, role) if named is anyone else _names_of(cls, named)
    is_replaced = names and role and inspect.getattr_static(cls, role, named) is not named
    if is_replaced and any(vars(kind).get(role) is named for kind in cls.__mro__):
        names += [role]
    found = {name: inspect.getattr_static(cls, name) for name in names}
    overrides = {name: value for name, value in found.items() if value is not named}
    if not overrides:
        return ResolvedPolicy(named)
    name, override = next(iter(overrides.items()))
    fault = _ambiguity(named, found, name, owner) or _misfit(named, name, override)
    problem = Problem((cls, name), *fault) if fault else _collision(cls, named, name)
    if problem is None and semantics >= POLICY_RESOLUTION:
        return ResolvedPolicy(override)
    candidates = [value if inspect.isfunction(value) else None for value in overrides.values()]
    return ResolvedPolicy(AllOf((named, *candidates)), problem)


def viewer_policies(cls: type) -> dict[str, Policy]:
    """Return the policies of a class that take (self, who), by name."""
    members = {name: each for kind in reversed(cls.__mro__) for name, each in vars(kind).items()}
    policies = {name: each for name, each in members.items() if inspect.isfunction(each) and is_policy(each)}
    return {name: each for name, each in policies.items() if len(inspect.signature(each).parameters) == 2}


def holder_of(cls: type, value: object) -> type | None:
    """Return the class, among `cls` and its bases, whose body defines a value."""
    return next((kind for kind in reversed(cls.__mro__) if any(each is value for each in vars(kind).values())), None)


def _names_of(cls: type, policy: Policy) -> list[str]:
    """Return the names under which a class and its bases define a policy."""
    names = dict.fromkeys(name for kind in cls.__mro__ for name, value in vars(kind).items() if value is policy)
    return [name for name in names if name not in _ROLES or name == policy.__name__]


def _hooks_of(cls: type, owner: type | None, role: str) -> list[str]:
    """Return the aliases of `anyone`, such as `may_read = anyone`, that a declaration in `owner` may refer to."""
    if role:
        return []
    names = [name for name in _names_of(cls, anyone) if owner is None or inspect.getattr_static(owner, name, None) is anyone]
    values = {name: inspect.getattr_static(cls, name) for name in names}
    # `anyone` counts as a gate under any name, but `allow=anyone` does not refer to a gate that overrides it.
    return [name for name, value in values.items() if is_policy(value) or not _has_role(value)]


def _has_role(value: object) -> bool:
    return inspect.isfunction(value) and any(mark.kind in _ROLES for mark in marks_of(value))


def _unmarked_rival(cls: type, named: Policy, deciding: Policy, role: str) -> Policy | None:
    """Find an unused function named `gate` (or `listing`) that is defined in a different class than the real one."""
    rival = inspect.getattr_static(cls, role, None)
    holder = holder_of(cls, named)
    if not inspect.isfunction(rival) or any(mark.kind != "policy" for mark in marks_of(rival)):
        return None
    asked = deciding.policies if isinstance(deciding, AllOf) else (deciding,)
    if rival in asked or any(_mentions(each, role) for each in asked) or len(inspect.signature(rival).parameters) != 2:
        return None
    return None if holder is None or inspect.getattr_static(holder, role, None) is rival else rival


def _mentions(function: object, name: str) -> bool:
    """Whether a function, or a function nested in it, uses a name."""
    codes = [underlying(function).__code__] if inspect.isfunction(function) else []
    for code in codes:
        codes += filter(inspect.iscode, code.co_consts)
    return any(name in code.co_names for code in codes)


def _collision(cls: type, named: Policy, name: str) -> Problem | None:
    """Detect two unrelated base classes that each define and use a policy with this name."""
    winner = next(kind for kind in cls.__mro__ if name in vars(kind))
    definers = [kind for kind in cls.__mro__ if vars(kind).get(name) is named]
    for user in cls.__mro__:
        if winner in user.__mro__ and not set(definers) & set(user.__mro__) and _uses(user, name, vars(winner)[name]):
            reason = f"{user.__name__} uses its own {name}, so both policies must pass where {definers[0].__name__} uses it"
            return Problem((cls, name), reason, "give the two policies different names", refuses=False)
    return None


def _uses(kind: type, name: str, policy: Policy) -> bool:
    """Whether a field, handler or view in the body of a class refers to a policy."""
    members = [getattr(value, "_moot_declared", value) for value in vars(kind).values()]
    if issubclass(kind, Record):
        members += [options for _, options, owner in kind._declared.values() if owner is kind]
    if any(policy in (each.visibility, each.add) for each in members if isinstance(each, FieldOptions)):
        return True
    marks = [(each, mark) for each in members if inspect.isfunction(each) for mark in marks_of(each) if mark.kind != "policy"]
    return any(mark.allow is policy or (each is not policy and _mentions(each, name)) for each, mark in marks)


def _ambiguity(named: Policy, found: dict[str, Any], name: str, owner: type | None) -> tuple[str, str] | None:
    """Explain why a declaration might not refer to the override. It captures a function, not the name that the author wrote."""
    own = named.__name__
    is_borrowed = own not in found and "<" not in named.__qualname__ and named is not anyone
    other = own if is_borrowed else next((each for each in found if found[each] is not found[name]), None)
    if other is not None:
        reason = f"{name} is overridden, but a declaration could refer to either it or its alias {other}"
        return reason, "define each policy with its own `def`; one may call the other"
    if owner is not None and inspect.getattr_static(owner, name, named) is not named:
        reason = f"{owner.__name__} overrides {name} but also refers to {named.__qualname__}"
        return reason, "name the override, or give the two policies different names"
    return None


def _misfit(named: Policy, name: str, override: object) -> tuple[str, str] | None:
    """Explain why a value cannot override a policy, and how to fix it."""
    parameters = inspect.signature(named).parameters
    form = f"write a @read.policy that takes ({', '.join(parameters)})"
    if not inspect.isfunction(override):
        return f"{name} overrides a policy but is not a function", form
    if len(inspect.signature(override).parameters) != len(parameters):
        return f"{name} overrides a policy but takes different parameters", form
    if is_policy(named) and not is_policy(override):
        return f"{name} overrides a policy but is not marked as one", "mark it with @read.policy"
    return wrong_parameters(override)
