"""Finds the record that all asks of an answer handler send.

Invariant: a handler gets a record only if every ask that can name the handler sends it, provided that annotations are true.
"""

from __future__ import annotations

import ast
import inspect
from collections.abc import Iterator, Mapping
from types import ModuleType
from typing import NamedTuple

from cluster.documents.declaration.declaration import Declaration
from cluster.documents.deploy.requests.ask_index import AskIndex, Scope, Use
from cluster.documents.deploy.requests.kinds import Instance, Kind, Kinds, Vague, joined
from cluster.documents.handlers.context import Command
from cluster.documents.state import Record


class _Request(NamedTuple):
    """What one place in the source may send to a handler, and how the author can declare it if it is unknown."""

    kind: Kind
    module: str
    line: int
    remedy: str


def infer_requests(
    declaration: Declaration, index: AskIndex, modules: Mapping[str, ModuleType], paths: Mapping[str, str]
) -> None:
    """Fill in `requests` and `untyped_requests`. modules, paths: the executed modules and their files, by name."""
    kinds = Kinds(index, modules, declaration.cls)
    for handler, requests in _Asks(declaration, index, kinds).by_handler().items():
        kind = joined(each.kind for each in requests)
        if isinstance(kind, Instance) and issubclass(kind.cls, Record):
            if kind.cls._record_type is not None:  # resolving the annotations of a nested class now could change replay
                declaration.requests[handler] = kind.cls
        elif kind is Vague.UNKNOWN and kinds.records:
            first = next(each for each in requests if each.kind is Vague.UNKNOWN)
            reason = f"the type of the request for {handler} is unknown, so typed gRPC clients receive it as JSON"
            declaration.untyped_requests.append(f"{paths[first.module]}:{first.line}: {reason}; {first.remedy}")


class _Asks:
    """The asks that can reach the answer handlers of one document class."""

    def __init__(self, declaration: Declaration, index: AskIndex, kinds: Kinds) -> None:
        self._declaration = declaration
        self._index = index
        self._kinds = kinds
        self._handlers = {id(channel.function): name for name, channel in declaration.answers.items()}
        self._named: set[ast.expr] = set()
        """The expressions by which asks name their handlers directly."""

    def by_handler(self) -> dict[str, list[_Request]]:
        """Return the requests of each handler that some ask names."""
        found: dict[str, list[_Request]] = {}
        has_indirect = False
        for use in self._index.uses.get("ask", ()):
            owner = self._kinds.of(use.node.value, use.scope)
            if isinstance(owner, Instance) and owner.cls is not Command:
                continue
            direct = self._direct(use.scope, use.call) if use.call and owner == Instance(Command) else None
            if direct is None:
                has_indirect = True
            elif direct[0] in self._declaration.answers:
                found.setdefault(direct[0], []).append(direct[1])

        if has_indirect:  # such an ask may receive any handler that is passed around
            remedy = "name the handler only in calls such as `ctx.ask(..., then=self.handler)`"
            for handler, use in self._passed_handlers():
                if handler in found:
                    found[handler].append(_Request(Vague.UNKNOWN, use.scope.module, use.node.lineno, remedy))
        return found

    def _direct(self, scope: Scope, call: ast.Call) -> tuple[str, _Request] | None:
        """Return the handler and request of a `ctx.ask`, or None if it names no handler. Another class's handler is empty."""
        given = {each.arg: each.value for each in call.keywords}
        if not any(isinstance(each, ast.Starred) for each in call.args):
            given |= dict(zip(("to", "request", "then"), call.args, strict=False))

        kind = self._kinds.of(given["request"], scope) if "request" in given else Vague.UNKNOWN
        if kind is Vague.NONE:
            kind = Vague.OTHER
        remedy = "pass a variable with an annotation, as in `request: Order = ...`"
        request = _Request(kind, scope.module, call.lineno, remedy)

        if (step := self._index.step_of(scope.module, call)) and scope.receiver:
            if self._kinds.is_foreign(ast.Name(scope.receiver.arg), scope):
                return "", request
            return step, request
        then = given.get("then")
        if not isinstance(then, ast.Attribute):
            return None
        if self._kinds.is_foreign(then.value, scope) and hasattr(self._kinds.owner(scope), then.attr):
            return "", request
        if handler := self._handler_named(then.attr):
            self._named.add(then)
            return handler, request
        return None

    def _handler_named(self, attribute: str) -> str:
        """Return the handler that an attribute of the document holds, or an empty string. A handler may have aliases."""
        return self._handlers.get(id(inspect.getattr_static(self._declaration.cls, attribute, None)), "")

    def _passed_handlers(self) -> Iterator[tuple[str, Use]]:
        """Yield the other places that may read a handler without calling it."""
        for attribute in dict.fromkeys(name for base in self._declaration.cls.__mro__ for name in vars(base)):
            handler = self._handler_named(attribute)
            if not handler:
                continue
            for use in self._index.uses.get(attribute, ()):
                if use.call or use.node in self._named or self._kinds.is_foreign(use.node.value, use.scope):
                    continue
                owner = self._kinds.of(use.node.value, use.scope)
                if not isinstance(owner, Instance) or owner.cls is self._declaration.cls:
                    yield handler, use
