"""Finds the view parameters that look like the viewer's identity but are supplied by the caller.

The cluster supplies only `who`, and only as a view's first parameter. Callers choose all other arguments, so with
`my_cards(self, me: Principal)` Bob could request Ann's cards. A view that is meant to look up other people says so by making
the parameter keyword-only. A GET handler needs no such check, because a request supplies only its strings and integers.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterator

from cluster.documents.api.policies import Mistake
from cluster.documents.declaration.declaration import Declaration
from cluster.documents.state.values.scalars import PrincipalType


def chosen_viewers(declaration: Declaration) -> Iterator[Mistake]:
    """Yield a mistake for each view parameter that the author may have intended as `who`."""
    for view in declaration.views:
        if view.per_viewer:
            continue
        signature = inspect.signature(view.function).parameters
        for one in view.parameters:
            is_viewer = one.name == "who" or isinstance(one.type.without_none, PrincipalType)
            if not is_viewer:
                continue
            if declaration.engine:  # a manifest has no keyword-only arguments
                instead = f'write "who": true to receive the viewer, and keep `{one.name}` only if this is intended'
            elif signature[one.name].kind is not inspect.Parameter.KEYWORD_ONLY:
                instead = f"take the viewer as a first parameter `who: Principal`, or write `*, {one.name}` if this is intended"
            else:
                continue
            reason = f"callers of the view {view.name} can choose `{one.name}`"
            yield Mistake((declaration.cls, view.name), "viewer", reason, instead)
