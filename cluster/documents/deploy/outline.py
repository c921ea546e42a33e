"""Reduces a module with findings to its outline: its declarations, without the rejected code.

The outline can be loaded, so a rejected deployment reports errors in the source and in the declarations together. Functions
with findings keep their name and signature but lose their body. Rejected imports are removed, along with the code that uses
them.

Invariant: an outline has no findings of its own, so it is as safe to run as any other code.
"""

from __future__ import annotations

import ast
from collections.abc import Callable, Collection, Sequence

from cluster.documents.deploy.checks.findings import Finding
from cluster.documents.source import walk


def outline(tree: ast.Module, lines: Collection[int], check: Callable[[ast.Module], Sequence[Finding]]) -> bool:
    """Reduce a module to its outline, in place. Returns False if the declarations themselves were rejected.

    lines: the lines with findings.
    check: returns the findings of a module.
    """
    outliner = _Outliner(lines, check)
    outliner.visit(tree)
    return outliner.possible and outliner.gone.isdisjoint(map(_name, walk(tree))) and not check(tree)


def _name(node: ast.AST) -> str:
    return node.id if isinstance(node, ast.Name) else ""


class _Outliner(ast.NodeTransformer):
    """An AST transformer that removes the imports and function bodies that have deployment errors.

    gone: the names whose imports were removed.
    possible: whether all rejected code could be removed.
    """

    def __init__(self, lines: Collection[int], check: Callable[[ast.Module], Sequence[Finding]]) -> None:
        self.gone: set[str] = set()
        self.possible = True
        self._lines = lines
        self._check = check

    def _is_refused(self, node: ast.stmt) -> bool:
        return any(node.lineno <= line <= (node.end_lineno or node.lineno) for line in self._lines)

    def visit_FunctionDef(self, node: ast.FunctionDef) -> ast.stmt:
        left_out = self._is_refused(node) or not self.gone.isdisjoint(map(_name, walk(ast.Module(node.body, []))))
        if left_out and node.name.startswith("__"):  # later checks inspect the body of `__init__`
            self.possible = False
        elif left_out:
            node.body = [ast.copy_location(ast.Pass(), node.body[0])]
        return node

    def visit_AsyncFunctionDef(self, node: ast.AsyncFunctionDef) -> ast.stmt:
        return ast.FunctionDef(**{**vars(node), "body": [ast.copy_location(ast.Pass(), node.body[0])]})

    def visit_Import(self, node: ast.Import) -> ast.stmt:
        return self._without_refused(node)

    def visit_ImportFrom(self, node: ast.ImportFrom) -> ast.stmt:
        return self._without_refused(node)

    def _without_refused(self, node: ast.Import | ast.ImportFrom) -> ast.stmt:
        if not self._is_refused(node):
            return node
        kept = []
        for alias in node.names:
            alone = type(node)(**{**vars(node), "names": [alias]})
            if self._check(ast.Module(body=[alone], type_ignores=[])):
                self.gone.add((alias.asname or alias.name).partition(".")[0])
            else:
                kept.append(alias)
        node.names = kept
        return node if kept else ast.copy_location(ast.Pass(), node)
