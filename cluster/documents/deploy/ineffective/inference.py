"""Infers what an expression in a loaded bundle is, from the annotations and the definitions that it names.

Invariant: no author code runs. Whatever is not evident is unknown, so that the checks accept correct code.
"""

from __future__ import annotations

import ast
import builtins
import inspect
import typing
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from types import CoroutineType, FunctionType, GeneratorType, ModuleType, NoneType, UnionType
from typing import Any, Final, TypeAlias

from cluster.documents.api.policy_signatures import family
from cluster.documents.handlers.context import Command, Maybe
from cluster.documents.handlers.flow_calls import Wait
from cluster.documents.source import binding, own_body, parameters_of, walk
from cluster.documents.state import OrderedSet, Table
from cluster.ids import Principal

Definition: TypeAlias = ast.FunctionDef | ast.AsyncFunctionDef


@dataclass(frozen=True, slots=True)
class Instance:
    """Some instance of a class.

    arguments: the instances of the class's type arguments.
    is_self: whether it is the `self` of a method, which has the members of a subclass if the class is a base or a mixin.
    is_optional: whether it may be None instead.
    """

    cls: type
    arguments: tuple[Inferred, ...] = ()
    is_self: bool = False
    is_optional: bool = False


@dataclass(frozen=True, slots=True)
class Exactly:
    """One particular object, such as a function, a class or a constant."""

    value: object


Inferred: TypeAlias = Instance | Exactly | None
"""None stands for an unknown value."""

NONE: Final = Instance(NoneType)
_DEPTH_MAX: Final = 40
"""Bounds the recursion through long chains of attributes and variables."""
_ITERATORS: Final = frozenset({"enumerate", "filter", "iter", "map", "reversed", "zip"})
_SEQUENCES: Final = (list, set, frozenset, OrderedSet, Table)
_KEEPS_RESULT: Final = ("on.", "read.", "staticmethod", "classmethod", "property")
"""The decorators that do not change what a function returns."""


class Definitions:
    """The syntax of a bundle's functions and fields, which unlike their objects is the same with and without flows."""

    def __init__(self, sources: Sequence[tuple[ModuleType, ast.Module]]) -> None:
        self.sources = sources
        self._parts: dict[tuple[str, str], tuple[ModuleType, ast.stmt]] = {}
        for module, tree in sources:
            for part in tree.body:
                self._add(module, "", part)

    def _add(self, module: ModuleType, prefix: str, part: ast.stmt) -> None:
        match part:
            case ast.ClassDef(name=name):
                for member in part.body:
                    self._add(module, f"{name}.", member)
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name) | ast.AnnAssign(target=ast.Name(name)):
                self._parts[module.__name__, prefix + name] = module, part

    def of(self, function: object) -> tuple[ModuleType, Definition] | None:
        """Return the definition of an author's function, unless a decorator may have changed its result."""
        if not isinstance(function, FunctionType):
            return None
        match self._parts.get((function.__module__, function.__qualname__)):
            case (module, ast.FunctionDef() | ast.AsyncFunctionDef() as definition):
                if all(ast.unparse(each).startswith(_KEEPS_RESULT) for each in definition.decorator_list):
                    return module, definition
        return None

    def has_function(self, name: str) -> bool:
        """Whether the bundle defines a function or method with this name."""
        return any(isinstance(part, Definition) and part.name == name for _, part in self._parts.values())

    def result_of(self, function: object) -> Inferred:
        """Return what a call of a function yields."""
        if (found := self.of(function)) is None:
            return None
        module, definition = found
        if isinstance(definition, ast.AsyncFunctionDef):
            return Instance(CoroutineType, (annotated(definition.returns, module),))
        if any(isinstance(node, ast.Yield | ast.YieldFrom) for node in own_body(definition)):
            return Instance(GeneratorType)
        return annotated(definition.returns, module)

    def member_of(self, classes: Iterable[type], name: str) -> Inferred:
        """Return the member of an instance that has this method resolution order."""
        for cls in classes:
            match self._parts.get((cls.__module__, f"{cls.__qualname__}.{name}")):
                case (module, ast.AnnAssign(annotation=annotation)):
                    return annotated(annotation, module)
            if name in vars(cls):
                return _as_member(vars(cls)[name])
        return None


