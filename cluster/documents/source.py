"""Helpers for parsing and inspecting author source code.

Every supported Python version parses the source identically, including syntax that only newer versions support natively.
"""

from __future__ import annotations

import ast
import codecs
import io
import re
import tokenize
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final, TypeGuard

from cluster.foundation.text_files import encoding_of, utf8_of

COMPREHENSIONS: Final = (ast.ListComp, ast.SetComp, ast.DictComp, ast.GeneratorExp)
FUNCTIONS: Final = (ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda)
_Function = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda
_TYPE_STATEMENT: Final = re.compile(rb"^([ \t]*)type[ \t]+(\w+[ \t]*=)", re.MULTILINE)
_CODING: Final = re.compile(rb"((?:[ \t\f]*(?:#[^\r\n]*)?(?:\r\n?|\n))??[ \t\f]*#[^\r\n]*?coding[:=][ \t]*)([-\w.]+)")
"""The declaration of an encoding in the first two lines (PEP 263). `tokenize` does not tell where it is."""
REFLECTION: Final = frozenset({"attrgetter", "methodcaller", "getattr", "hasattr", "dir", "vars", "globals", "__dict__"})
"""The names through which code could reach a function without naming it."""
_WORD: Final = re.compile(r"\w+")
_BETWEEN: Final = frozenset({tokenize.INDENT, tokenize.DEDENT, tokenize.COMMENT, tokenize.NL, tokenize.ENCODING})
"""Tokens that may precede a statement."""


class _Branches(dict[type[ast.AST], tuple[str, ...]]):
    """A cache of the fields that may hold child nodes, by AST node type."""

    def __missing__(self, kind: type[ast.AST]) -> tuple[str, ...]:
        plain = _PLAIN_FIELDS | {"value"} if kind is ast.Constant else _PLAIN_FIELDS
        self[kind] = tuple([name for name in kind._fields if name not in plain])
        return self[kind]


_PLAIN_FIELDS: Final = frozenset({"ctx", "op", "ops", "id", "attr", "arg", "asname", "kind", "level", "module", "type_comment"})
"""Fields that hold operators, contexts, or no nodes at all."""
_BRANCHES: Final = _Branches()


def utf8_source(content: bytes) -> bytes:
    """Convert a Python file to UTF-8, the only encoding that nodes read, by its byte order mark or its `coding` line.

    A file that does not decode is returned as it is, so that the parser reports the error with its location.
    """
    with suppress(UnicodeError, LookupError):
        if encoding_of(content):
            return _declare_utf8(utf8_of(content))
        if declared := _CODING.match(content):
            try:
                content.decode()
            except UnicodeDecodeError:
                return _declare_utf8(content.decode(declared[2].decode()).encode())
    return content


def _declare_utf8(source: bytes) -> bytes:
    """Correct a `coding` line by which the parser would misread converted source."""
    declared = _CODING.match(source)
    if declared is None or source.isascii():
        return source
    with suppress(LookupError):
        if codecs.lookup(declared[2].decode()).name == "utf-8":
            return source
    return declared[1] + b"utf-8" + source[declared.end() :]


def parsed(source: bytes, filename: str = "<unknown>") -> ast.Module:
    """Parse a module. Raises SyntaxError, ValueError, RecursionError or MemoryError."""
    return ast.parse(plain_aliases(source), filename, feature_version=(3, 11))


def children(node: ast.AST) -> list[ast.AST]:
    """Return the direct children of a node, omitting operators and contexts.

    Those make up half of all nodes and are never needed on their own. This is a hot path during compilation.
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
    """Return a node and all its descendants, in breadth-first order."""
    found = [node]
    for each in found:  # the list grows during iteration
        found += children(each)
    return found


def own(node: ast.AST) -> Iterator[ast.AST]:
    """Yield a node and its descendants in depth-first order, without descending into functions."""
    pending = [node]
    while pending:
        each = pending.pop()
        yield each
        if not isinstance(each, FUNCTIONS):
            pending += reversed(children(each))


def own_body(function: ast.FunctionDef | ast.AsyncFunctionDef) -> Iterator[ast.AST]:
    """Yield the nodes of a function's body, without descending into nested functions."""
    return own(ast.Module(function.body, []))


