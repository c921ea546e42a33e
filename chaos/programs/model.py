"""Runs a well-typed program in CPython, and compares the output, exceptions and final state of a message with a document's."""

from __future__ import annotations

import builtins
import decimal
import re
from collections.abc import Iterator
from enum import Enum
from functools import partial
from itertools import zip_longest
from types import ModuleType
from typing import Any, Final

from chaos.checkers.violation import Violation
from chaos.programs import plain
from chaos.programs.replicas import Replicas, Result
from chaos.programs.schema import Type
from chaos.programs.source import Source
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.runtime import Code

DECIMAL_DIGITS: Final = 34
OUTPUT_MAX: Final = 15_000
"""A command that prints more may have had its output truncated."""
RESTRICTIONS: Final = re.compile(r"StaleHandle|64 bits|finite|cannot contain itself|levels deep|it is a list element")
"""The errors with which a document may reject what CPython accepts."""


class Model:
    """A program that is loaded in CPython. Each comparison starts from a copy of the document's state."""

    def __init__(self, source: Source) -> None:
        self._source = source
        self._printed: list[str] = []
        self._has_aliased = False
        self._module = ModuleType("typing")  # `dataclass` looks for ClassVar in the module of this name
        self._names = vars(self._module)
        self._names.update(plain.API, __builtins__=vars(builtins) | {"__import__": self._import, "print": self._print})
        for path, text in source.files.items():
            exec(compile(text, path, "exec", dont_inherit=True), self._names)

    def compare(self, channel: str, before: DocumentInstance, results: list[Result], replicas: Replicas) -> bool:
        """Check a message and the commands that it caused. Returns whether the comparison reached the final state."""
        try:
            return self._compare(channel, before, results, replicas.reloaded())
        except Violation as violation:
            errors = replicas.errors_in_last(len(results))
            if any(map(RESTRICTIONS.search, errors)):
                return False
            raise Violation(violation.checker, f"{violation.what}\nThe document raised {errors}") from None

    def _compare(self, channel: str, before: DocumentInstance, results: list[Result], after: DocumentInstance) -> bool:
        last = results[-1]
        if last.code is Code.BUDGET or any(len(result.printed) > OUTPUT_MAX for result in results):
            return False
        document = self._copy(before)
        name = self._source.argument
        argument = self._plain(before.raw(name), self._source.schema.fields[name], is_input=True)
        error = self._run(document, channel, argument)
        lines = "".join(result.printed for result in results).splitlines()
        if "StoredTwice" in last.error and self._has_aliased:
            return False
        for line, expected in zip_longest(lines, "".join(self._printed).splitlines(), fillvalue=""):
            if _without_message(line) != _without_message(expected):
                raise Violation("cpython", f"{channel} printed\n  {line}\ninstead of\n  {expected}")
        if (error is None) != (last.code is Code.OK) or (error and type(error).__name__ not in f"{last.error}{last.answer!r}"):
            raise Violation("cpython", f"{channel} ended with {last.code.name} instead of {error!r}\n{last.error}")
        if error is not None:
            return False
        for name, value in vars(self._copy(after)).items():
            if repr(value) != repr(getattr(document, name)):
                raise Violation("cpython", f"{channel} left {name} as\n  {value!r}\ninstead of\n  {getattr(document, name)!r}")
        return True

    def _run(self, document: Any, channel: str, argument: Any) -> Exception | None:
        def note_aliases() -> None:
            seen: set[int] = set()
            self._has_aliased |= any(any(_repeats(value, seen)) for value in vars(document).values())

        self._printed, self._has_aliased = [], False
        context = plain.Command(note_aliases)
        context.alarms.append((getattr(document, channel), argument))
        try:
            with decimal.localcontext(prec=DECIMAL_DIGITS):
                for handler, given in context.alarms:
                    handler(context, given)
                    note_aliases()
        except Exception as error:
            return error
        return None

    def _copy(self, instance: DocumentInstance) -> Any:
        document = self._names["Subject"]()
        for name, kind in self._source.schema.fields.items():
            setattr(document, name, self._plain(instance.raw(name), kind))
        return document

    def _plain(self, value: Any, kind: Type, *, is_input: bool = False) -> Any:
        """Convert a value of the state to the model's classes. Only the records of an input run their `__post_init__`."""
        convert = partial(self._plain, is_input=is_input)
        schema, inner = self._source.schema, kind.arguments
        match kind.name:
            case "Optional":
                return None if value is None else convert(value, inner[0])
            case "tuple":
                return tuple(map(convert, value, inner))
            case "dict":
                return {convert(key, inner[0]): convert(item, inner[1]) for key, item in value.items()}
            case "list" | "Many" | "OrderedSet":
                items = [convert(item, inner[0]) for item in value]
                return items if kind.name == "list" else tuple(items) if kind.name == "Many" else plain.OrderedSet(items)
            case "Table" | "Log":
                return plain.Table((convert(row, inner[0]) for row in value), has_key=kind.name == "Table")
            case "Principal":
                return plain.Principal(value.agent, value.authority)
            case "Text" | "Tally":
                return plain.Cell(str(value) if kind.name == "Text" else value.value)
            case name if name in schema.members:
                members = {member: convert(getattr(value, member), each) for member, each in schema.members[name].items()}
                made = self._names[name](**members)
                if kind in schema.records and not is_input:
                    vars(made).update(members)  # undoes __post_init__
                return made
        return self._names[kind.name][value.name] if isinstance(value, Enum) else value

    def _import(self, name: str, *arguments: Any) -> ModuleType:
        return self._module if name in ("moot", "shapes", "app.shapes") else __import__(name, *arguments)

    def _print(self, *values: object) -> None:
        self._printed.append(" ".join(map(str, values)) + "\n")


def _without_message(line: str) -> str:
    """Reduce a printed exception to its class, because Moot words some messages differently."""
    return line.partition("(")[0] if line.startswith("raised") else line


def _repeats(value: Any, seen: set[int]) -> Iterator[bool]:
    """Yield, for each mutable object in a value, whether it has occurred before."""
    if isinstance(value, list | dict | plain.Record | plain.OrderedSet | plain.Table):
        yield id(value) in seen
        seen.add(id(value))
        parts = vars(value) if isinstance(value, plain.Record) else value
        for part in parts.values() if isinstance(parts, dict) else parts:
            yield from _repeats(part, seen)
