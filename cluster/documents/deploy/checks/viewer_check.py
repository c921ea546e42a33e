"""Warns of view parameters that look like the viewer's identity but are supplied by the caller.

The cluster supplies only `who`, and only as a view's first parameter. Callers choose all other arguments, so with
`my_cards(self, me: Principal)` Bob can request Ann's cards. That signature is correct for a view that is meant to look up other
people, so it is accepted, and `moot space deploy` prints a warning. Making the parameter keyword-only suppresses the warning.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from dataclasses import dataclass

from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import Program
from cluster.documents.state.values.scalars import PrincipalType


@dataclass(frozen=True, slots=True)
class SpoofableViewer:
    """A warning about a view parameter that looks like the viewer's identity but is chosen by the caller."""

    file: str
    line: int
    view: str
    parameter: str

    def __str__(self) -> str:
        return (
            f"{self.file}:{self.line}: callers of the view `{self.view}` can choose `{self.parameter}`. Only a first parameter "
            f"`who: Principal` receives the viewer. If this is intended, write `*, {self.parameter}`"
        )


def chosen_viewers(program: Program) -> list[SpoofableViewer]:
    """Return the view parameters that the author may have intended as `who`."""
    if not isinstance(program, DocumentProgram):
        return []
    return [
        SpoofableViewer(*program.place_of(view.name), view.name, one.name)
        for view in program.declaration.views
        if not view.per_viewer
        for one in view.parameters
        if isinstance(one.type.without_none, PrincipalType) and not _is_named(view.function, one.name)
    ]


def _is_named(function: Callable[..., object], parameter: str) -> bool:
    """Whether a parameter is keyword-only."""
    return inspect.signature(function).parameters[parameter].kind is inspect.Parameter.KEYWORD_ONLY
