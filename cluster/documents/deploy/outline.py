"""The outline of a module with findings: what it declares, without the code that was refused.

It can be loaded, so that a deployment that is refused tells at once what is wrong with the source and with the declarations.
Functions with findings keep their name and signature, and lose their body. Refused imports are left out, with what uses them.

Invariant: an outline has no findings of its own, so it may run like other code.
"""

from __future__ import annotations

import ast
from collections.abc import Callable, Collection, Sequence

from cluster.documents.deploy.findings import Finding
from cluster.documents.source import walk


def outline(tree: ast.Module, lines: Collection[int], check: Callable[[ast.Module], Sequence[Finding]]) -> bool:
    """Reduce a module to its outline. False if that is not possible, because the declarations themselves were refused.

    lines: those with findings. check: the findings of a module.
    """
    outliner = _Outliner(lines, check)
    outliner.visit(tree)
    return outliner.possible and outliner.gone.isdisjoint(map(_name, walk(tree))) and not check(tree)


def _name(node: ast.AST) -> str:
    return node.id if isinstance(node, ast.Name) else ""


class _Outliner(ast.NodeTransformer):
    """gone: the names whose imports were left out. possible: whether everything that was refused could be left out."""

    def __init__(self, lines: Collection[int], check: Callable[[ast.Module], Sequence[Finding]]) -> None:
        self.gone: set[str] = set()
        self.possible = True
        self._lines = lines
        self._check = check

    def _refused(self, node: ast.stmt) -> bool:
        return any(node.lineno <= line <= (node.end_lineno or node.lineno) for line in self._lines)

    def visit_FunctionDef(self, node: ast.FunctionDef) -> ast.stmt:
        left_out = self._refused(node) or not self.gone.isdisjoint(map(_name, walk(ast.Module(node.body, []))))
        if left_out and node.name.startswith("__"):  # what is read of `__init__` is its body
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
        if not self._refused(node):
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
