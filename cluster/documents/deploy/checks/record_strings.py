"""Finds the places where code converts a record with hidden fields to a string.

Up to edition 0.3, such a string contains all fields, so it can disclose them. From 0.4 on, it omits the hidden ones, so records
that differ only in those have the same string. Both are what some program needs, and only its author can tell which.

The search follows annotations and names, not values, so it may report a conversion that never sees such a record.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterable, Iterator

from cluster.documents.source import parameters_of, walk

_CONVERTERS = frozenset({"str", "repr", "ascii", "format"})
_PASS_ELEMENTS = frozenset(
    {"choice", "copy", "deepcopy", "dict", "enumerate", "list", "max", "min", "next", "replace", "reversed", "sample", "sorted"}
    | {"tuple", "zip"}
)
"""Functions whose result consists of their arguments, or of the elements of those."""


def record_strings(tree: ast.Module, trees: Iterable[ast.Module], records: Iterable[str]) -> Iterator[int]:
    """Yield the lines of a module that convert one of the named records, or a value that contains one, to a string.

    trees: all modules of the bundle.
    """
    carriers = _Carriers([node for each in trees for node in walk(each)], set(records))
    if not carriers.classes:
        return
    for function in walk(tree):
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            nodes = walk(function)
            names = carriers.variables(function, nodes)
            yield from (each.lineno for node in nodes for each in _stringified_expressions(node) if carriers.holds(each, names))


def _stringified_expressions(node: ast.AST) -> list[ast.expr]:
    """Return the expressions that a node converts to strings."""
    match node:
        case ast.FormattedValue(value) | ast.BinOp(ast.Constant(str()), ast.Mod(), value):
            return [value]
        case ast.Call(ast.Name(name), values) if name in _CONVERTERS:
            return values
        case ast.Call(ast.Name("map"), [ast.Name(name), *values]) if name in _CONVERTERS:
            return values
        case ast.Call(ast.Attribute(_, "format"), values, keywords):
            return [*values, *(each.value for each in keywords)]
    return []


class _Carriers:
    """The names through which code can reach a record with hidden fields.

    classes: those records, and the classes that have one as a field or a base.
    members: the fields and functions whose annotation names one of `classes`.
    """

    def __init__(self, nodes: list[ast.AST], records: set[str]) -> None:
        self.classes = records
        definitions = [node for node in nodes if isinstance(node, ast.ClassDef)]
        fields = {cls: [part for part in cls.body if isinstance(part, ast.AnnAssign)] for cls in definitions}
        types = {cls.name: [*cls.bases, *(each.annotation for each in fields[cls])] for cls in definitions}
        while more := {name for name in types.keys() - self.classes if any(map(self._is_named, types[name]))}:
            self.classes |= more
        self.members = {ast.unparse(each.target) for cls in fields for each in fields[cls] if self._is_named(each.annotation)}
        functions = [node for node in nodes if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]
        self.members |= {each.name for each in functions if each.returns and self._is_named(each.returns)}

    def _is_named(self, annotation: ast.expr) -> bool:
        return not self.classes.isdisjoint(re.findall(r"\w+", ast.unparse(annotation)))

    def variables(self, function: ast.FunctionDef | ast.AsyncFunctionDef, nodes: list[ast.AST]) -> set[str]:
        """Return the variables of a function that may hold such a record. That includes parameters without a type."""
        parameters = [each for each in parameters_of(function) if each.arg not in ("self", "cls", "ctx")]
        names = {each.arg for each in parameters if each.annotation is None or self._is_named(each.annotation)}
        bindings = [(target, value) for node in nodes for target, value in _bindings(node)]
        while more := {target for target, value in bindings if target not in names and self.holds(value, names)}:
            names |= more
        return names

    def holds(self, value: ast.expr, variables: set[str]) -> bool:
        """Whether an expression may be, or contain, such a record."""
        match value:
            case ast.Name(name):
                return name in variables
            case ast.Attribute(_, name):
                return name in self.members
            case ast.Call(ast.Name(name) | ast.Attribute(_, name)) if name in self.classes or name in self.members:
                return True
            case ast.Call(ast.Name(name) | ast.Attribute(_, name), parts) if name in _PASS_ELEMENTS and parts:
                return any(self.holds(part, variables) for part in parts)
            case ast.Call(ast.Attribute(part, "get" | "pop" | "values" | "items" | "where" | "find" | "first" | "copy")):
                return self.holds(part, variables)
            case ast.Subscript(part) | ast.Await(part) | ast.Starred(part) | ast.ListComp(part) | ast.GeneratorExp(part):
                return self.holds(part, variables)
            case ast.Tuple(parts) | ast.List(parts) | ast.BoolOp(_, parts) | ast.Dict(_, parts):
                return any(self.holds(part, variables) for part in parts)
            case ast.IfExp(_, one, other):
                return self.holds(one, variables) or self.holds(other, variables)
        return False


def _bindings(node: ast.AST) -> Iterator[tuple[str, ast.expr]]:
    """Yield each variable that a node binds, with the expression that its value comes from."""
    match node:
        case ast.Assign([target, *_], value) | ast.NamedExpr(target, value) | ast.AnnAssign(target, _, ast.expr() as value):
            pass
        case ast.For(target, value) | ast.comprehension(target, value):
            pass
        case _:
            return
    yield from ((each.id, value) for each in walk(target) if isinstance(each, ast.Name) and isinstance(each.ctx, ast.Store))
