"""Finds the members that a document class inherits, which the page of `moot dev` collapses."""

from __future__ import annotations

import inspect
from typing import Final

from cluster.ai.chat_document import ChatDocument
from cluster.documents.declaration.declaration import Declaration
from cluster.yjs.ydocument import YDocument

_BASE_BY_HANDLER: Final = {"push_file": YDocument, "claim_reply": ChatDocument}
"""TypeScript has no base classes. A document includes their members instead, under the same names as in Python."""


def inherited_members(declaration: Declaration) -> dict[str, list[str]]:
    """Return the names of the inherited fields, views and messages, by base class. An overridden member is not inherited."""
    if declaration.engine:
        classes: list[type] = [base for handler, base in _BASE_BY_HANDLER.items() if handler in declaration.channels]
    else:
        classes = list(declaration.cls.__mro__)

    fields = {name for name, spec in declaration.fields.items() if spec.visibility != "private"}
    if declaration.presence is not None:
        fields.add(declaration.presence.name)
    functions = {*declaration.channels, *(view.name for view in declaration.views)}

    inherited: dict[str, list[str]] = {}
    for cls in classes:
        names = fields.intersection(inspect.get_annotations(cls)) | functions.intersection(vars(cls))
        fields -= names
        functions -= names
        if names and cls is not declaration.cls:
            inherited.setdefault(cls.__name__, []).extend(sorted(names))
    return inherited
