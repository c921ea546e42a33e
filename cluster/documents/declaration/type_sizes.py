"""Rejects declarations whose aliases, named tuples and defaults expand to too many parts.

With `T2 = tuple[T1, T1]`, each line doubles a type. Python expands it to print or hash it, and cannot be interrupted meanwhile,
so this check reads the source before any of it runs. A record counts as one part, because it is never expanded. A default
such as `Box()` expands to the defaults of that class.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from cluster.documents.source import children, class_name, walk
from cluster.documents.stored_formats.rules import TYPE_SIZE_LIMIT

EXPANDED_TYPES_MAX: Final = 2**18
"""Per bundle. Loading that many takes seconds."""
EARLIER_TYPES_MAX: Final = 2**22
"""The limit before `TYPE_SIZE_LIMIT`. Loading more would block a node for about a minute."""
_VALUES_PER_PART: Final = 64
"""The values of a `Literal` are never expanded, but each use hashes and lists them."""
_NAME: Final = re.compile(r"[^\W\d]\w*")


def limit_of(semantics: int) -> int:
    """Return the number of parts that a bundle of this runtime version may expand to."""
    if semantics >= TYPE_SIZE_LIMIT:
        return EXPANDED_TYPES_MAX
    return EARLIER_TYPES_MAX


def find_oversized_types(trees: Mapping[str, ast.Module], parts_max: int = EXPANDED_TYPES_MAX) -> tuple[str, int] | None:
    """Return the path and line at which the limit is exceeded, if any. `trees` has the modules by path."""
    definitions = {name: parts for tree in trees.values() for name, parts in _definitions_in(tree)}
    sizes: dict[str, int] = {}
    total = 0
    for path, tree in trees.items():
        for line, names in _uses_in(tree):
            total += sum(_size_of(name, definitions, sizes) for name in names if name in definitions)
            if total > parts_max:
                return path, line
    return None


def _definitions_in(tree: ast.Module) -> Iterator[tuple[str, list[str]]]:
    """Yield each possible alias and named tuple of a module, and the call of each class, with the names of its parts."""
    for statement in tree.body:
        match statement:
            case ast.Assign([ast.Name(name)], value) | ast.AnnAssign(ast.Name(name), _, ast.expr() as value):
                yield name, list(_names_in(value))
            case ast.ImportFrom(names=imported):
                for each in imported:
                    if each.asname and each.asname != each.name:
                        yield each.asname, [each.name]
            case ast.ClassDef(name):
                fields = [part for part in statement.body if isinstance(part, ast.AnnAssign)]
                yield f"{name}()", [call for field in fields for call in _calls_in(field)]
                if _is_named_tuple(statement):
                    yield name, [part for field in fields for part in _names_in(field.annotation)]


def _is_named_tuple(node: ast.AST) -> bool:
    return isinstance(node, ast.ClassDef) and "NamedTuple" in map(class_name, node.bases)


def _uses_in(tree: ast.Module) -> Iterator[tuple[int, Iterable[str]]]:
    """Yield the line and the names of each annotation and default. Those in a named tuple count wherever it is used."""
    for statement in tree.body:
        if _is_named_tuple(statement):
            continue
        for node in walk(statement):
            if annotation := getattr(node, "annotation", None) or getattr(node, "returns", None):
                yield annotation.lineno, _names_in(annotation)
            if isinstance(node, ast.AnnAssign):
                yield node.lineno, _calls_in(node)


def _calls_in(field: ast.AnnAssign) -> Iterator[str]:
    """Yield the calls without arguments in a field's default."""
    if field.value is None:
        return
    for node in walk(field.value):
        match node:
            case ast.Call(ast.Name(name) | ast.Attribute(_, name), [], []):
                yield f"{name}()"


def _names_in(expression: ast.expr) -> Iterator[str]:
    """Yield a name for each part of a type. A string is a quoted type, except in a `Literal`."""
    pending: list[ast.AST] = [expression]
    while pending:
        node = pending.pop()
        match node:
            case ast.Subscript(ast.Name("Literal") | ast.Attribute(_, "Literal"), inner):
                values = inner.elts if isinstance(inner, ast.Tuple) else [inner]
                yield from ["Literal"] * (1 + len(values) // _VALUES_PER_PART)
                pending += [value for value in values if not isinstance(value, ast.Constant)]
                continue
            case ast.Name(name) | ast.Attribute(_, name):
                yield name
            case ast.Constant(str(text)):
                yield from _NAME.findall(text)
        pending += children(node)


def _size_of(name: str, definitions: Mapping[str, list[str]], sizes: dict[str, int]) -> int:
    """Return the number of parts that a name expands to, and add it and its parts to `sizes`."""
    pending = [(name, False)]
    while pending:
        current, has_sized_parts = pending.pop()
        if has_sized_parts:
            sizes[current] = sum(sizes.get(part, 1) for part in definitions[current]) or 1
        elif current in definitions and current not in sizes:
            sizes[current] = 1  # for a definition that refers to itself
            pending.append((current, True))
            pending += [(part, False) for part in definitions[current]]
    return sizes[name]
