"""`Kinds`: determines what the expressions of a bundle evaluate to, as far as constructors and annotations tell.

Names are looked up in the executed modules, so imports and aliases mean what they mean to Python.

Invariant: no code of the author runs, not even an annotation, and each expression is examined once.
"""

from __future__ import annotations

import ast
import builtins
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import Enum, auto
from types import FunctionType, ModuleType
from typing import Any, Final, TypeAlias

from cluster.documents.deploy.requests.ask_index import AskIndex, Binding, Scope
from cluster.documents.handlers.context import Command
from cluster.documents.source import walk
from cluster.documents.state import Record

DEPTH_MAX: Final = 24
"""The number of nested expressions and variables that are followed. It bounds the stack."""
QUOTED_MAX: Final = 100
"""The length of a quoted annotation that is still parsed. It bounds the parser's stack."""


class Vague(Enum):
    """The kinds that name no class."""

    NONE = auto()
    OTHER = auto()
    """A plain value, or one of several classes. No annotation would make it one record."""
    UNKNOWN = auto()
    """A value that may be a record."""


@dataclass(frozen=True, slots=True)
class Instance:
    """An instance of exactly this class: a record, a document or `Command`."""

    cls: type


@dataclass(frozen=True, slots=True)
class Definition:
    """A module, class or function."""

    value: Any


Kind: TypeAlias = Vague | Instance | Definition


def joined(kinds: Iterable[Kind]) -> Kind:
    """Return the kind of a value that has any of these kinds. A value that may be None keeps its class."""
    found = set(kinds) - {Vague.NONE}
    if Vague.OTHER in found or len(found - {Vague.UNKNOWN}) > 1:
        return Vague.OTHER
    if Vague.UNKNOWN in found:
        return Vague.UNKNOWN
    return next(iter(found), Vague.NONE)


