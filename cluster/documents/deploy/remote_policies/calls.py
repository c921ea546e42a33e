"""Rejects the calls of a remote policy from code that never has a verdict (see entry_points.py).

Unlike `reachability.py`, it follows only evident calls, so that it accepts a handler that merely names a policy or another
handler, as in `ctx.emit(event, to=self.is_agent)`. A call that it misses raises an exception at run time.
"""

from __future__ import annotations

import ast
import inspect
from collections.abc import Iterator, Sequence
from types import FunctionType
from typing import Final

from cluster.documents.api.document import marks_of
from cluster.documents.api.remote_policies import remote_policy_of
from cluster.documents.declaration.declaration import Declaration
from cluster.documents.declaration.reachability import Reachability
from cluster.documents.declaration.remote_policies import policies_asked
from cluster.documents.deploy.checks.findings import Finding
from cluster.documents.deploy.checks.typescript_terms import spelt
from cluster.documents.deploy.remote_policies.entry_points import ASKED_POLICY, ENTRY_POINTS, RESUMED_FLOW, Unattended
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.sandbox.rewrite.flow_syntax import PAUSES
from cluster.documents.source import parameters_of, walk

_Definition = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda
_Call = tuple[object, int | str]
"""A function, and the position or name of the parameter that receives the document."""
_UNATTENDED_AWAITS: Final = (*PAUSES, "send")


def calls_without_verdicts(program: DocumentProgram) -> Iterator[Finding]:
    """Yield a finding for each entry point that has no verdicts and calls a remote policy."""
    declaration = program.declaration
    if not declaration.remote_policies and "policy_of" not in program.text:
        return

    calls = _DeclaredCalls(program) if declaration.engine else _CallGraph(program)
    for name, entry in ENTRY_POINTS.items():
        if not isinstance(entry, Unattended):
            continue
        roots = [(declaration.cls, function) for function in entry.functions(declaration)]
        if name == ASKED_POLICY:
            roots += _asked_policies(declaration)
        for cls, function in dict.fromkeys(roots):
            if path := calls.path_to_remote_policy(cls, function, is_unattended=name != RESUMED_FLOW):
                names = " -> ".join(each.__name__ for each in path)
                reason = f"{name} never has the result of `read.policy_of`, but needs it here: {names}"
                yield spelt(Finding(*calls.place_of(cls, path[0]), "role", reason, entry.instead), program.text)


def _asked_policies(declaration: Declaration) -> Iterator[tuple[type, object]]:
    """Yield a class's remote policies, those of its scopes, and the gates that apply with them, each with its class."""
    for space, policy in policies_asked(declaration):
        classes = [declaration.cls]
        if space:
            classes = [each for each in declaration.documents if each._moot_space == space]
        for cls in classes:
            for name, member in inspect.getmembers_static(cls, inspect.isfunction):
                if name == policy or any(mark.kind == "gate" for mark in marks_of(member)):
                    yield cls, member


class _DeclaredCalls:
    """The remote policies that a manifest lists for each function, or that its conditions call."""

    def __init__(self, program: DocumentProgram) -> None:
        self._program = program
        self._reach = Reachability(program.declaration)

    def path_to_remote_policy(self, cls: type, root: object, *, is_unattended: bool) -> list[FunctionType]:
        """See `_CallGraph`."""
        for reached in self._reach.of([root]):
            if isinstance(root, FunctionType) and isinstance(reached, FunctionType) and remote_policy_of(reached) is not None:
                return list(dict.fromkeys([root, reached]))
        return []

    def place_of(self, cls: type, function: FunctionType) -> tuple[str, int]:
        """See `_CallGraph`."""
        return self._program.place_of(function.__name__)


