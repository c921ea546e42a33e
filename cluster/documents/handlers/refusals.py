"""Serializes a refusal for its caller as the arguments of its constructor, in parameter order.

    class Late(Refused):
        def __init__(self, days: int) -> None:
            super().__init__(f"{days} days late")
            self.days = days

`raise Late(3)` carries the argument 3. An exception normally keeps only the arguments of `super().__init__`, so `Refused`
records the original ones. Clients and tests use them to reconstruct the refusal.
"""

from __future__ import annotations

import dataclasses
import inspect
from collections.abc import Callable, Iterable, Iterator, Set
from dataclasses import dataclass
from typing import Any, Final, get_type_hints

from cluster.documents.guards.origins import Passes
from cluster.documents.guards.screening import find_guarded
from cluster.documents.meter import with_allowance
from cluster.documents.sandbox.author_types import TYPES_BY_GUARD
from cluster.documents.sandbox.costs import charge_traversal
from cluster.documents.state import Dict, List, OrderedSet, Record, Refused, StateType, state_type
from cluster.documents.state.record_redaction import public_part
from cluster.documents.state.values.annotations import json_form
from cluster.documents.state.values.frozen import is_written
from cluster.documents.state.values.record import record_type_of


@dataclass(frozen=True, slots=True)
class RefusalParameter:
    """A parameter of a refusal's constructor, whose value is sent to the caller.

    type: None if the parameter has no annotation, or one that is not a valid state type.
    annotation: the evaluated annotation.
    """

    name: str
    annotation: Any
    type: StateType | None
    required: bool
    by_name: bool


@dataclass(frozen=True, slots=True)
class Constructor:
    """The constructor signature of a refusal class.

    more: the name of its `*args` parameter, or empty.
    loose: the name of its `**kwargs` parameter, or empty. Those arguments are not sent.
    """

    signature: inspect.Signature
    parameters: tuple[RefusalParameter, ...]
    more: str
    loose: str


_CONSTRUCTOR: Final = "_moot_constructor"
"""The attribute that caches a `Constructor` on its class, so that it is freed together with the class."""


def constructor_of(refusal: type[Exception]) -> Constructor | None:
    """Return the constructor that the author or @dataclass defined, or None if the class accepts any arguments."""
    function = refusal.__init__
    if not inspect.isfunction(function):
        return None
    found: Constructor | None = vars(refusal).get(_CONSTRUCTOR)
    if found is None:
        found = _read(refusal, function)
        setattr(refusal, _CONSTRUCTOR, found)
    return found


def _read(refusal: type, function: Callable[..., None]) -> Constructor:
    signature = inspect.signature(function)
    parameters = list(signature.parameters.values())[1:]
    try:
        hints = get_type_hints(function)
    except (NameError, TypeError, AttributeError):
        hints = {}

    named = [one for one in parameters if one.kind not in (one.VAR_POSITIONAL, one.VAR_KEYWORD)]
    found = []
    for one in named:
        annotation = TYPES_BY_GUARD.get(hints.get(one.name), hints.get(one.name))
        kind = _type_of(annotation, refusal)
        found.append(RefusalParameter(one.name, annotation, kind, one.default is one.empty, one.kind is one.KEYWORD_ONLY))

    more, loose = (
        next((one.name for one in parameters if one.kind is kind), "")
        for kind in (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)
    )
    return Constructor(signature, tuple(found), more, loose)


def _type_of(annotation: Any, owner: type) -> StateType | None:
    if annotation is None:
        return None
    try:
        return state_type(annotation, owner=owner)
    except (TypeError, ValueError):
        return None


def carried_by(refusal: Refused, passes: Passes | None = None, *, whole: bool = False) -> list[object]:
    """Return a refusal's arguments in JSON form. Raises TypeError or ValueError for a value that has none.

    passes: see `screened_arguments`.
    whole: include non-public record fields.
    """
    given = list(_given_to(refusal))
    forms = [_to_json(name, value, kind, whole) for name, value, kind in given]
    return screened_arguments((value for _, value, _ in given), forms, passes)


