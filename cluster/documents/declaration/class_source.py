"""What the source of a class says and the class itself does not. It is read before the class exists."""

from __future__ import annotations

import ast
from collections.abc import Mapping
from dataclasses import dataclass, field

from cluster.documents.source import set_on_self


@dataclass(frozen=True, slots=True)
class ClassSource:
    """written: the attributes of `self` to which the functions of the class write.
    decorators: by the name of each function, how many it has under `on` and `read`.
    """

    written: frozenset[str] = frozenset()
    decorators: Mapping[str, int] = field(default_factory=dict)


def source_in(body: ast.ClassDef) -> ClassSource:
    """Read the statement of a class."""
    functions = {part.name: part for part in body.body if isinstance(part, ast.FunctionDef)}
    decorators = {
        name: sum(ast.unparse(one).startswith(("on.", "read.")) for one in function.decorator_list)
        for name, function in functions.items()
    }
    return ClassSource(frozenset(set_on_self(body)), decorators)
