"""Views that may take what anybody says for the one who looks.

The cluster fills in `who` alone, as the first parameter of a view. Everybody chooses what the others get, so with
`my_cards(self, me: Principal)` Bob can ask for the cards of Ann. The same signature is right where a view is meant to be asked
about people, so it is accepted, and `moot space deploy` names it. A parameter behind a `*` says that this is meant.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from dataclasses import dataclass

from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import Program
from cluster.documents.state.scalars import PrincipalType


@dataclass(frozen=True, slots=True)
class ChosenViewer:
    """A parameter of a view that looks like the viewer, and is chosen by whoever asks."""

    file: str
    line: int
    view: str
    parameter: str

    def __str__(self) -> str:
        return (
            f"{self.file}:{self.line}: whoever asks for the view `{self.view}` chooses `{self.parameter}`. The one who looks "
            f"is only a first parameter `who: Principal`. If you mean it so, write `*, {self.parameter}`"
        )


def chosen_viewers(program: Program) -> list[ChosenViewer]:
    """The parameters of views that an author may have meant as `who`."""
    if not isinstance(program, DocumentProgram):
        return []
    return [
        ChosenViewer(*program.place_of(view.name), view.name, one.name)
        for view in program.declaration.views
        if not view.per_viewer
        for one in view.parameters
        if isinstance(one.type.without_none, PrincipalType) and not _is_named(view.function, one.name)
    ]


def _is_named(function: Callable[..., object], parameter: str) -> bool:
    """Whether a parameter is behind a `*`."""
    return inspect.signature(function).parameters[parameter].kind is inspect.Parameter.KEYWORD_ONLY
