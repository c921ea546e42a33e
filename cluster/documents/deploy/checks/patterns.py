"""Rejects patterns that would capture a method of a built-in type: `case str(join=join)`.

These methods are metered because the instrumentation intercepts their lookup, which a pattern bypasses. However, `title` and
`count` are also common field names, so patterns may capture them from bundle classes that declare them.
"""

from __future__ import annotations

import ast
from collections import defaultdict
from collections.abc import Iterator, Mapping

from cluster.documents.deploy.checks.findings import Finding
from cluster.documents.deploy.checks.used_names import reachable_names
from cluster.documents.sandbox.rewrite.instrument import LOOKED_UP_METHODS
from cluster.documents.source import class_name, classes_in, set_on_self, walk


def refused_patterns(trees: Mapping[str, ast.Module]) -> list[Finding]:
    """Return the findings about a bundle's patterns. `trees` is keyed by path."""
    patterns = [(path, node) for path, tree in trees.items() for node in walk(tree) if isinstance(node, ast.MatchClass)]
    if not patterns:
        return []

    members = _members(classes_in(trees.values()))
    return [
        Finding(
            path,
            node.lineno,
            "pattern",
            f"a pattern cannot capture {name}, a method of built-in types",
            "use an attribute in the case's body",
        )
        for path, node in patterns
        for name in node.kwd_attrs
        if name in LOOKED_UP_METHODS and name not in members.get(class_name(node.cls), ())
    ]


def _members(classes: list[ast.ClassDef]) -> dict[str, set[str]]:
    """Return the members that each class declares, by class name. Enums are omitted, because their members may be strings."""
    bases: defaultdict[str, set[str]] = defaultdict(set)
    members: defaultdict[str, set[str]] = defaultdict(set)
    for node in classes:
        bases[node.name].update(map(class_name, node.bases))
        members[node.name].update(_declared_names(node), set_on_self(node))
    lineages = {name: reachable_names(bases, [name]) for name in bases}
    return {
        name: set[str]().union(*(members[each] for each in lineage))
        for name, lineage in lineages.items()
        if lineage.isdisjoint({"Enum", "IntEnum", "StrEnum"})
    }


def _declared_names(node: ast.ClassDef) -> Iterator[str]:
    for inner in walk(node):
        if isinstance(inner, ast.AnnAssign) and isinstance(inner.target, ast.Name):
            yield inner.target.id
        elif isinstance(inner, ast.FunctionDef):
            yield inner.name
