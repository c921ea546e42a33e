"""Computes the fingerprints of an aggregate's gate and feed policy, by which a query tells that its audience may have changed.

A fingerprint covers the policy and, transitively, every definition of the bundle that has a name which the policy mentions.

Invariant: it is the same on every Python, because indexes store it. It covers nothing that pruning.py removes, so documents
whose code has another fingerprint are always upgraded.
"""

from __future__ import annotations

import ast
from collections.abc import Iterable, Iterator
from hashlib import blake2b
from typing import Final

from cluster.documents.api.document import anyone
from cluster.documents.source import binding, declared_by, flatten, walk

_KINDS: Final = ("gate", "feed")
_ABSENT: Final = frozenset({"[0", "None"})
"""The tokens of empty fields, of which newer Pythons have more."""


def policy_fingerprints(cls: ast.ClassDef, modules: Iterable[ast.Module]) -> dict[str, str]:
    """Return the fingerprints of an aggregate's policies, by kind. `anyone` has none, and neither has any other class."""
    if not any(keyword.arg == "source" for keyword in cls.keywords):
        return {}

    definitions: dict[str, list[ast.AST]] = {}
    for module in modules:
        for statement in module.body:
            for name, part in _defined_by(statement):
                definitions.setdefault(name, []).append(part)
    policies = {kind: list(_policy_in(cls, kind)) for kind in _KINDS}
    return {kind: _fingerprint(parts, definitions) for kind, parts in policies.items() if parts}


def condition_fingerprints(gate: str, feed: str | None) -> dict[str, str]:
    """Like `policy_fingerprints`, for the conditions of a manifest, which refer to nothing else."""
    conditions = {"gate": gate, "feed": feed}
    return {kind: _digest([text]) for kind, text in conditions.items() if text is not None and text != anyone.__name__}


def _policy_in(cls: ast.ClassDef, kind: str) -> Iterator[ast.AST]:
    """Yield the parts of the member that `read.gate` or `read.feed` marks."""
    for member in cls.body:
        match member:
            case ast.FunctionDef(decorator_list=marks) if any(_is_mark(mark, kind) for mark in marks):
                yield from [member.args, *member.body[ast.get_docstring(member) is not None :]]
            case ast.Assign(value=ast.Call(mark, arguments)) if _is_mark(mark, kind):
                yield from arguments


def _is_mark(node: ast.expr, kind: str) -> bool:
    return isinstance(node, ast.Attribute) and node.attr == kind


def _defined_by(statement: ast.stmt) -> Iterator[tuple[str, ast.AST]]:
    """Yield the parts of a top-level statement, each with a name whose meaning it may determine."""
    match statement:
        case ast.FunctionDef(name):
            yield name, statement
        case ast.Import(aliases) | ast.ImportFrom(names=aliases):
            yield from ((binding(alias), alias) for alias in aliases)
        case ast.ClassDef(name):
            for member in statement.body:
                yield from ((declared, member) for declared in declared_by(member))
                if not isinstance(member, ast.FunctionDef) or member.name.startswith("__"):
                    yield name, member
        case _:
            yield from ((name, statement) for name in _mentioned_in(statement))


def _fingerprint(policy: list[ast.AST], definitions: dict[str, list[ast.AST]]) -> str:
    covered = dict.fromkeys(policy)
    unreached = dict(definitions)
    pending = list(policy)
    while pending:
        for name in _mentioned_in(pending.pop()):
            reached = [part for part in unreached.pop(name, ()) if part not in covered]
            covered |= dict.fromkeys(reached)
            pending += reached
    return _digest([token for token in flatten(list(covered)) if token not in _ABSENT])


def _digest(tokens: list[str]) -> str:
    return blake2b("\0".join(tokens).encode(), digest_size=8).hexdigest()


def _mentioned_in(tree: ast.AST) -> list[str]:
    names = set()
    for node in walk(tree):
        match node:
            case ast.Name(name) | ast.Attribute(attr=name) | ast.alias(name):
                names.add(name)
    return sorted(names)
