"""Validates a viewer's arguments for views and windows: `{view: {parameter: value}, table: {"latest": rows}}`.

A view function's parameters other than `who` are its arguments. If a required one is missing, the view is absent. windows.py
describes the arguments of windows.

Invariant: equal arguments have the same canonical encoding, so viewers with equal arguments share computed results.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from cluster.documents import canonical_json
from cluster.documents.api.safe_integers import safe_integers_of, unsafe_integer
from cluster.documents.state import expansion
from cluster.documents.state.json_coercion import read
from cluster.documents.state.values.table import TableType
from cluster.documents.views.windows import check_window
from cluster.errors import InvalidArguments, InvalidName, InvalidPayload, TooLarge

if TYPE_CHECKING:
    from cluster.documents.declaration.declaration import Declaration

ARGUMENTS_BYTES_MAX: Final = 4096
_DEPTH_MAX: Final = 16


class Arguments:
    """A viewer's validated arguments for view methods and table windows.

    canonical: the canonical JSON encoding, or b"" if there are none.
    given: the decoded arguments, by view or table name.
    """

    __slots__ = ("canonical", "given")

    def __init__(self, canonical: bytes, given: dict[str, dict[str, Any]]) -> None:
        self.canonical = canonical
        self.given = given

    def of(self, name: str) -> dict[str, Any]:
        """The arguments of one view or table."""
        return self.given.get(name, _NOTHING)


_NOTHING: Final[dict[str, Any]] = {}
NO_ARGUMENTS: Final = Arguments(b"", {})


def check_arguments(declaration: Declaration, raw: bytes) -> Arguments:
    """Validate arguments against a class. Raises InvalidArguments, which names the view and the parameter, or TooLarge."""
    if raw in (b"", b"{}"):
        return NO_ARGUMENTS

    try:
        asked = canonical_json.parse(raw, bytes_max=ARGUMENTS_BYTES_MAX, depth_max=_DEPTH_MAX, large_floats=True)
    except InvalidPayload as error:
        raise InvalidArguments(f"the arguments are not valid JSON: {error}") from None

    views = {view.name: view for view in declaration.views}
    named = [(views[name], values) for name, values in asked.items() if name in views and isinstance(values, dict)]
    typed = [(one.type, values.get(one.name)) for view, values in named for one in view.parameters]
    if expansion.exceeds(typed, expansion.SLIGHT):
        raise _too_large()

    given: dict[str, dict[str, Any]] = {}
    for name in sorted(asked):
        values = asked[name]
        if not isinstance(values, dict):
            raise InvalidArguments(f"the arguments of {name} must be an object", view=name)
        spec = declaration.fields.get(name)
        if name in views:
            members = _members(name, {one.name: one.type for one in views[name].parameters}, values)
            if why := unsafe_integer(safe_integers_of(views[name].function), members):
                raise InvalidArguments(f"{name}.{why}", view=name)
        elif spec is not None and spec.window is not None and spec.visibility != "private":
            assert isinstance(spec.type, TableType), "nothing else has a window"
            members = check_window(name, spec.type, spec.window, values)
        else:
            raise InvalidArguments(f"{declaration.cls.__name__} has no view or window {name!r}", view=name)
        if members:
            given[name] = members

    canonical = canonical_json.encode(given)
    if len(canonical) > ARGUMENTS_BYTES_MAX:  # a view validates them again
        raise _too_large()
    if not given:
        return NO_ARGUMENTS
    return Arguments(canonical, given)


def _too_large() -> TooLarge:
    return TooLarge(f"the arguments must be at most {ARGUMENTS_BYTES_MAX} bytes with their defaults", limit="expansion_max")


def _members(view: str, types: dict[str, Any], values: dict[str, Any]) -> dict[str, Any]:
    for name in values:
        if name not in types:
            raise InvalidArguments(f"view {view} takes no argument {name!r}", view=view, argument=name)
    members = {}
    for name, kind in types.items():  # use declaration order, so that the encoding is canonical
        if name in values:
            try:
                members[name] = kind.to_json(read(kind, values[name]))
            except (TypeError, ValueError, InvalidName) as error:
                raise InvalidArguments(f"{view}.{name}: {error}", view=view, argument=name) from None
    return members
