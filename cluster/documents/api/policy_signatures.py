"""Checks that a policy's signature matches its call: the right kind of object as `self`, and the viewer last.

Policies are called with positional arguments. A policy that mistakes a row for the viewer fails open: `who != self.banned` is
true for every row.

Invariant: no annotation is evaluated here, so a command can run these checks without running author code.
"""

from __future__ import annotations

import dis
import inspect
import re
from collections.abc import Callable, Iterator
from typing import Any, Final, ForwardRef, NewType, TypeVar, get_args

from cluster.documents.api.document import Document
from cluster.documents.state import Record
from cluster.ids import Principal

T = TypeVar("T")

_NAME: Final = re.compile(r"[^\W\d][\w.]*")
_POSITIONAL: Final = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)


def takes_subject(policy: Callable[..., bool]) -> bool:
    """Whether a policy takes a row or an event before the viewer."""
    return len(_arguments(policy)) > 1 if _takes_any(policy) else policy.__code__.co_argcount > 2


def wrong_parameters(policy: Callable[..., bool]) -> tuple[str, str] | None:
    """Return (reason, fix) if the viewer would be passed to the wrong parameter."""
    arguments = _arguments(policy)
    scope = underlying(policy).__globals__
    if not arguments:
        return None  # it takes `*args`, or every call fails
    *before, last = arguments
    kinds = set(_classes_in(last.annotation, scope))
    is_option = bool(before) and last.default is not last.empty and not _is_viewer(last, scope)
    is_other = Principal not in kinds and any(issubclass(kind, Record | int) for kind in kinds)
    if is_option or is_other or any(_is_viewer(each, scope) for each in before):
        reason = f"the last parameter of {policy.__name__} must be the viewer, after any row or event"
        return reason, "write a policy that takes (self, row, who), (self, event, who) or (self, who)"
    return None


def wrong_self(policy: Callable[..., bool], cls: type) -> tuple[str, str] | None:
    """Return (reason, fix) if a policy that is defined outside `cls` cannot run on its instances."""
    function = underlying(policy)
    home = _home(function)
    if not isinstance(home, type) or issubclass(cls, home) or not _reads_self(function):
        return None
    users: list[type] = list(family(home))
    if issubclass(cls, Record):
        held = {name for annotation, _, _ in cls._declared.values() for name in re.findall(r"\w+", str(annotation))}
        is_foreign = any(issubclass(user, Document) or (issubclass(user, Record) and user.__name__ in held) for user in users)
        instead = f"write a policy in {cls.__name__}: a record sees only itself and the viewer"
    else:
        is_foreign = any(issubclass(user, Record) for user in users) and not any(issubclass(user, Document) for user in users)
        instead = "write a policy of the document, which may take (self, row, who) or (self, event, who)"
    return (f"{function.__qualname__} would run with a {cls.__name__} as `self`", instead) if is_foreign else None


def is_from_mixin(policy: Callable[..., bool]) -> bool:
    """Whether a policy is defined in a plain class. It may then be meant for any `self` that has the fields that it reads."""
    home = _home(underlying(policy))
    return isinstance(home, type) and not issubclass(home, Document | Record)


def _home(function: Callable[..., Any]) -> object:
    """Return the class whose body defines a function, or None."""
    return _look_up(function.__qualname__.rpartition(".")[0], function.__globals__)


def underlying(policy: Callable[..., Any]) -> Callable[..., Any]:
    """Return the innermost function under decorators that use `functools.wraps`."""
    inner: Callable[..., Any] = inspect.unwrap(policy)
    return inner if inspect.isfunction(inner) else policy


def _arguments(policy: Callable[..., bool]) -> list[inspect.Parameter]:
    """Return the positional parameters after `self`. For a decorator that takes `*args`, use the wrapped function's."""
    called = inspect.unwrap(policy, stop=lambda each: inspect.isfunction(each) and not _takes_any(each))
    parameters = inspect.signature(called, follow_wrapped=False).parameters.values()
    return [each for each in parameters if each.kind in _POSITIONAL][1:]


def _takes_any(function: Callable[..., Any]) -> bool:
    return bool(function.__code__.co_flags & inspect.CO_VARARGS)


def _is_viewer(parameter: inspect.Parameter, scope: dict[str, Any]) -> bool:
    return parameter.name == "who" or Principal in _classes_in(parameter.annotation, scope)


def _classes_in(annotation: object, scope: dict[str, Any], seen: frozenset[str] = frozenset()) -> Iterator[type]:
    """Yield the classes that an annotation refers to, including through strings, aliases, `NewType`, `Annotated` and unions."""
    if isinstance(annotation, ForwardRef):
        annotation = annotation.__forward_arg__
    if isinstance(annotation, str):
        for name in _NAME.findall(annotation):
            if name not in seen:
                yield from _classes_in(_look_up(name, scope), scope, seen | {name})
    elif isinstance(annotation, NewType):
        yield from _classes_in(annotation.__supertype__, scope, seen)
    elif arguments := get_args(annotation):
        for argument in arguments:
            yield from _classes_in(argument, scope, seen)
    elif isinstance(kind := inspect.getattr_static(annotation, "_moot_kind", annotation), type):  # see author_types.py
        yield kind


def _look_up(dotted: str, scope: dict[str, Any]) -> object:
    """Resolve a dotted name in a module's scope, or return None."""
    first, *rest = dotted.split(".")
    found = scope.get(first, {"bool": bool, "int": int}.get(first))
    for name in rest:
        found = inspect.getattr_static(found, name, None)
    return found


def _reads_self(function: Callable[..., Any]) -> bool:
    code = function.__code__
    uses = (each.argval for each in dis.get_instructions(code) if each.opcode in (*dis.haslocal, *dis.hasfree))
    return any(code.co_varnames[0] in (used if isinstance(used, tuple) else (used,)) for used in uses if code.co_argcount)


def family(kind: type[T]) -> Iterator[type[T]]:
    """Yield a class and all its subclasses."""
    yield kind
    derived: list[type[T]] = type.__subclasses__(kind)
    for each in derived:
        yield from family(each)
