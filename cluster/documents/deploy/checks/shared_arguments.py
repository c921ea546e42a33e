"""Detects flows that expect to see the changes that another flow makes to its own copy of an argument.

After its first await, a flow works on a copy of a mutable argument if it was started by `ctx.start`, or if several branches of
`ctx.all` or `ctx.first` receive the same object (see handlers/shared_values.py). This check reports that at deployment.

Invariant: a flow is rejected only if the source shows that the argument is a new list, dict or set that is not stored, that the
callee mutates it after an await, and that the caller reads it after an await.
"""

from __future__ import annotations

import ast
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from cluster.documents.deploy.checks.findings import Finding
from cluster.documents.deploy.checks.lint_rules import CHANGING
from cluster.documents.source import binding, classes_in, walk

_NEW = (ast.List, ast.Dict, ast.Set, ast.ListComp, ast.DictComp, ast.SetComp)
_Flows = Mapping[str, ast.AsyncFunctionDef]


def shared_arguments(tree: ast.Module, path: str) -> Iterator[Finding]:
    """Yield the findings for a module whose flows have not been rewritten yet."""
    for cls in classes_in([tree]):
        flows = {part.name: part for part in cls.body if isinstance(part, ast.AsyncFunctionDef)}
        for caller in flows.values():
            nodes = walk(caller)
            for call in nodes:
                if isinstance(call, ast.Call):
                    for flow, name, why in dict.fromkeys(_copies_changed(call, flows)):
                        if _is_local(name, call, nodes) and _is_read_after(name, call, nodes):
                            reason = f"{flow} changes its own copy of {name} after an await, because {why}"
                            yield Finding(path, call.lineno, "flow", reason, "return the result, or keep the object in a field")


def _copies_changed(call: ast.Call, flows: _Flows) -> Iterator[tuple[str, str, str]]:
    """Yield (flow, variable, why it is a copy) for each flow that a call starts and that mutates a copy of a variable."""
    match call:
        case ast.Call(ast.Attribute(ast.Name("ctx"), "start"), [ast.Attribute(ast.Name("self"), flow), *args]) if flow in flows:
            yield from ((flow, name, "it was started by `ctx.start`") for name in _mutated_arguments(flows[flow], args))
        case ast.Call(ast.Attribute(ast.Name("ctx"), "all" | "first")):
            branches = list(_branches(call.args, flows))
            times = Counter(name for _, args in branches for name in {each.id for each in args if isinstance(each, ast.Name)})
            for flow, args in branches:
                yield from (
                    (flow, name, "several flows receive it")
                    for name in _mutated_arguments(flows[flow], args)
                    if times[name] > 1
                )


def _branches(waits: Sequence[ast.expr], flows: _Flows) -> Iterator[tuple[str, list[ast.expr]]]:
    """Yield the flows among the awaitables, with their arguments after `ctx`. A comprehension counts twice."""
    for wait in waits:
        match wait:
            case ast.Call(ast.Attribute(ast.Name("self"), flow), args) if flow in flows:
                yield flow, args[1:]
            case ast.List(parts) | ast.Tuple(parts):
                yield from _branches(parts, flows)
            case ast.ListComp(part) | ast.GeneratorExp(part):
                yield from _branches([part, part], flows)


def _mutated_arguments(flow: ast.AsyncFunctionDef, args: Sequence[ast.expr]) -> Iterator[str]:
    """Yield the argument variables that a flow mutates after its first await."""
    nodes = walk(flow)
    first = min((node.lineno for node in nodes if isinstance(node, ast.Await)), default=None)
    if first is None or any(isinstance(each, ast.Starred) for each in args):
        return

    rebound = {binding(node) for node in nodes if not isinstance(node, ast.arg)}
    changed: set[str] = set()
    for node in nodes:
        match node:
            case ast.Call(ast.Attribute(ast.Name(name), method)) if method in CHANGING and node.lineno > first:
                changed.add(name)
            case ast.Subscript(ast.Name(name), _, ast.Store() | ast.Del()) if node.lineno >= first:
                changed.add(name)

    for parameter, argument in zip([*flow.args.posonlyargs, *flow.args.args][2:], args, strict=False):
        if isinstance(argument, ast.Name) and parameter.arg in changed - rebound:
            yield argument.id


def _is_local(name: str, call: ast.Call, nodes: Sequence[ast.AST]) -> bool:
    """Whether a variable is only ever bound to a new container, and is not aliased before the call."""
    made = 0
    for node in nodes:
        match node:
            case ast.Assign([ast.Name(target)], value) | ast.AnnAssign(ast.Name(target), _, value) if target == name:
                made += isinstance(value, _NEW)
            case ast.Assign(_, ast.Name(source)) if source == name and node.lineno <= call.lineno:
                return False
    return 0 < made == sum(binding(node) == name for node in nodes)


def _is_read_after(name: str, call: ast.Call, nodes: Sequence[ast.AST]) -> bool:
    """Whether the caller reads a variable after the call's await or a later one, before reassigning it."""
    awaits = [node.end_lineno or 0 for node in nodes if isinstance(node, ast.Await) and (node.end_lineno or 0) >= call.lineno]
    uses = sorted(
        (node.lineno, isinstance(node.ctx, ast.Store)) for node in nodes if isinstance(node, ast.Name) and node.id == name
    )
    for line, assigns in uses:
        if line > call.lineno and assigns:
            return False
        if awaits and line > min(awaits):
            return True
    return False
