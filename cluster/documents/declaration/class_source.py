"""Facts about a class that are visible only in its source code. They are extracted before the class is created."""

from __future__ import annotations

import ast
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from cluster.documents.source import set_on_self


@dataclass(frozen=True, slots=True)
class ClassSource:
    """Facts from the source code of a class that cannot be recovered from the class object.

    written: the attributes of `self` that its methods assign.
    decorators: the number of `on` and `read` decorators on each method, by name.
    allows: for each `name = call(..., allow=Class.policy)` or `name = read.policy_of(Class.policy, ...)`, the text
    `Class.policy` by name.
    policies: for an aggregate, the fingerprints of its `gate` and `feed` policies.
    """

    written: frozenset[str] = frozenset()
    decorators: Mapping[str, int] = field(default_factory=dict)
    allows: Mapping[str, str] = field(default_factory=dict)
    policies: Mapping[str, str] = field(default_factory=dict)


def source_in(body: ast.ClassDef, policies: Mapping[str, str]) -> ClassSource:
    """Extract the facts from a class statement."""
    functions = {part.name: part for part in body.body if isinstance(part, ast.FunctionDef)}
    decorators = {
        name: sum(ast.unparse(one).startswith(("on.", "read.")) for one in function.decorator_list)
        for name, function in functions.items()
    }
    return ClassSource(frozenset(set_on_self(body)), decorators, dict(_allows_in(body)), policies)


def _allows_in(body: ast.ClassDef) -> Iterator[tuple[str, str]]:
    for part in body.body:
        match part:
            case ast.Assign([ast.Name(name)], ast.Call() as call) | ast.AnnAssign(ast.Name(name), _, ast.Call() as call):
                policies = [keyword.value for keyword in call.keywords if keyword.arg == "allow"]
                if isinstance(call.func, ast.Attribute) and call.func.attr == "policy_of":
                    policies = call.args[:1]
                for policy in policies:
                    if isinstance(policy, ast.Attribute):
                        yield name, ".".join(ast.unparse(policy).split(".")[-2:])  # without the class's module
