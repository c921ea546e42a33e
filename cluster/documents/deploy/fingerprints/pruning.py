"""Removes from the syntax trees of a Python bundle the functions that cannot affect an export.

Invariant: a function stays if the remaining code mentions its name, or if the runtime may call it for an export or an upgrade.
"""

from __future__ import annotations

import ast
from collections.abc import Iterable, Iterator
from typing import Final

from cluster.documents.source import REFLECTION, names_in

_HANDLERS: Final = {
    "on": frozenset({"adopt", "alarm", "answer", "construct", "delete", "http", "identify", "message", "webhook"}),
    "read": frozenset({"http", "view"}),
}
"""The decorators of the functions that the runtime calls neither for an export nor because of an upgrade."""


def remove_unreachable(trees: list[ast.Module]) -> None:
    """Remove the functions that neither a declaration nor an export can reach."""
    optional = [function for tree in trees for function in _optional_functions(tree)]
    unreached: dict[str, list[ast.FunctionDef]] = {}
    for function in optional:
        unreached.setdefault(function.name, []).append(function)

    skipped = set(optional)
    queue: list[ast.AST] = [*trees]
    while queue:
        node = queue.pop()
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
            continue  # a docstring calls nothing
        queue += [child for child in ast.iter_child_nodes(node) if child not in skipped]
        for name in names_in(node):
            if name in REFLECTION:
                return
            queue += unreached.pop(name, ())

    for tree in trees:
        scopes: list[ast.Module | ast.ClassDef] = [tree, *_classes(tree)]
        for scope in scopes:
            scope.body = [each for each in scope.body if each not in unreached.get(getattr(each, "name", ""), ())]


def _optional_functions(tree: ast.Module) -> Iterator[ast.FunctionDef]:
    """Yield the functions that matter to an export only if other code names them.

    Public methods are not among them, because the runtime and libraries call some by convention, such as `gate` and `keys`.
    """
    namespaces = _HANDLERS.keys() - _own_names(tree)
    yield from (function for function in _inert_functions(tree.body) if not function.decorator_list)
    for cls in _classes(tree):
        methods = list(_inert_functions(cls.body))
        if handlers := [each for each in methods if _is_handler(each, namespaces)]:
            yield from handlers
            yield from (each for each in methods if not each.decorator_list and each.name.startswith("_"))


def _classes(tree: ast.Module) -> list[ast.ClassDef]:
    return [each for each in tree.body if isinstance(each, ast.ClassDef)]


def _inert_functions(body: Iterable[ast.stmt]) -> Iterator[ast.FunctionDef]:
    """Yield the functions that have no special or mangled name, and whose definition calls nothing but their decorators."""
    for each in body:
        if isinstance(each, ast.FunctionDef) and "__" not in each.name and not each.name.endswith("_"):
            header = [each.args, *each.decorator_list, *filter(None, [each.returns])]
            nodes = (node for part in header for node in ast.walk(part) if node not in each.decorator_list)
            if not any(isinstance(node, ast.Call | ast.NamedExpr) for node in nodes):
                yield each


def _is_handler(function: ast.FunctionDef, namespaces: set[str]) -> bool:
    match function.decorator_list:
        case [ast.Attribute(ast.Name(namespace), name) | ast.Call(ast.Attribute(ast.Name(namespace), name))]:
            return namespace in namespaces and name in _HANDLERS[namespace]
    return False


def _own_names(tree: ast.Module) -> set[str]:
    """Return the names that a module may bind to anything but Moot's objects of those names."""
    names: set[str] = set()
    for node in ast.walk(tree):
        match node:
            case ast.ImportFrom("moot" | "cluster", aliases, 0):
                names.update(each.asname for each in aliases if each.asname)
            case ast.ImportFrom(names=aliases) | ast.Import(aliases):
                names.update(each.asname or each.name.partition(".")[0] for each in aliases)
            case ast.Name(name, ast.Store()) | ast.FunctionDef(name) | ast.ClassDef(name) | ast.MatchAs(name=str(name)):
                names.add(name)
    if "*" in names:
        return set(_HANDLERS)
    return names