class _CallGraph:
    """The calls that pass a document between the functions of one bundle."""

    def __init__(self, program: DocumentProgram) -> None:
        self._program = program
        self._definitions = {
            (module.__file__, _first_line(node), getattr(node, "name", "<lambda>")): node
            for module, tree in program.sources
            for node in walk(tree)
            if isinstance(node, _Definition)
        }

    def path_to_remote_policy(self, cls: type, root: object, *, is_unattended: bool) -> list[FunctionType]:
        """Return the shortest chain of calls from a method of `cls` to a remote policy, or an empty list.

        is_unattended: whether the method already lacks verdicts at its start.
        """
        seen = set[_Call]()
        queue: list[tuple[list[FunctionType], _Call]] = [([], (root, 0))]
        for callers, call in queue:  # the list grows during iteration
            function, parameter = call
            if not isinstance(function, FunctionType) or call in seen:
                continue
            seen.add(call)
            path = [*callers, function]
            if remote_policy_of(function) is not None:
                return path
            called = self._calls_of(cls, inspect.unwrap(function), parameter, is_unattended or bool(callers))
            queue += [(path, each) for each in called]
        return []

    def place_of(self, cls: type, function: FunctionType) -> tuple[str, int]:
        """Return the file and line of a function. A remote policy has no source, so it is located by its name in a class."""
        code = inspect.unwrap(function).__code__
        if code.co_filename in self._program.files:
            return self._program.files[code.co_filename], code.co_firstlineno

        owners = (cls, *self._program.declaration.classes.values())
        for owner in owners:
            for name, member in vars(owner).items():
                if member is function:
                    return self._program.places(owner, name)
        return self._program.places(cls, function.__name__)

    def _calls_of(self, cls: type, function: FunctionType, parameter: int | str, is_unattended: bool) -> Iterator[_Call]:
        code = function.__code__
        definition = self._definitions.get((code.co_filename, code.co_firstlineno, code.co_name))
        if definition is None:
            return
        names = dict[int | str, str](enumerate(each.arg for each in parameters_of(definition)))
        document = names.get(parameter, parameter)
        parts = [definition.body] if isinstance(definition, ast.Lambda) else _unattended(definition.body, is_unattended)
        for node in (node for part in parts for node in walk(part)):
            yield from _calls_at(node, cls, function, document)


def _calls_at(node: ast.AST, cls: type, function: FunctionType, document: int | str) -> Iterator[_Call]:
    """Yield the functions to which one node of `function` passes the variable `document`."""
    match node:
        case ast.Attribute(ast.Name(owner), name) if owner == document:
            member = inspect.getattr_static(cls, name, None)
            if isinstance(member, property):
                yield member.fget, 0
        case ast.Call(ast.Attribute(ast.Name(owner), name)) if owner == document:
            yield inspect.getattr_static(cls, name, None), 0
        case ast.Call(ast.Attribute(attr="start"), [ast.Attribute(ast.Name(owner), name), *_]) if owner == document:
            yield inspect.getattr_static(cls, name, None), 0
        case ast.Call(ast.Attribute(ast.Call(ast.Name("super")), name)):
            for holder in cls.__mro__:
                if function in vars(holder).values():
                    yield getattr(super(holder, cls), name, None), 0
        case ast.Call(callee, arguments, keywords):
            passed = dict[int | str, ast.expr](enumerate(arguments)) | {each.arg or "": each.value for each in keywords}
            for parameter, value in passed.items():
                if isinstance(value, ast.Name) and value.id == document:
                    yield _resolve(callee, function), parameter


def _resolve(node: ast.expr, function: FunctionType) -> object:
    """Return the value of a global name such as `checks.require`, or None."""
    match node:
        case ast.Attribute(owner, name):
            return inspect.getattr_static(_resolve(owner, function), name, None)
        case ast.Name(name) if name not in function.__code__.co_varnames:
            return function.__globals__.get(name)
    return None


def _unattended(block: Sequence[ast.stmt], is_unattended: bool) -> Iterator[ast.AST]:
    """Yield the parts of a block that certainly run without verdicts. A flow has them again after the answer to an ask."""
    for statement in block:
        if not _awaits(statement):
            if is_unattended:
                yield statement
            continue
        first = getattr(statement, "test", None) or getattr(statement, "value", None)
        if is_unattended and first is not None:
            yield first
        for name in ("body", "orelse"):
            yield from _unattended(getattr(statement, name, ()), is_unattended=False)
        match getattr(statement, "value", None):
            case ast.Await(ast.Call(ast.Attribute(ast.Name(owner), name))) if owner != "self":
                is_unattended = name in _UNATTENDED_AWAITS
            case _:
                is_unattended = False


def _awaits(node: ast.AST) -> bool:
    return any(isinstance(each, ast.Await) for each in walk(node))


def _first_line(definition: _Definition) -> int:
    decorators: list[ast.expr] = getattr(definition, "decorator_list", [])
    if decorators:
        return decorators[0].lineno
    return definition.lineno
