"""Detects objects in a loaded bundle that could carry state from one command to the next.

Modules, classes and functions outlive commands and are shared by all documents on a node, so everything that they hold must be
constant. That allows immutable values, classes, and functions that have constant defaults and closures and do not rebind their
closure variables.

Invariant: if nothing is found, the document's state is the only mutable data that author code can reach and that outlives a
command.
"""

from __future__ import annotations

import collections
import dataclasses
import dis
import functools
import inspect
import types
from collections.abc import Iterator
from enum import Enum
from typing import Any, Final

import msgspec

from cluster.documents.declaration.document import Document
from cluster.documents.meter import METER
from cluster.documents.sandbox.author_types import PREFIX
from cluster.documents.sandbox.constants import ConstantDict, ConstantList, ConstantSet, seal
from cluster.documents.sandbox.costs import SCALAR_TYPES
from cluster.documents.sandbox.formatting import is_authored
from cluster.documents.sandbox.ordered_sets import FrozenSet
from cluster.documents.sandbox.standard_library import CachedProperty
from cluster.documents.source import is_special
from cluster.documents.state import BlobReference, FieldOptions, Record, Refused, Window

LEVELS_MAX: Final = 16
_OURS: Final = (
    "typing",
    "types",
    "__future__",
    "cluster.documents.declaration.aggregates",
    "cluster.documents.declaration.document",
    "cluster.documents.state.fields",
)
_CONSTANT: Final = (
    str,
    bytes,
    type,
    types.ModuleType,
    Enum,
    range,
    FieldOptions,
    Window,
    BlobReference,
    type(dataclasses.KW_ONLY),
)
_NAMED: Final = collections.namedtuple("_NAMED", "one")
_DESCRIPTORS: Final = (
    types.MemberDescriptorType,
    types.GetSetDescriptorType,
    types.WrapperDescriptorType,
    type(vars(_NAMED)["one"]),
)
_WITHOUT_STATE: Final = ("abc", "collections.abc", "typing")
"""Modules whose classes have only methods."""
_REBINDING: Final = frozenset((dis.opmap["STORE_DEREF"], dis.opmap["DELETE_DEREF"]))


def changeable(module: types.ModuleType) -> Iterator[str]:
    """Yield the names in a module that hold mutable values. Class members have dotted names."""
    for name, value in vars(module).items():
        if is_special(name):
            continue
        if isinstance(value, type) and value.__module__ == module.__name__:
            yield from (f"{name}.{inner}" for inner in _changeable_in(value))
        elif not is_constant(value):
            yield name


def _changeable_in(cls: type) -> Iterator[str]:
    if issubclass(cls, Enum):
        for member in cls:
            if not all(is_constant(value) for name, value in vars(member).items() if name != "__objclass__"):
                yield member.name
    copied = issubclass(cls, Document | Record) or (METER.semantics >= 2 and _is_mixed_in(cls))
    declared = {*inspect.get_annotations(cls), "_declared", "_record_type"} if copied else frozenset[str]()
    for name, value in vars(cls).items():
        if is_special(name) and not isinstance(value, types.FunctionType):
            continue
        if name.startswith(("_moot", "_abc")) or (issubclass(cls, Enum) and (name.startswith("_") or name in cls.__members__)):
            continue
        if name == "_field_defaults" and issubclass(cls, tuple) and METER.semantics >= 2:
            continue
        if name in declared:
            continue
        kept = issubclass(cls, Document | Record | Refused) and (METER.semantics < 2 or is_authored(value))
        generated = is_special(name) and not kept  # by @dataclass
        if not generated and not is_constant(value):
            yield name


def _is_mixed_in(cls: type) -> bool:
    """Whether a document derives from this class, which makes its annotations document fields."""
    derived: list[type] = cls.__subclasses__()
    return any(issubclass(each, Document) or _is_mixed_in(each) for each in derived)


def is_constant(value: Any, levels: int = LEVELS_MAX) -> bool:
    """Whether a value is deeply immutable. As a side effect, seals author objects that have no attributes."""
    if levels == 0:
        return False
    if type(value) in SCALAR_TYPES or isinstance(value, _CONSTANT):
        return True
    if isinstance(value, tuple | FrozenSet | ConstantList | ConstantSet):
        return all(is_constant(item, levels - 1) for item in value)
    if isinstance(value, ConstantDict):
        return all(is_constant(item, levels - 1) for pair in value.items() for item in pair)
    if isinstance(value, types.FunctionType) and _rebinds(value.__code__, frozenset(value.__code__.co_freevars)):
        return False
    held = _held(value)
    if held is not None:
        return all(is_constant(item, levels - 1) for item in held)
    if METER.semantics >= 2 and _is_bare(value):
        if hasattr(value, "__dict__"):
            seal(value)
        return True
    if getattr(type(value), "__dataclass_params__", None) is not None:
        names = [field.name for field in dataclasses.fields(value)]
        frozen = bool(type(value).__dataclass_params__.frozen)
        return frozen and all(is_constant(getattr(value, name), levels - 1) for name in names)
    if isinstance(value, msgspec.Struct):
        names = list(type(value).__struct_fields__)
        return bool(type(value).__struct_config__.frozen) and all(
            is_constant(getattr(value, name), levels - 1) for name in names
        )
    return isinstance(value, _DESCRIPTORS) or type(value).__module__ in _OURS


def _is_bare(value: Any) -> bool:
    """Whether this is an instance of an author's class that has no attributes."""
    kinds = [kind for kind in type(value).__mro__ if kind is not object and kind.__module__ not in _WITHOUT_STATE]
    slots = any(vars(kind).get("__slots__") for kind in kinds)
    return all(kind.__module__.startswith(PREFIX) for kind in kinds) and not slots and not getattr(value, "__dict__", None)


def _held(value: Any) -> list[Any] | None:
    """Return the values that a function, method or function wrapper holds, or None if `value` is none of these."""
    if isinstance(value, types.FunctionType):
        cells = [_content(cell) for cell in value.__closure__ or ()]
        if not is_authored(value) and (METER.semantics >= 2 or value.__globals__ is vars(dataclasses)):
            return cells  # defaults in standard library and Moot functions are sentinels
        return [*cells, *(value.__defaults__ or ()), *(value.__kwdefaults__ or {}).values()]
    if isinstance(value, types.BuiltinFunctionType | types.MethodType):
        owner = value.__self__
        return [] if owner is None else [owner]
    if isinstance(value, staticmethod | classmethod):
        return [value.__func__]
    if isinstance(value, CachedProperty):
        return [value._moot_function]
    if isinstance(value, property):
        return [function for function in (value.fget, value.fset, value.fdel) if function is not None]
    if isinstance(value, functools.partial):
        return [value.func, *value.args, *value.keywords.values()]
    if isinstance(value, types.GenericAlias | types.UnionType):
        return []
    return None


def _rebinds(code: types.CodeType, outer: frozenset[str]) -> bool:
    """Whether the code rebinds one of these closure variables with `nonlocal`."""
    if not outer:
        return False
    binds = not _REBINDING.isdisjoint(code.co_code[::2])  # a fast pre-check, because disassembling is slow
    if binds and any(step.opcode in _REBINDING and step.argval in outer for step in dis.get_instructions(code)):
        return True
    inner = [constant for constant in code.co_consts if isinstance(constant, types.CodeType)]
    return any(_rebinds(each, outer & frozenset(each.co_freevars)) for each in inner)


def _content(cell: types.CellType) -> Any:
    try:
        return cell.cell_contents
    except ValueError:
        return None