class Kinds:
    """The kinds of the expressions of one bundle, while it runs as the class `document`."""

    def __init__(self, index: AskIndex, modules: Mapping[str, ModuleType], document: type) -> None:
        self._annotations = index.annotations
        self._modules = modules
        self._names = {module.__name__: name for name, module in modules.items()}
        self._document = document
        self._known: dict[ast.AST | tuple[Scope, str], Kind] = {}
        self._declared: dict[ast.AST, Kind] = {}
        self._depth = 0
        values = [value for module in modules.values() for value in vars(module).values()]
        self.records = {value for value in values if _is_record(value)}
        self._bases = {base for record in self.records for base in record.__mro__[1:]}

    def of(self, node: ast.expr, scope: Scope) -> Kind:
        """Return the kind of an expression."""
        if node not in self._known:
            if self._depth == DEPTH_MAX:
                return Vague.UNKNOWN
            self._depth += 1
            self._known[node] = self._evaluate(node, scope)
            self._depth -= 1
        return self._known[node]

    def is_foreign(self, node: ast.expr, scope: Scope) -> bool:
        """Whether an expression is the `self` of a class from which the document does not derive."""
        if not isinstance(node, ast.Name) or scope.receiver is None or node.id != scope.receiver.arg:
            return False
        return len(scope.variables[node.id]) == 1 and self.owner(scope) not in (None, *self._document.__mro__)

    def _evaluate(self, node: ast.expr, scope: Scope) -> Kind:
        match node:
            case ast.Constant(None):
                return Vague.NONE
            case ast.Name(name):
                return self._variable(name, scope)
            case ast.Attribute(owner, name):
                return self._member(self.of(owner, scope), name)
            case ast.Call():
                return self._result(node, scope)
            case ast.NamedExpr(value=value):
                return self.of(value, scope)
            case ast.IfExp(_, first, second):
                return joined([self.of(first, scope), self.of(second, scope)])
            case ast.BoolOp(_, values):
                return joined([self.of(each, scope) for each in values])
            case ast.Subscript(value) | ast.Starred(value):
                return _derived([self.of(value, scope)])
            case ast.List(items) | ast.Tuple(items):
                return _derived([self.of(each, scope) for each in items])
        return Vague.OTHER

    def _variable(self, name: str, scope: Scope) -> Kind:
        if name not in scope.variables:
            return self._global(name, scope.module)
        if scope.has_nested and name in vars(self._modules[scope.module]):  # it may be local to a nested scope only
            return Vague.UNKNOWN
        key = (scope, name)
        if key not in self._known:
            self._known[key] = Vague.UNKNOWN  # while it depends on itself
            self._known[key] = joined([self._bound(each, scope) for each in scope.variables[name]])
        return self._known[key]

    def _bound(self, binding: Binding, scope: Scope) -> Kind:
        assigned = Vague.UNKNOWN if binding.value is None else self.of(binding.value, scope)
        if binding.annotation is not None:
            declared = self._annotated(binding.annotation, scope.module)
            return joined([declared, assigned]) if isinstance(assigned, Instance) else declared
        if binding.part_of is not None:
            return _derived([self.of(binding.part_of, scope)])
        if binding.parameter is None:
            return assigned
        if binding.parameter is scope.receiver and (owner := self.owner(scope)):
            return self._instance(owner)
        return Instance(Command) if binding.parameter.arg == "ctx" else Vague.UNKNOWN

    def owner(self, scope: Scope) -> type | None:
        """Return the class of a method, unless its name was given to something else."""
        owner = vars(self._modules[scope.module]).get(scope.owner)
        if isinstance(owner, type) and (self._names.get(owner.__module__), owner.__name__) == (scope.module, scope.owner):
            return owner
        return None

    def _global(self, name: str, module: str) -> Kind:
        for names in (vars(self._modules[module]), vars(builtins)):
            if name in names:
                return _constant(names[name])
        return Vague.UNKNOWN

    def _member(self, owner: Kind, name: str) -> Kind:
        match owner:
            case Definition(ModuleType() as module) if name in vars(module):
                return _constant(vars(module)[name])
            case Definition(type() as cls) | Instance(cls) if cls is not Command:
                for base in cls.__mro__:
                    if found := self._own_member(base, name):
                        return found
                return Vague.UNKNOWN
        return _derived([owner])

    def _own_member(self, cls: type, name: str) -> Kind | None:
        member = vars(cls).get(name)
        if type(member) is FunctionType:
            return Definition(member)
        if type(member) in (staticmethod, classmethod):
            return _constant(vars(cls)[name].__func__)
        if type(member) is property:
            return self._returned(member.fget)
        module = self._names.get(cls.__module__, "")
        if annotation := self._annotations.get((module, f"{cls.__qualname__}.{name}")):
            return self._annotated(annotation, module)
        return Vague.OTHER if name in vars(cls) else None

    def _result(self, call: ast.Call, scope: Scope) -> Kind:
        called = self.of(call.func, scope)
        if not isinstance(called, Definition):
            return _derived([called])
        if _is_record(called.value):
            return Instance(called.value)
        if type(called.value) is FunctionType and called.value.__globals__.get("__name__") in self._names:
            return self._returned(called.value)
        if called.value is len or (isinstance(called.value, type) and called.value not in (list, tuple, enumerate, zip)):
            return Vague.OTHER
        return _derived([self.of(each, scope) for each in call.args])

    def _returned(self, function: object) -> Kind:
        """Return the kind of a function's result. Its code identifies it, because a wrapper may have copied its name."""
        if type(function) is not FunctionType:
            return Vague.UNKNOWN
        module = self._names.get(function.__globals__.get("__name__", ""), "")
        annotation = self._annotations.get((module, function.__code__.co_qualname))
        return Vague.UNKNOWN if annotation is None else self._annotated(annotation, module)

    def _annotated(self, annotation: ast.expr, module: str) -> Kind:
        """Return the kind of the values that an annotation admits."""
        if annotation not in self._declared:
            options = _options_of(annotation)
            self._declared[annotation] = joined([self._option(each, module) for each in options])
        return self._declared[annotation]

    def _option(self, node: ast.expr, module: str) -> Kind:
        if isinstance(node, ast.Subscript):  # a container, whose items may be records
            return _derived([self._option(each, module) for each in walk(node.slice) if isinstance(each, ast.Name)])
        match self.of(node, Scope(module)):
            case Definition(value) if value in (Any, object, Record):
                return Vague.UNKNOWN
            case Definition(type() as cls):
                return self._instance(cls)
            case Vague() as vague:
                return vague
        return Vague.OTHER

    def _instance(self, cls: type) -> Kind:
        """Return the kind of an instance of a class or of its subclasses."""
        if cls in self._document.__mro__:
            return Instance(self._document)
        if cls is Command or (_is_record(cls) and cls not in self._bases):
            return Instance(cls)
        return Vague.OTHER


def _is_record(value: Any) -> bool:
    return issubclass(type(value), type) and issubclass(value, Record) and value is not Record


def _constant(value: object) -> Kind:
    if _is_record(type(value)):
        return Instance(type(value))
    if issubclass(type(value), type | FunctionType | ModuleType | type(len)):
        return Definition(value)
    return Vague.OTHER


def _derived(sources: Iterable[Kind]) -> Kind:
    """Return the kind of a value that is computed from others in an unknown way. Plain values yield no records."""
    is_plain = all(each in (Vague.NONE, Vague.OTHER, Instance(Command)) for each in sources)
    return Vague.OTHER if is_plain else Vague.UNKNOWN


def _options_of(annotation: ast.expr) -> list[ast.expr]:
    """Return the members of a union, without quotes."""
    options: list[ast.expr] = []
    pending = [annotation]
    while pending:
        match pending.pop():
            case ast.BinOp(left, ast.BitOr(), right):
                pending += [left, right]
            case ast.Subscript(ast.Name("Optional" | "Final") | ast.Attribute(attr="Optional" | "Final"), inner):
                pending.append(inner)
            case ast.Constant(str() as text) as quoted if len(text) <= QUOTED_MAX:
                try:
                    pending.append(ast.parse(text, mode="eval").body)
                except (SyntaxError, ValueError):
                    options.append(quoted)
            case option:
                options.append(option)
    return options
