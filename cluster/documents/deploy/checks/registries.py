"""Identifies decorators that run only while a bundle loads. Unlike other code, they may fill a module-level registry.

AWARDS = {}

def award(title):
    def register(function):
        AWARDS[title] = function
        return function
    return register
"""

from __future__ import annotations

import ast
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping

from cluster.documents.source import children, walk


def decorators_in(trees: Iterable[ast.Module]) -> Mapping[str, int]:
    """Return the functions that are used only as decorators of module-level and class-level definitions.

    Each maps to the number of nesting levels that run at load time: 1 for `@award`, and 2 for `@award("x")`.
    """
    uses = Counter[str]()
    decorating = Counter[str]()
    levels = dict[str, int]()
    for tree in trees:
        uses.update(_base_name(node) for node in walk(tree))
        for statement in tree.body:
            for part in (statement, *(statement.body if isinstance(statement, ast.ClassDef) else ())):
                for decorator in getattr(part, "decorator_list", ()):
                    made = isinstance(decorator, ast.Call)
                    name = _base_name(decorator.func if made else decorator)
                    decorating[name] += 1
                    levels[name] = min(levels.get(name, 2), 2 if made else 1)
    return {name: levels[name] for name, count in decorating.items() if uses[name] == count}


def run_when_loading(function: ast.FunctionDef, levels: int) -> Iterator[ast.AST]:
    """Yield the nodes of a function that run at decoration time. `levels` is from `decorators_in`, or 0 for other functions."""
    pending = [(child, levels) for child in children(function)] if levels else []
    while pending:
        node, left = pending.pop()
        left -= isinstance(node, ast.FunctionDef | ast.Lambda)
        if left:
            yield node
            pending += [(child, left) for child in children(node)]


def _base_name(node: ast.AST) -> str:
    """Return the last component of `award` or `awards.award`, or the original name of an aliased import."""
    match node:
        case ast.Name(id=name) | ast.Attribute(attr=name) | ast.alias(name=name, asname=str()):
            return name
    return ""
