"""Finds the uses of the rules of bundle formats in the source, and observes them while code runs.

An import hook replaces each use with an integer of its own, which notices when it is compared with an older format. That also
works where the comparison is elsewhere, as with `charge_since`. A use is named after its rule and function, so it can move.
"""

from __future__ import annotations

import ast
import runpy
import sys
from collections.abc import Iterator, Sequence
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from pathlib import Path
from types import ModuleType
from typing import Final

PRODUCT: Final = Path(__file__).parents[3] / "cluster"
RULES_FILE: Final = PRODUCT / "documents/stored_formats/rules.py"
_BRANCHES: Final = "__branches__"
"""The global through which a rewritten module reaches its branches."""


class Branch(int):
    """One use of a rule. Its value is the first format that has the rule.

    name: the rule and the function, class or constant that has it, such as `MAYBE_TRUTH in Maybe.__bool__`. For an argument, it
    includes the callee: `charge_since(COPY_STEPS) in log`.
    place: the file and line.
    is_taken: whether it has chosen its old side.
    is_broken: whether it always chooses its new side, as if the old one had been deleted.
    """

    name: str
    place: str
    is_taken = False
    is_broken = False

    def _is_old(self, verdict: bool) -> bool:
        self.is_taken |= verdict
        return verdict and not self.is_broken

    # Python evaluates `format < RULE` as `RULE > format`, because this is a subclass.

    def __gt__(self, format: int) -> bool:
        if isinstance(format, Branch):  # such as `max` of several rules
            return int(self) > int(format)
        return self._is_old(int(self) > format)

    def __le__(self, format: int) -> bool:
        return not self > format

    def __eq__(self, format: object) -> bool:
        if isinstance(format, Branch):
            return int(self) == int(format)
        return self._is_old(int(self) == format)

    __hash__ = int.__hash__


class _Rewriter(ast.NodeTransformer):
    """Replaces the uses of rules in one module, and collects their branches."""

    def __init__(self, path: Path, rules: dict[str, int]) -> None:
        self.branches: list[Branch] = []
        self._path = path
        self._rules = rules
        self._above: list[ast.AST] = []

    def visit(self, node: ast.AST) -> ast.AST:
        rule = node.id if isinstance(node, ast.Name) else node.attr if isinstance(node, ast.Attribute) else ""
        if rule in self._rules and isinstance(node.ctx, ast.Load):
            return self._replace(node, rule)
        self._above.append(node)
        self.generic_visit(node)
        self._above.pop()
        return node

    def _replace(self, node: ast.expr, rule: str) -> ast.expr:
        parent = self._above[-1]
        use = f"{ast.unparse(parent.func)}({rule})" if isinstance(parent, ast.Call) else rule
        scopes = [each.name for each in self._above if isinstance(each, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef)]
        constant = ast.unparse(self._above[1]).partition(" ")[0].removesuffix(":") if not scopes else ""

        branch = Branch(self._rules[rule])
        branch.name = f"{use} in {'.'.join(scopes) or constant}"
        branch.place = f"{self._path.relative_to(PRODUCT.parent)}:{node.lineno}"
        self.branches.append(branch)

        lookup = ast.Subscript(ast.Name(_BRANCHES, ast.Load()), ast.Constant(len(self.branches) - 1), ast.Load())
        return ast.fix_missing_locations(ast.copy_location(lookup, node))


class _Loader(SourceFileLoader):
    """Runs a rewritten module."""

    def __init__(self, path: Path, tree: ast.Module, branches: list[Branch]) -> None:
        super().__init__(path.stem, str(path))
        self._code = compile(tree, path, "exec", dont_inherit=True)
        self.branches = branches

    def exec_module(self, module: ModuleType) -> None:
        vars(module)[_BRANCHES] = self.branches
        exec(self._code, vars(module))


class _Finder:
    """Gives the rewritten modules their loaders."""

    def __init__(self, loaders: Sequence[_Loader]) -> None:
        self._loaders = {loader.path: loader for loader in loaders}

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path, target)
        if spec is None or spec.origin not in self._loaders:
            return None
        spec.loader = self._loaders[spec.origin]
        return spec


def _rewritten_modules() -> Iterator[_Loader]:
    rules = {name: value for name, value in runpy.run_path(str(RULES_FILE)).items() if name.isupper() and type(value) is int}
    for path in sorted(PRODUCT.rglob("*.py")):
        source = path.read_text()
        if path != RULES_FILE and any(rule in source for rule in rules):
            rewriter = _Rewriter(path, rules)
            tree = rewriter.visit(ast.parse(source))
            if rewriter.branches:
                yield _Loader(path, tree, rewriter.branches)


def observe() -> list[Branch]:
    """Return all branches, and observe them in this process. It must not have imported Moot yet."""
    assert PRODUCT.name not in sys.modules
    loaders = list(_rewritten_modules())
    sys.meta_path.insert(0, _Finder(loaders))
    return [branch for loader in loaders for branch in loader.branches]
