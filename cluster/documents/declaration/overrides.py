"""Detects subclass members that appear at least as restrictive as those they override, but would expose more.

A field that only appears to be hidden causes new code to be rejected; for code of formats 1 to 3, `moot status` reports it.
Dropping a policy may be intentional, so it only produces a warning. policies.py handles overrides of policies.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from typing import Final

from cluster.documents.api.document import Mark, anyone, marks_of
from cluster.documents.api.policies import Problem
from cluster.documents.state import FieldOptions

_GUARDED: Final = frozenset({"message", "export", "read-http", "write-http"})
"""The decorator kinds that take `allow=` or `to=`."""


def ignored_narrowing(cls: type, name: str, owner: type) -> Iterator[Problem]:
    """Yield the overrides that fail to hide a visible field. `owner` is the last class that annotates the field."""
    for kind in cls.__mro__[: cls.__mro__.index(owner)]:
        member = vars(kind).get(name)
        # A view with the name of a field is reported separately.
        if hasattr(type(member), "__get__") and not any(mark.kind == "view" for mark in marks_of(member)):
            yield masked_field(kind, name)
    if name not in vars(owner) and any(isinstance(vars(base).get(name), FieldOptions) for base in owner.__mro__):
        reason = f"{name} has no visibility marker here, so it would keep the visibility from its base class"
        yield Problem((owner, name), reason, f"write `{name}: TYPE = field.private(...)`, or repeat the marker of the base")


def masked_field(kind: type, name: str) -> Problem:
    """Return the problem for a property or method that has the name of an inherited, visible field."""
    reason = f"{kind.__name__}.{name} overrides a field, whose stored value viewers would still see"
    return Problem((kind, name), reason, f"write `{name}: TYPE = field.private(...)`, and give this member another name")


def dropped_policies(cls: type) -> Iterator[Problem]:
    """Yield the overrides of handlers and exports that omit the policy of the member they override."""
    for name in dict.fromkeys(name for kind in cls.__mro__ for name in vars(kind)):
        own = _guarded_marks(inspect.getattr_static(cls, name))
        defined = [marks for kind in cls.__mro__ if (marks := _guarded_marks(vars(kind).get(name)))]
        if not own or len(defined) < 2:
            continue
        was_open = {(mark.kind, mark.method, mark.path) for mark in defined[1] if mark.allow in (None, anyone)}
        policy = next((mark.allow for mark in defined[1] if mark.allow not in (None, anyone)), None)
        opened = next(
            (mark for mark in own if mark.allow is None and (mark.kind, mark.method, mark.path) not in was_open), None
        )
        if policy is not None and opened is not None:
            option = "to" if opened.kind == "export" else "allow"
            reason = f"the override of {name} drops the policy {getattr(policy, '__name__', '')} of its base"
            yield Problem((cls, name), reason, f"repeat `{option}=`, or write `{option}=anyone`", refuses=False)


def _guarded_marks(value: object) -> list[Mark]:
    return [mark for mark in marks_of(value) if mark.kind in _GUARDED] if inspect.isfunction(value) else []
