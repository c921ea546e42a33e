"""Finds the decorators and policies that are declared where nothing ever applies them."""

from __future__ import annotations

import inspect
from collections.abc import Iterator

from cluster.documents.api.document import anyone, is_policy, marks_of
from cluster.documents.api.policies import Mistake
from cluster.documents.declaration.aggregates import Aggregate
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.state import Record


def misplaced_decorators(program: DocumentProgram) -> Iterator[Mistake]:
    """Yield a mistake for each such member of a record, an aggregate or the document."""
    for cls in program.classes.values():
        if issubclass(cls, Record):
            yield from _ignored_in(cls, {"policy"}, "a record has only policies, which its fields name with `field.visible`")
        elif issubclass(cls, Aggregate):
            yield from _ignored_in(cls, {"policy", "gate", "feed"}, "an aggregate has only a gate and policies")

    declaration = program.declaration
    listing = inspect.getattr_static(declaration.cls, "listing", None)
    if declaration.listing is None and inspect.isfunction(listing) and is_policy(listing):
        reason = "listing is not marked as the listing policy, so it never applies"
        yield Mistake((declaration.cls, "listing"), "misplaced", reason, "mark it with @read.listing, or choose another name")


def _ignored_in(cls: type, applied: set[str], why: str) -> Iterator[Mistake]:
    for name, member in vars(cls).items():
        if not inspect.isfunction(member) or member is anyone or name.startswith("_moot"):
            continue
        for mark in marks_of(member):
            if mark.kind not in applied:
                reason = f"{mark} has no effect on {cls.__name__}.{name}, because {why}"
                yield Mistake((cls, name), "misplaced", reason, "move it to the document class")