def binding(node: ast.AST) -> str:
    """Return the name that this node binds, or an empty string."""
    match node:
        case ast.Name(id=name, ctx=ast.Store()) | ast.arg(arg=name) | ast.FunctionDef(name=name) | ast.ClassDef(name=name):
            return name
        case ast.ExceptHandler(name=name) | ast.MatchAs(name=name) | ast.MatchStar(name=name) | ast.MatchMapping(rest=name):
            return name or ""
        case ast.alias():
            return node.asname or node.name.partition(".")[0]
    return ""


def declared_by(statement: ast.stmt) -> list[str]:
    """Return the names of the members that a statement in a class body declares."""
    match statement:
        case ast.FunctionDef(name=name) | ast.AnnAssign(target=ast.Name(id=name)):
            return [name]
        case ast.Assign(targets=targets):
            return [target.id for target in targets if isinstance(target, ast.Name)]
    return []


def parameters_of(function: _Function) -> list[ast.arg]:
    """Return all parameters of a function, in source order."""
    taken = function.args
    return [each for each in (*taken.posonlyargs, *taken.args, taken.vararg, *taken.kwonlyargs, taken.kwarg) if each]


def defaults_of(function: _Function) -> list[ast.expr]:
    """Return the default values of a function's parameters."""
    return [each for each in (*function.args.defaults, *function.args.kw_defaults) if each]


def classes_in(trees: Iterable[ast.Module]) -> list[ast.ClassDef]:
    """Return the top-level classes of these modules."""
    return [node for tree in trees for node in tree.body if isinstance(node, ast.ClassDef)]


def bases_in(trees: Iterable[ast.Module]) -> dict[str, set[str]]:
    """Map the name of each top-level class to the unqualified names of its bases."""
    return {node.name: {ast.unparse(base).rpartition(".")[2] for base in node.bases} for node in classes_in(trees)}


def class_name(node: ast.expr) -> str:
    """Return the name of a class without its module and type parameters."""
    return ast.unparse(node).partition("[")[0].rpartition(".")[2]


def root_of(node: ast.expr) -> str:
    """Return the variable at the root of an expression such as `before.rows[0].name`, or an empty string."""
    while isinstance(node, ast.Attribute | ast.Subscript):
        node = node.value
    return node.id if isinstance(node, ast.Name) else ""


def is_of_self(node: ast.AST) -> TypeGuard[ast.Attribute]:
    """Whether the node has the form `self.name`."""
    return isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id == "self"


def set_on_self(node: ast.AST) -> set[str]:
    """Return the attributes of `self` that the code assigns."""
    return {each.attr for each in walk(node) if is_of_self(each) and isinstance(each.ctx, ast.Store)}


def is_special(name: str) -> bool:
    """Whether a name is a dunder name, such as `__dict__`."""
    return name.startswith("__") and name.endswith("__")


def plain_aliases(source: bytes) -> bytes:
    """Rewrite the Python 3.12 statement `type Price = Decimal` as `Price = Decimal`."""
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
        return source  # the parser will report the error
    return b"".join(lines)


class Visitor(ast.NodeVisitor):
    """An `ast.NodeVisitor` that skips operator and context nodes."""

    def generic_visit(self, node: ast.AST) -> None:
        for child in children(node):
            self.visit(child)


def flatten(tree: ast.AST | list[ast.AST]) -> list[str]:
    """Return a tree's tokens without their positions. Unlike `ast.dump`, it accepts any depth and any integer."""
    tokens: list[str] = []
    queue: list[object] = [tree]
    while queue:
        value = queue.pop()
        if isinstance(value, ast.AST):
            tokens.append(type(value).__name__)
            queue += [each for _, each in ast.iter_fields(value)]
        elif isinstance(value, list):
            tokens.append(f"[{len(value)}")
            queue += value
        elif type(value) is int:
            tokens.append(hex(value))
        else:
            tokens.append(ascii(value))
    return tokens


def names_in(node: ast.AST) -> Iterator[str]:
    """Yield a node's own identifiers, and the words of a string, which may be an annotation or a field's name."""
    for _, value in ast.iter_fields(node):
        items = value if isinstance(value, list) else [value]
        for each in items:
            if isinstance(each, str):
                yield each
                yield from _WORD.findall(each)
