"""Keeps `NotImplemented` truthy on every version. Testing it warns before Python 3.14, and raises TypeError from 3.14 on.

From bundle format 9 on, code never holds Python's value, which any library function might test. It gets `NOT_IMPLEMENTED`, and
the two are exchanged where Python calls an operator method, and where code calls an inherited one. In earlier formats, the
code's own conditions are rewritten. Either rewrite is applied only to bundles that can obtain the value.

Invariant: the rewrites add no steps.
"""

from __future__ import annotations

import ast
import functools
from collections.abc import Callable, Iterable
from typing import Any, Final

from cluster.documents.portable.inserted_code import arguments, call, load, rewrite_conditions
from cluster.documents.source import is_special, walk

_STAND_IN: Final = object()
_NEVER_RETURN_IT: Final = frozenset({"__init__", "__post_init__", "__name__", "__class__", "__members__"})

OPERATOR_METHODS: Final = frozenset(
    f"__{name}__"
    for names in (
        ("eq", "ne", "lt", "le", "gt", "ge", "pow", "iadd", "isub", "imul"),
        ("add", "sub", "mul", "truediv", "floordiv", "mod", "and", "or", "xor"),
        ("radd", "rsub", "rmul", "rtruediv", "rfloordiv", "rmod", "rand", "ror", "rxor"),
    )
    for name in names
)
"""The special methods that code may define, and whose NotImplemented makes Python try the other operand."""


class NotImplementedType:
    """The class of the value that code knows as `NotImplemented`. It is true, like any object."""

    __module__ = "builtins"
    __slots__ = ()

    def __new__(cls) -> NotImplementedType:
        return NOT_IMPLEMENTED

    def __repr__(self) -> str:
        return "NotImplemented"


NOT_IMPLEMENTED: Final[NotImplementedType] = object.__new__(NotImplementedType)


def reaches_not_implemented(trees: Iterable[ast.Module]) -> bool:
    """Return whether the code names NotImplemented, or calls a special method of a base class, which may return it."""
    return any(
        (isinstance(node, ast.Name) and node.id == "NotImplemented")
        or (isinstance(node, ast.Attribute) and is_special(node.attr) and node.attr not in _NEVER_RETURN_IT)
        for tree in trees
        for node in walk(tree)
    )


def convert_operators(tree: ast.Module) -> None:
    """End each class body of an instrumented module with a call of `wrap_operators`.

    The wrapper is compiled with the module, because the checks of shared state inspect only the author's own functions.
    """
    for node in walk(tree):
        if isinstance(node, ast.ClassDef):
            operands = arguments()
            operands.vararg = ast.arg("@operands")
            operands.kwarg = ast.arg("@named")
            wrapper = ast.Lambda(operands, call("operate", load("@wrapped"), load("@operands"), load("@named")))
            node.body.append(ast.Expr(call("wrap_operators", call("locals"), ast.Lambda(arguments("@wrapped"), wrapper))))


def wrap_operators(members: dict[str, Any], wrap: Callable[[Any], Any]) -> None:
    """Replace the operator methods in a class body with functions that call them through `operate`."""
    for name in sorted(OPERATOR_METHODS.intersection(members)):
        members[name] = functools.update_wrapper(wrap(members[name]), members[name])


def operate(method: Any, operands: tuple[Any, ...], named: dict[str, Any]) -> Any:
    """Call an author's operator method as Python would, and return Python's NotImplemented in place of the author's."""
    receiver = operands[0]
    if hasattr(type(method), "__get__"):
        method = method.__get__(receiver, type(receiver))
    result = method(*operands[1:], **named)
    return NotImplemented if result is NOT_IMPLEMENTED else result


def inherited_operator(method: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a method such as `super().__eq__`, so that it returns the author's NotImplemented in place of Python's."""

    def inherited(*operands: Any, **named: Any) -> Any:
        result = method(*operands, **named)
        return NOT_IMPLEMENTED if result is NotImplemented else result

    return inherited


# Before bundle format 9


def testable(value: Any) -> Any:
    """Return the value, or a truthy stand-in for NotImplemented."""
    return _STAND_IN if value is NotImplemented else value


def original(value: Any) -> Any:
    """The inverse of `testable`."""
    return NotImplemented if value is _STAND_IN else value


def allow_testing(tree: ast.Module) -> None:
    """Rewrite the conditions of an instrumented module in place."""
    for node in walk(tree):
        rewrite_conditions(node, _testable)
        match node:
            case ast.Call(ast.Name("bool"), [value]) if not isinstance(value, ast.Starred):
                node.args = [_testable(value)]
    _Operands().visit(tree)


def _testable(node: ast.expr) -> ast.expr:
    return node if isinstance(node, ast.Compare | ast.Constant) else ast.copy_location(call("testable", node), node)


class _Operands(ast.NodeTransformer):
    """A transformer for `and` and `or` expressions, which both test their operands and return one of them."""

    def visit_BoolOp(self, node: ast.BoolOp) -> ast.AST:
        self.generic_visit(node)
        node.values = [_testable(value) for value in node.values]
        return ast.copy_location(call("original", node), node)
