"""Makes the defaults and class variables of a loaded module safe to share between documents, from bundle format 4 on.

Older formats accept any value in these places, and source that only reads such a value must still deploy. This module is not
trusted: mutable_globals.py checks the result, and reports the values that have no constant form, such as iterators.
"""

from __future__ import annotations

from functools import partial
from types import FunctionType, MethodType, ModuleType
from typing import Any

from cluster.documents.deploy.checks.mutable_globals import (
    LEVELS_MAX,
    attributes_in,
    class_variables,
    content_of,
    defaults_in,
    has_state_fields,
    is_constant,
    is_plain_object,
)
from cluster.documents.sandbox.constants import ORDINARY, ConstantDict, ConstantList, ConstantSet, freeze_object
from cluster.documents.sandbox.formatting import is_authored
from cluster.documents.sandbox.ordered_sets import PlainSet
from cluster.documents.sandbox.stdlib.copies import CopiedVariable
from cluster.documents.source import is_special


def freeze_classes(module: ModuleType) -> None:
    """Freeze the field defaults, class variables and special methods of a module's classes."""
    freezer = _Freezer()
    for cls in vars(module).values():
        if isinstance(cls, type) and (cls.__module__ == module.__name__ or not is_constant(cls)):
            freezer.freeze_class(cls)


class _Freezer:
    """A traversal that replaces containers with constants, and freezes objects and functions in place."""

    def __init__(self) -> None:
        self._known: dict[int, tuple[Any, Any]] = {}  # also holds the original, so that its id is not reused

    def freeze_class(self, cls: Any) -> None:
        members = dict(vars(cls))
        if has_state_fields(cls):
            for name in class_variables(cls):
                if not is_constant(members[name]):
                    value = self._freeze_once(members[name])
                    setattr(cls, name, value if is_constant(value) else CopiedVariable(value))

        for name, member in members.items():
            if is_special(name) and is_authored(member):
                self._freeze_once(member)

        for _, default in defaults_in(cls):  # those of a Struct cannot be replaced
            self._freeze_once(default)
        for field in members.get("__dataclass_fields__", {}).values():
            field.default = self._freeze_once(field.default)
            field.default_factory = self._freeze_once(field.default_factory)
        if issubclass(cls, tuple) and (defaults := members.get("_field_defaults")):
            defaults.update(self._values(defaults, LEVELS_MAX))
            members["__new__"].__func__.__defaults__ = tuple(defaults.values())

    def _freeze_once(self, value: Any, levels: int = LEVELS_MAX) -> Any:
        if id(value) not in self._known:
            self._known[id(value)] = value, value
            if levels and not is_constant(value):
                self._known[id(value)] = value, self._freeze(value, levels - 1)
        return self._known[id(value)][1]

    def _values(self, entries: dict[Any, Any], levels: int) -> dict[Any, Any]:
        return {key: self._freeze_once(each, levels) for key, each in entries.items()}

    def _freeze(self, value: Any, levels: int) -> Any:
        kind = ORDINARY.get(type(value), type(value))
        frozen = partial(self._freeze_once, levels=levels)
        if kind is list:
            return ConstantList(map(frozen, value))
        if kind is dict:
            return ConstantDict(self._values(value, levels))
        if kind is PlainSet:
            return ConstantSet(value)
        if kind is MethodType:
            return MethodType(value.__func__, frozen(value.__self__))
        if isinstance(value, tuple):
            return tuple.__new__(type(value), map(frozen, tuple.__iter__(value)))

        if isinstance(value, partial):
            state = frozen(value.func), frozen(value.args), self._values(value.keywords, levels), None
            value.__setstate__(state)  # type: ignore[attr-defined]
        elif isinstance(value, FunctionType) and is_authored(value):
            value.__defaults__ = frozen(value.__defaults__)
            value.__kwdefaults__ = self._values(value.__kwdefaults__ or {}, levels)
            for cell in value.__closure__ or ():
                if (content := content_of(cell)) is not None:
                    cell.cell_contents = frozen(content)
        elif is_plain_object(value):
            freeze_object(value, self._values(attributes_in(value), levels))
        return value
