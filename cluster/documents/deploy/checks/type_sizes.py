"""Rejects annotations whose aliases and named tuples expand to too many types.

With `T2 = tuple[T1, T1]`, each line doubles a type. Python expands it to print or hash it, and cannot be interrupted meanwhile,
so this check reads the source before any of it runs. A record counts as one type, because it is never expanded.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator, Mapping
from typing import Final

from cluster.documents.deploy.checks.findings import Finding
from cluster.documents.source import class_name, walk

EXPANDED_TYPES_MAX: Final = 2**18
"""Per bundle. Loading that many takes seconds, but earlier releases accepted them."""
_NAME: Final = re.compile(r"[^\W\d]\w*")


def oversized_types(trees: Mapping[str, ast.Module]) -> list[Finding]:
    """Return a finding at the annotation that exceeds the limit, if any. `trees` has the modules by path."""
    definitions = {name: parts for tree in trees.values() for name, parts in _definitions_in(tree)}
    sizes: dict[str, int] = {}
    total = 0
    for path, tree in trees.items():
        for annotation in _annotations_in(tree):
            total += sum(_size_of(name, definitions, sizes) for name in _names_in(annotation) if name in definitions)
            if total > EXPANDED_TYPES_MAX:
                reason = f"the aliases and named tuples in the annotations expand to more than {EXPANDED_TYPES_MAX:,} types"
                return [Finding(path, annotation.lineno, "annotation", reason, "use frozen dataclasses for the nested tuples")]
    return []


def _definitions_in(tree: ast.Module) -> Iterator[tuple[str, list[ast.expr]]]:
    """Yield each name of a module that may be an alias or a named tuple, with the expressions that it stands for."""
    for statement in tree.body:
        match statement:
            case ast.Assign([ast.Name(name)], value) | ast.AnnAssign(ast.Name(name), _, ast.expr() as value):
                yield name, [value]
            case ast.ImportFrom(names=imported):
                for each in imported:
                    if each.asname and each.asname != each.name:
                        yield each.asname, [ast.Name(each.name)]
            case ast.ClassDef(name) if _is_named_tuple(statement):
                yield name, [part.annotation for part in statement.body if isinstance(part, ast.AnnAssign)]


def _is_named_tuple(node: ast.AST) -> bool:
    return isinstance(node, ast.ClassDef) and "NamedTuple" in map(class_name, node.bases)


def _annotations_in(tree: ast.Module) -> Iterator[ast.expr]:
    """Yield the annotations outside of named tuples, whose own annotations count wherever they are used."""
    for statement in tree.body:
        for node in () if _is_named_tuple(statement) else walk(statement):
            if annotation := getattr(node, "annotation", None) or getattr(node, "returns", None):
                yield annotation


def _names_in(expression: ast.expr) -> Iterator[str]:
    for node in walk(expression):
        match node:
            case ast.Name(name) | ast.Attribute(_, name):
                yield name
            case ast.Constant(str(text)):
                yield from _NAME.findall(text)


def _size_of(name: str, definitions: Mapping[str, list[ast.expr]], sizes: dict[str, int]) -> int:
    """Return the number of types that a name expands to, and add it and its parts to `sizes`."""
    pending: list[tuple[str, list[str] | None]] = [(name, None)]
    while pending:
        current, parts = pending.pop()
        if parts is not None:
            sizes[current] = sum(sizes.get(part, 1) for part in parts)
        elif current in definitions and current not in sizes:
            sizes[current] = 1  # for a definition that refers to itself
            parts = [part for expression in definitions[current] for part in _names_in(expression)]
            pending.append((current, parts))
            pending += [(part, None) for part in parts]
    return sizes[name]