class Scope:
    """The names that one top-level function, method or statement can use.

    cls: the class whose body contains it.
    """

    def __init__(self, definitions: Definitions, module: ModuleType, cls: type | None, root: ast.AST) -> None:
        self._definitions = definitions
        self._module = module
        self._cls = cls
        self._members: Mapping[str, object] = {}
        if cls is not None and not isinstance(root, Definition):
            self._members = vars(cls)
        self._depth = 0
        self._variables: dict[str, Inferred] = {}
        self._bindings: dict[str, list[Callable[[], Inferred]]] = {}
        """The values of each local variable. Nested functions and comprehensions share these."""

        nodes = walk(root)
        values = {target: value for node in nodes for target, value in self._values_in(node)}
        for node in nodes:
            name = node.name if isinstance(node, ast.AsyncFunctionDef) else binding(node)
            if name and node is not root:
                self._bindings.setdefault(name, []).append(values.get(node, lambda: None))

    def infer(self, node: ast.expr) -> Inferred:
        """Return what an expression of this scope is."""
        if self._depth >= _DEPTH_MAX:
            return None
        self._depth += 1
        found = self._infer(node)
        self._depth -= 1
        return found

    def _infer(self, node: ast.expr) -> Inferred:
        match node:
            case ast.Constant(value):
                return Exactly(value)
            case ast.Name(name):
                return self._named(name)
            case ast.NamedExpr(value=value):
                return self.infer(value)
            case ast.Lambda():
                return Instance(FunctionType)
            case ast.GeneratorExp():
                return Instance(GeneratorType)
            case ast.Attribute(ast.Call(ast.Name("super")), name) if self._cls is not None:
                return self._definitions.member_of(self._cls.__mro__[1:], name)
            case ast.Attribute(owner, name):
                return self._attribute(self.infer(owner), name)
            case ast.Subscript(owner, index) if not isinstance(index, ast.Slice):
                return _value_in(self.infer(owner))
            case ast.Call():
                return self._call(node)
            case ast.Await(value):
                return _awaited(self.infer(value))
        return None

    def _values_in(self, node: ast.AST) -> Iterator[tuple[ast.AST, Callable[[], Inferred]]]:
        """Yield the nodes that bind a variable directly below a node, each with a function that infers the value."""
        match node:
            case ast.Assign(targets, value):
                for target in targets:
                    yield target, partial(self.infer, value)
            case ast.NamedExpr(target, value) | ast.AnnAssign(target, value=ast.expr() as value):
                yield target, partial(self.infer, value)
            case ast.For(target, items) | ast.comprehension(target, items):
                yield target, lambda: _item_of(self.infer(items))
                match (target, items):
                    case (ast.Tuple([_, second]), ast.Call(ast.Attribute(owner, "items"))):
                        yield second, lambda: _value_in(self.infer(owner))
            case ast.FunctionDef() | ast.AsyncFunctionDef():
                if not node.decorator_list:
                    yield node, lambda: Instance(FunctionType)
                for parameter in parameters_of(node):
                    if parameter not in (node.args.vararg, node.args.kwarg):
                        yield parameter, partial(self._parameter, parameter)

    def _parameter(self, parameter: ast.arg) -> Inferred:
        if parameter.arg == "self" and self._cls is not None:
            return Instance(self._cls, is_self=True)
        return annotated(parameter.annotation, self._module)

    def _named(self, name: str) -> Inferred:
        if name in self._bindings:
            if name not in self._variables:
                self._variables[name] = None  # for a value that depends on itself
                first, *others = (value() for value in self._bindings[name])
                if all(_is_same(first, each) for each in others):
                    self._variables[name] = first
            return self._variables[name]
        if name in self._members:
            return _as_member(self._members[name])
        return _global(name, self._module)

    def _attribute(self, owner: Inferred, name: str) -> Inferred:
        match owner:
            case Exactly(ModuleType() as module):
                return _global(name, module)
            case Exactly(type() as cls):
                return next((_as_member(vars(each)[name]) for each in cls.__mro__ if name in vars(each)), None)
            case Instance(cls, (value,)) if cls is Maybe and name == "value":
                return value if value == NONE else _optional(value)
            case Instance(cls) if (cls, name) == (Command, "sender"):
                return Instance(Principal)
            case Instance(cls) if cls is Principal and name in ("agent", "authority"):
                return Instance(str)
            case Instance(cls, is_self=True):
                kinds: Iterable[type] = family(cls)
                leaves = [each for each in kinds if not type.__subclasses__(each)]
                known = [member for leaf in leaves if (member := self._member(leaf, name))]
                functions = [member for member in known if is_function(member)]
                return next(iter(functions or known), None)
            case Instance(cls):
                return self._member(cls, name)
        return None

    def _member(self, cls: type, name: str) -> Inferred:
        """Return a member of an instance. A plain value in its class is only a default, which the instance may replace."""
        member = self._definitions.member_of(cls.__mro__, name)
        return member if isinstance(member, Instance) or is_function(member) else None

    def _call(self, node: ast.Call) -> Inferred:
        match node.func:
            case ast.Name(name) if self._is_builtin(name):
                return self._result_of_builtin(name, node.args)
            case ast.Attribute(ast.Call(ast.Name("super"))):
                pass
            case ast.Attribute(owner, name):
                receiver = self.infer(owner)
                if receiver == Instance(Command) and name in ("ask", "send"):
                    return Instance(Wait, (self._answer_to(name, node),))
                if (value := _value_in(receiver)) is not None:
                    return _looked_up(value, name, node)
                return self._result(self._attribute(receiver, name))
        return self._result(self.infer(node.func))

    def _is_builtin(self, name: str) -> bool:
        return all(name not in names for names in (self._bindings, self._members, vars(self._module)))

    def _result_of_builtin(self, name: str, arguments: list[ast.expr]) -> Inferred:
        if name in _ITERATORS:
            return Instance(GeneratorType)
        if name in ("list", "sorted", "tuple") and arguments:
            return Instance(list, (_item_of(self.infer(arguments[0])),))
        builtin = getattr(builtins, name, None)
        is_error = isinstance(builtin, type) and issubclass(builtin, Exception)
        return self._result(Exactly(builtin)) if is_error else None

    def _result(self, callee: Inferred) -> Inferred:
        match callee:
            case Exactly(type() as cls):
                return Instance(cls)
            case Exactly(function):
                return self._definitions.result_of(function)
        return None

    def _answer_to(self, method: str, call: ast.Call) -> Inferred:
        """Return what a flow receives by awaiting a call of `ctx.send` or `ctx.ask`."""
        value = None
        if method == "send" and call.args:
            value = self._result(self.infer(call.args[0]))
        return Instance(Maybe, (value,))


