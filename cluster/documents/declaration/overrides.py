"""Detects subclass members that appear at least as restrictive as those they override, but would expose more.

A field that only appears to be hidden causes new code to be rejected; for code of formats 1 to 3, `moot status` reports it.
policies.py handles overrides of policies, and deploy/ineffective/dropped_policies.py those of handlers.
"""

from __future__ import annotations

from collections.abc import Iterator

from cluster.documents.api.document import marks_of
from cluster.documents.api.policies import Problem
from cluster.documents.state import FieldOptions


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