def screened_arguments(values: Iterable[object], forms: list[object], passes: Passes | None) -> list[object]:
    """Remove the hidden stored values from the JSON forms of arguments. A hidden argument is null: a refusal stays a refusal.

    passes: the caller's checks, or None to disclose everything.
    """
    if passes is None:
        return forms
    found = zip(map(find_guarded, values), forms, strict=True)
    return [form if guarded is None else guarded.screen_or_null(form, passes) for guarded, form in found]


def quotes_hidden(refusal: Refused, *, is_screened: bool) -> bool:
    """Whether a refusal's generated message may quote hidden data in a value that is not among its arguments.

    An example is a dataclass field with `init=False`. Charges steps for the search.

    is_screened: whether guarded values count, in addition to non-public record fields.
    """
    fields: tuple[dataclasses.Field[Any], ...] = dataclasses.fields(refusal) if dataclasses.is_dataclass(refusal) else ()
    carried = {id(value) for _, value, _ in _given_to(refusal)}
    quoted = [*refusal.args, *(getattr(refusal, one.name, None) for one in fields if one.repr)]
    others = [value for value in quoted if id(value) not in carried]
    if not others:
        return False
    with_allowance(charge_traversal, others)
    if is_screened and find_guarded(others) is not None:
        return True
    try:
        return _form_of(others, whole=False) != _form_of(others, whole=True)
    except (TypeError, ValueError):
        return True


def _given_to(refusal: Refused) -> Iterator[tuple[str, Any, StateType | None]]:
    args, named = refusal._moot_given
    constructor = constructor_of(type(refusal))
    if constructor is None:
        yield from (("", value, None) for value in args)
        return
    bound = constructor.signature.bind(refusal, *args, **named)
    bound.apply_defaults()
    given = bound.arguments
    if dataclasses.is_dataclass(refusal) and not is_written(type(refusal).__init__):
        given |= {one.name: getattr(refusal, one.name) for one in dataclasses.fields(refusal) if one.init}
    yield from ((one.name, given[one.name], one.type) for one in constructor.parameters)
    yield from ((constructor.more, value, None) for value in given.get(constructor.more, ()))


def _to_json(name: str, value: Any, kind: StateType | None, whole: bool) -> object:
    if kind is not None:
        try:
            form = kind.to_json(kind.admit(value))
            return form if whole else public_part(kind, form)
        except (TypeError, ValueError):
            pass  # Python does not enforce annotations either
    try:
        return _form_of(value, whole)
    except (TypeError, ValueError) as error:
        instead = ": declare a Decimal, or give a str" if isinstance(value, int) else ""
        raise TypeError(f"{name or 'an argument'} cannot be sent to the caller: {error}{instead}") from None


def _form_of(value: Any, whole: bool) -> object:
    if isinstance(value, list | tuple | Set | List | OrderedSet):
        return [_form_of(item, whole) for item in value]
    if isinstance(value, dict | Dict) and all(isinstance(key, str) for key in value):
        return {str(key): _form_of(item, whole) for key, item in value.items()}
    form = json_form(value)
    return form if whole or not isinstance(value, Record) else public_part(record_type_of(type(value)), form)


def made_again(refusal: type[Exception], arguments: list[Any]) -> Exception:
    """Reconstruct a refusal from its arguments, converted to the declared types."""
    constructor = constructor_of(refusal)
    if constructor is None:
        return refusal(*arguments)
    parameters = constructor.parameters
    values = [_from_json(value, one.type) for value, one in zip(arguments, parameters, strict=False)]
    named = {one.name: value for one, value in zip(parameters, values, strict=False) if one.by_name}
    by_position = [value for one, value in zip(parameters, values, strict=False) if not one.by_name]
    return refusal(*by_position, *arguments[len(parameters) :], **named)


def _from_json(value: Any, kind: StateType | None) -> Any:
    if kind is None:
        return value
    try:
        return kind.from_json(value)
    except (TypeError, ValueError):
        return value
