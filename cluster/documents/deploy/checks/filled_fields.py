"""Determines which fields an upgrade may fill, by a rename or in a hook, without running it.

Document code has no `setattr`, so a hook can fill a field only by naming it, by constructing its record, or through other code.

Invariant: the result errs towards more fields. A hook that may call the author's other code may fill all of them.
"""

from __future__ import annotations

import dis
from collections.abc import Callable, Iterator
from datetime import date, timedelta
from decimal import Decimal
from types import BuiltinFunctionType, CodeType, FunctionType, ModuleType
from typing import Any, Final

from cluster.documents.declaration.compatibility import names_in
from cluster.documents.declaration.declaration import Declaration
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import Program
from cluster.documents.state import StateType
from cluster.documents.state.conversion import PARTS
from cluster.documents.state.types import MembersType
from cluster.documents.state.values.record import RecordType
from cluster.documents.state.values.tuples import FixedTupleType

_CONSTANTS: Final = (int, float, str, bytes, Decimal, date, timedelta, type(None))


def fields_filled(before: Program, after: Program) -> set[str]:
    """Return the fields that an upgrade may fill, in the form of `strip_class_name`."""
    if not isinstance(before, DocumentProgram) or not isinstance(after, DocumentProgram):
        return set()
    old = before.declaration
    new = after.declaration
    fields = set(_fields(new))
    # `was` may stay in the class after the version that renamed the field.
    filled = {name for name, was in fields - set(_fields(old)) if was is not None}
    hooks: list[Callable[..., Any]] = [hook.function for since, hook in new.upgrades.items() if since >= old.version]
    hooks += [hook for (since, _), hook in new.record_upgrades.items() if since == old.version]
    for hook in hooks:
        named = _named_by(hook, after)
        filled |= {name for name, _ in fields if named is None or not named.isdisjoint(name.split("."))}
    return {strip_class_name(name) for name in filled}


def strip_class_name(name: str) -> str:
    """Return `.cents` for `Bid.cents`, because a later version may rename the class. A document's field is unchanged."""
    return "".join(name.rpartition(".")[1:])


def _fields(declaration: Declaration) -> Iterator[tuple[str, str | None]]:
    """Yield the fields of a document and of its records, each with its `was` option."""
    yield from [(name, spec.was) for name, spec in declaration.fields.items()]

    pending: list[object] = [spec.type for spec in declaration.fields.values()]
    seen: set[int] = set()
    while pending:
        kind = pending.pop()
        if not isinstance(kind, StateType) or id(kind) in seen:
            continue
        seen.add(id(kind))

        if isinstance(kind, MembersType):
            pending += kind.fields.values()
            for name in kind.fields:
                yield f"{kind.name}.{name}", kind.options[name].was if isinstance(kind, RecordType) else None
        elif isinstance(kind, FixedTupleType):
            pending += kind.items
        else:
            pending += [getattr(kind, part, None) for part in PARTS]


def _named_by(hook: Callable[..., Any], program: DocumentProgram) -> set[str] | None:
    """Return the attributes and classes that a hook names, or None if it may call the author's other code."""
    # A WebAssembly hook is a closure.
    if hook.__closure__ or hook.__defaults__ or hook.__kwdefaults__ or _imports(hook.__code__):
        return None
    document = program.declaration.cls
    package = document.__module__.partition(".")[0]
    names = names_in([hook], document)
    for value in [hook.__globals__.get(name) for name in names if name.isidentifier()]:
        if isinstance(value, type) and value in program.classes.values():
            names |= {value.__name__, "__init__", "__post_init__"}
        elif not isinstance(value, _CONSTANTS) and _package_of(value) in (package, None):
            return None
    classes = {base for cls in (document, *program.classes.values()) for base in cls.__mro__}
    members = [vars(cls)[name] for cls in classes for name in names & vars(cls).keys()]
    functions = [each.fget if isinstance(each, property) else getattr(each, "__func__", each) for each in members]
    return None if any(_package_of(each) == package for each in functions) else names


def _imports(code: CodeType) -> bool:
    """Whether a function has an import statement, which can reach code that is not among its globals."""
    nested = [each for each in code.co_consts if isinstance(each, CodeType)]
    return dis.opmap["IMPORT_NAME"] in code.co_code[::2] or any(map(_imports, nested))


def _package_of(value: object) -> str | None:
    """Return the top-level package that defines a module, class or function, or None for any other value."""
    if isinstance(value, ModuleType):
        return value.__name__.partition(".")[0]
    return str(value.__module__).partition(".")[0] if isinstance(value, type | FunctionType | BuiltinFunctionType) else None
