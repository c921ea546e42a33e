"""Detects undefined names, such as a missing import, which CPython would report only when the line runs.

Scoping follows Python's rules. A name counts as defined if its scope binds it anywhere, even after the use. Annotations are
skipped, because the relevant ones are evaluated when the class is read.
"""

from __future__ import annotations

import ast
from collections.abc import Iterable, Iterator
from typing import Final

from cluster.documents.sandbox.rewrite.instrument import is_script
from cluster.documents.source import COMPREHENSIONS, binding, children, defaults_of, walk

_SCOPES: Final = (ast.FunctionDef, ast.Lambda, ast.ClassDef, *COMPREHENSIONS)
_NONE: Final = frozenset[str]()


def unbound(tree: ast.Module, known: frozenset[str]) -> Iterator[ast.Name]:
    """Yield every use of an undefined name. `known` has the names that need no definition."""
    statements = [statement for statement in tree.body if not is_script(statement)]
    return _unbound(statements, known | _bound_names(statements), _NONE)


def imported_modules(tree: ast.Module) -> dict[str, str]:
    """Return the modules that `import` statements bind, by local name. Names with other bindings in the file are omitted."""
    modules: dict[str, str] = {}
    others: set[str] = set()
    for node in walk(tree):
        if isinstance(node, ast.Import):
            modules |= {binding(alias): alias.name if alias.asname else binding(alias) for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            others.update(map(binding, node.names))
        elif not isinstance(node, ast.alias):
            others.add(binding(node))
    return {name: module for name, module in modules.items() if name not in others}


def _bound_names(nodes: Iterable[ast.AST]) -> frozenset[str]:
    """Return the names that these nodes bind in their enclosing scope."""
    found: set[str] = set()
    pending = list(nodes)
    while pending:
        node = pending.pop()
        found.add(binding(node))
        if isinstance(node, _SCOPES):  # only `:=` binds a name outside of these
            found.update(binding(inner.target) for inner in walk(node) if isinstance(inner, ast.NamedExpr))
        else:
            pending.extend(children(node))
    return frozenset(found)


def _unbound(nodes: Iterable[ast.AST], bound: frozenset[str], members: frozenset[str]) -> Iterator[ast.Name]:
    """Yield the uses of undefined names. `members` has the names of the enclosing class, which its methods cannot see."""
    for node in nodes:
        if isinstance(node, ast.Name):
            if isinstance(node.ctx, ast.Load) and node.id not in bound and node.id not in members:
                yield node
        elif isinstance(node, ast.FunctionDef | ast.Lambda):
            yield from _unbound([*getattr(node, "decorator_list", ()), *defaults_of(node)], bound, members)
            body: list[ast.AST] = [*node.body] if isinstance(node, ast.FunctionDef) else [node.body]
            yield from _unbound(body, bound | _bound_names([node.args, *body]), _NONE)
        elif isinstance(node, ast.ClassDef):
            yield from _unbound([*node.decorator_list, *node.bases, *node.keywords], bound, members)
            yield from _unbound(node.body, bound, _bound_names(node.body))
        elif isinstance(node, COMPREHENSIONS):
            yield from _unbound(children(node), bound | _bound_names(node.generators), members)
        elif isinstance(node, ast.AnnAssign):
            yield from _unbound([node.target, *([node.value] if node.value else [])], bound, members)
        else:
            yield from _unbound(children(node), bound, members)