def is_function(inferred: Inferred) -> bool:
    """Whether a value is a function or a method."""
    match inferred:
        case Exactly(value):
            return inspect.isfunction(value) or inspect.isbuiltin(value) or type(value) is type(str.lower)
    return inferred == Instance(FunctionType)


def annotated(annotation: ast.expr | None, module: ModuleType) -> Inferred:
    """Return the instance that an annotation describes."""
    match annotation:
        case ast.Constant(None):
            return NONE
        case ast.Constant(str(name)) if name.isidentifier():
            return annotated(ast.Name(name), module)
        case ast.BinOp(value, ast.BitOr(), ast.Constant(None)):
            return _optional(annotated(value, module))
        case ast.Subscript(generic, index) if isinstance(origin := annotated(generic, module), Instance):
            arguments = index.elts if isinstance(index, ast.Tuple) else [index]
            return Instance(origin.cls, tuple(annotated(each, module) for each in arguments))
        case ast.Name(name) if name not in vars(module):
            return _described(getattr(builtins, name, Any))
        case ast.Name(name):
            return _described(vars(module)[name])
        case ast.Attribute(ast.Name(owner), name) if isinstance(home := vars(module).get(owner), ModuleType):
            return _described(vars(home).get(name, Any))
    return None


def _described(kind: object) -> Inferred:
    """Like `annotated`, for the value of a name in an annotation. An alias is followed one level deep."""
    origin = typing.get_origin(kind) or kind
    if kind is None:
        return NONE
    if not isinstance(origin, type) or origin in (Any, object, UnionType, typing.Annotated):
        return None
    return Instance(origin, tuple(_described(typing.get_origin(each) or each) for each in typing.get_args(kind)))


def _optional(value: Inferred) -> Inferred:
    return replace(value, is_optional=True) if isinstance(value, Instance) else None


def _global(name: str, module: ModuleType) -> Inferred:
    return Exactly(vars(module)[name]) if name in vars(module) else None


def _as_member(value: object) -> Inferred:
    """Return what reading an attribute of a class yields."""
    if isinstance(value, staticmethod | classmethod):
        return Exactly(value.__func__)
    found = Exactly(value)
    is_computed = hasattr(type(value), "__get__") and not is_function(found)
    return None if is_computed else found


def _is_same(one: Inferred, other: Inferred) -> bool:
    """Compare two values without calling an author's `__eq__`."""
    if isinstance(one, Exactly) and isinstance(other, Exactly):
        return one.value is other.value
    return one == other


def _item_of(container: Inferred) -> Inferred:
    """Return what iterating over a container yields."""
    match container:
        case Instance(cls, (item,)) if cls in _SEQUENCES:
            return item
        case Instance(cls, (key, _)) if cls is dict:
            return key
    return None


def _value_in(container: Inferred) -> Inferred:
    """Return what subscripting a container yields."""
    match container:
        case Instance(cls, (_, value)) if cls is dict:
            return value
    return _item_of(container)


def _looked_up(value: Inferred, method: str, call: ast.Call) -> Inferred:
    """Return the result of a method of a container that holds such values."""
    if method in ("values", "where", "order_by", "latest"):
        return Instance(list, (value,))
    if method in ("get", "find", "pop") and len(call.args) < 2:
        return _optional(value)
    return None


def _awaited(awaitable: Inferred) -> Inferred:
    match awaitable:
        case Instance(cls, (result,)) if cls in (CoroutineType, Wait):
            return result
    return None
