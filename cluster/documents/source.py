"""Reads the source of authors. It is read alike by every supported Python, also what only newer ones know."""

from __future__ import annotations

import ast
import io
import re
import tokenize
from collections.abc import Iterable
from typing import Final, TypeGuard

COMPREHENSIONS: Final = (ast.ListComp, ast.SetComp, ast.DictComp, ast.GeneratorExp)
_Function = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda
_TYPE_STATEMENT: Final = re.compile(rb"^([ \t]*)type[ \t]+(\w+[ \t]*=)", re.MULTILINE)
_BETWEEN: Final = frozenset({tokenize.INDENT, tokenize.DEDENT, tokenize.COMMENT, tokenize.NL, tokenize.ENCODING})
"""Tokens that may stand before a statement."""


class _Branches(dict[type[ast.AST], tuple[str, ...]]):
    """By type, the fields that may hold nodes."""

    def __missing__(self, kind: type[ast.AST]) -> tuple[str, ...]:
        plain = _PLAIN_FIELDS | {"value"} if kind is ast.Constant else _PLAIN_FIELDS
        self[kind] = tuple([name for name in kind._fields if name not in plain])
        return self[kind]


_PLAIN_FIELDS: Final = frozenset({"ctx", "op", "ops", "id", "attr", "arg", "asname", "kind", "level", "module", "type_comment"})
"""Fields that hold operators, contexts, or no nodes at all."""
_BRANCHES: Final = _Branches()


def parsed(source: bytes, filename: str = "<unknown>") -> ast.Module:
    """The tree of a module. Raises SyntaxError, ValueError, RecursionError or MemoryError."""
    return ast.parse(plain_aliases(source), filename, feature_version=(3, 11))


def children(node: ast.AST) -> list[ast.AST]:
    """The nodes directly below a node, without operators and contexts, which are half of all nodes and say nothing themselves.

    Compiling asks for them many times.
    """
    found: list[ast.AST] = []
    for name in _BRANCHES[type(node)]:
        value = getattr(node, name, None)
        if isinstance(value, list):
            found += [item for item in value if isinstance(item, ast.AST)]
        elif isinstance(value, ast.AST):
            found.append(value)
    return found


def walk(node: ast.AST) -> list[ast.AST]:
    """A node and all nodes below it, nearer ones first."""
    found = [node]
    for each in found:  # it grows meanwhile
        found += children(each)
    return found


def binding(node: ast.AST) -> str:
    """The name that this node itself binds, or nothing."""
    match node:
        case ast.Name(id=name, ctx=ast.Store()) | ast.arg(arg=name) | ast.FunctionDef(name=name) | ast.ClassDef(name=name):
            return name
        case ast.ExceptHandler(name=name) | ast.MatchAs(name=name) | ast.MatchStar(name=name) | ast.MatchMapping(rest=name):
            return name or ""
        case ast.alias():
            return node.asname or node.name.partition(".")[0]
    return ""


def declared_by(statement: ast.stmt) -> list[str]:
    """The members that a statement of a class declares."""
    match statement:
        case ast.FunctionDef(name=name) | ast.AnnAssign(target=ast.Name(id=name)):
            return [name]
        case ast.Assign(targets=targets):
            return [target.id for target in targets if isinstance(target, ast.Name)]
    return []


def parameters_of(function: _Function) -> list[ast.arg]:
    """All parameters of a function, in the order of its source."""
    taken = function.args
    return [each for each in (*taken.posonlyargs, *taken.args, taken.vararg, *taken.kwonlyargs, taken.kwarg) if each]


def defaults_of(function: _Function) -> list[ast.expr]:
    """The defaults of its parameters."""
    return [each for each in (*function.args.defaults, *function.args.kw_defaults) if each]


def classes_in(trees: Iterable[ast.Module]) -> list[ast.ClassDef]:
    """The classes at the top of these modules."""
    return [node for tree in trees for node in tree.body if isinstance(node, ast.ClassDef)]


def bases_in(trees: Iterable[ast.Module]) -> dict[str, set[str]]:
    """By the name of each of these classes, the names of its bases without their modules."""
    return {node.name: {ast.unparse(base).rpartition(".")[2] for base in node.bases} for node in classes_in(trees)}


def class_name(node: ast.expr) -> str:
    """The name of a class without its module and its parameters."""
    return ast.unparse(node).partition("[")[0].rpartition(".")[2]


def root_of(node: ast.expr) -> str:
    """The variable with which an expression begins, as in `before.rows[0].name`; empty if there is none."""
    while isinstance(node, ast.Attribute | ast.Subscript):
        node = node.value
    return node.id if isinstance(node, ast.Name) else ""


def is_of_self(node: ast.AST) -> TypeGuard[ast.Attribute]:
    """Whether this is `self.name`."""
    return isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id == "self"


def set_on_self(node: ast.AST) -> set[str]:
    """The attributes of `self` to which code assigns."""
    return {each.attr for each in walk(node) if is_of_self(each) and isinstance(each.ctx, ast.Store)}


def is_special(name: str) -> bool:
    """Whether a name is like `__dict__`."""
    return name.startswith("__") and name.endswith("__")


def plain_aliases(source: bytes) -> bytes:
    """The source with `Price = Decimal` for `type Price = Decimal`, which Python has since 3.12."""
    if not _TYPE_STATEMENT.search(source):
        return source
    lines = source.splitlines(keepends=True)
    begins = True
    try:
        for token in tokenize.tokenize(io.BytesIO(source).readline):
            if begins and token.type == tokenize.NAME and token.string == "type":
                lines[token.start[0] - 1] = _TYPE_STATEMENT.sub(rb"\1\2", lines[token.start[0] - 1])
            if token.type not in _BETWEEN:
                begins = token.type == tokenize.NEWLINE
    except (tokenize.TokenError, SyntaxError):
        return source  # parsing it says what is wrong
    return b"".join(lines)


class Visitor(ast.NodeVisitor):
    """Visits a tree as `ast.NodeVisitor` does, without operators and contexts."""

    def generic_visit(self, node: ast.AST) -> None:
        for child in children(node):
            self.visit(child)
