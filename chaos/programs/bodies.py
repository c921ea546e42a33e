"""Expands the templates of idioms.py and mistakes.py into the expressions and statements of a function."""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterator
from functools import cache
from textwrap import indent
from typing import Final, NamedTuple

from chaos.programs import idioms, mistakes
from chaos.programs.schema import Schema, Type, parse

HOLE: Final = re.compile(r"`([^`]*)`")
TYPED_HOLE: Final = re.compile(r"([&@#+*]|\w=|)([\w\[\], ]+)")
PATH_LENGTH_MAX: Final = 3
ODD_SHARE: Final = 0.03
"""The share of expressions that ignore their type, in a program with mistakes."""
UNSTORED: Final = ("Index", "Slice", "Local", "Odd", "Wrap", "Effect", "Use", "object")
"""The types that only their own templates produce."""

Bindings = dict[str, Type]


class Place(NamedTuple):
    """A variable or field, or a part of one."""

    text: str
    type: Type
    is_assignable: bool = True


class _NoPlace(Exception):
    """Raised when a template needs a place of a type that is not in scope."""


@cache
def _statements(table: str) -> list[str]:
    entries = re.split(r"\n(?!>)| ;; ", table.strip())
    return [entry.replace("\n> ", "\n") for entry in entries]


@cache
def _expressions(table: str) -> list[tuple[Type, str]]:
    lines = (line.partition(": ") for line in table.splitlines() if line)
    return [(parse(kind), template) for kind, _, templates in lines for template in templates.split(" ;; ")]


class Body:
    """A generator for the code of one function.

    sent: the type that templates call `Sent`, which the program passes to its alarm, event, method and child flow.
    without: texts that no statement's template may contain, which prevents unbounded recursion.
    """

    def __init__(self, schema: Schema, sent: Type, *, is_flow: bool = False, without: tuple[str, ...] = ()) -> None:
        self._schema = schema
        self._chance = schema.chance
        self._sent = sent
        self._is_flow = is_flow
        self._without = without
        self._numbers = itertools.count()
        self._variables: list[Place] = []
        # Statements interact more often if they use few fields.
        fields = self._chance.sample(list(schema.fields.items()), self._chance.choice([2, 3, len(schema.fields)]))
        self._places = [place for name, kind in fields for place in self._parts(Place(f"self.{name}", kind))]

    def declare(self, name: str, kind: Type) -> None:
        """Bring a variable into scope."""
        self._variables.append(Place(name, kind))
        self._places += self._parts(Place(name, kind))

    def block(self, length: int, depth: int = 2) -> str:
        """Random statements, which end by printing most of the variables that they have declared."""
        variables, places = len(self._variables), len(self._places)
        lines = [self._statement(depth) for _ in range(length)]
        lines += [f"print('{name}', repr({name}))" for name, _, _ in self._variables[variables:] if self._chance.random() < 0.8]
        del self._variables[variables:], self._places[places:]
        return "\n".join(lines)

    def expression(self, kind: Type, depth: int = 2) -> str:
        """A random expression of a type."""
        chance, is_exact = self._chance, self._schema.is_exact
        if kind.name in ("Index", "Slice"):
            return self.literal(kind)
        if not is_exact and depth >= 0 and chance.random() < ODD_SHARE:
            return f"same({self.expression(Type('Odd'), 0)})"
        if kind.name in UNSTORED or (depth > 0 and chance.random() < 0.6):
            if depth > 0 and kind.name in self._schema.members and chance.random() < 0.4:
                return self._construction(kind, "+", depth)
            text = self._produce(idioms.EXPRESSIONS + ("" if is_exact else mistakes.EXPRESSIONS), kind, depth - 1)
            return f"({text})" if kind.name in UNSTORED else text
        places = [place for place in self._places if place.type == kind]
        return chance.choice(places).text if places and chance.random() < 0.7 else self.literal(kind)

    def literal(self, kind: Type) -> str:
        """An expression that builds a new value from constants."""
        if kind.name in self._schema.members:
            return self._construction(kind, "#", 0)
        text = self._produce(idioms.LITERALS + ("" if self._schema.is_exact else mistakes.LITERALS), kind, 0)
        return f"({text})" if kind.name in ("int", "float") or " * " in text else text

    def _construction(self, kind: Type, mode: str, depth: int) -> str:
        members = [(name, each) for name, each in self._schema.members[kind.name].items() if name != "kids" or depth]
        return f"{kind}({', '.join(f'{name}={self._value(mode, each, depth - 1)}' for name, each in members)})"

    def _value(self, mode: str, kind: Type, depth: int) -> str:
        if mode == "#" or (mode == "+" and not self._schema.fits("T", kind)):
            return self.literal(kind)
        if mode == "*":
            return self._construction(kind, "", 0)
        text = self.expression(kind, depth)
        if mode == "+" and not self._schema.fits("I", kind) and self._chance.random() < 0.7:
            return self._chance.choice([f"copy.deepcopy({text})", self.literal(kind)])
        return text

    def _produce(self, table: str, kind: Type, depth: int) -> str:
        candidates = [each for each in _expressions(table) if each[0].name == kind.name or len(each[0].name) == 1]
        while True:
            pattern, template = self._chance.choice(candidates)
            if (bindings := self._match(pattern, kind, {})) is not None:
                try:
                    return self._expand(template, bindings, depth)
                except _NoPlace:
                    continue

    def _statement(self, depth: int) -> str:
        tables = {idioms.STATEMENTS: 6, idioms.VARIABLES: 3}
        tables |= {idioms.AWAITS: 3} if self._is_flow else {idioms.SYNCHRONOUS: 1}
        if not self._schema.is_exact:
            tables |= {mistakes.STATEMENTS: 8, mistakes.AWAITS: self._is_flow}
        return self.statement_from(self._chance.choices(list(tables), list(tables.values()))[0], depth)

    def statement_from(self, table: str, depth: int) -> str:
        """A random statement of one table. Most catch their exceptions, so that the following statements run."""
        variables = len(self._variables)
        while True:
            template = self._chance.choice(_statements(table))
            if any(text in template for text in self._without) or (depth <= 0 and "`...`" in template):
                continue
            try:
                text = self._expand(template, {}, depth)
            except _NoPlace:
                continue
            if len(self._variables) > variables or template.startswith("raise") or self._chance.random() < 0.25:
                return text
            return f"try:\n{indent(text, '    ')}\nexcept Exception as error: print('raised', repr(error))"

    def _expand(self, template: str, bindings: Bindings, depth: int) -> str:
        """Fill a template's holes. Raises _NoPlace, before it declares any variable."""
        number = next(self._numbers)
        holes = [typed.groups() for hole in HOLE.findall(template) if (typed := TYPED_HOLE.fullmatch(hole))]
        bindings["Sent"] = self._sent
        places = iter([self._place(parse(kind), bindings, mode) for mode, kind in holes if mode in ("&", "@")])
        declared: list[tuple[str, Type]] = []

        def fill(hole: re.Match[str]) -> str:
            if (typed := TYPED_HOLE.fullmatch(hole[1])) is None:
                return self._chance.choice(str(hole[1]).split("|"))
            mode, kind = typed[1], self._resolve(parse(typed[2]), bindings)
            if mode.endswith("="):
                declared.append((f"{mode[0]}{number}", kind))
                return declared[-1][0]
            return next(places) if mode in ("&", "@") else self._value(mode, kind, depth)

        lines, scope = [], (len(self._variables), len(self._places))
        for line in re.sub(r"\$(\w)", rf"\g<1>{number}", template).splitlines():
            if line.endswith("`...`"):
                lines.append(indent(self.block(self._chance.randint(1, 2), depth - 1), line.removesuffix("`...`")))
            else:
                lines.append(re.sub(r"^( *)see\((.*)\)$", rf"\1print({number}, repr(\2))", HOLE.sub(fill, line)))
            while declared:
                self.declare(*declared.pop())
        if ":\n" in template:  # the variables of a compound statement may be unbound after it
            del self._variables[scope[0] :], self._places[scope[1] :]
        return "\n".join(lines)

    def _place(self, pattern: Type, bindings: Bindings, mode: str) -> str:
        usable = (place for place in self._places if place.is_assignable or mode == "&")
        found = [(place, bound) for place in usable if (bound := self._match(pattern, place.type, bindings)) is not None]
        if not found:
            raise _NoPlace
        # Most places are scalars deep inside a value, which would otherwise crowd out containers and their aliases.
        weights = [1 if self._schema.fits("I", place.type) else 5 if "self." in place.text else 10 for place, _ in found]
        place, bound = self._chance.choices(found, weights)[0]
        bindings.update(bound)
        return place.text

    def _match(self, pattern: Type, kind: Type, bindings: Bindings) -> Bindings | None:
        """Extend the bindings so that the pattern is the type, or return None."""
        if pattern.name in bindings:
            return bindings if bindings[pattern.name] == kind else None
        if len(pattern.name) == 1:
            fits = kind.name not in UNSTORED and self._schema.fits(pattern.name, kind)
            return bindings | {pattern.name: kind} if fits else None
        if pattern.name != kind.name:
            return None
        for inner, argument in zip(pattern.arguments, kind.arguments, strict=True):
            if (extended := self._match(inner, argument, bindings)) is None:
                return None
            bindings = extended
        return bindings

    def _resolve(self, pattern: Type, bindings: Bindings) -> Type:
        """Replace a pattern's variables. An unbound one usually gets the type of a place."""
        if len(pattern.name) == 1 and pattern.name not in bindings:
            present = dict.fromkeys(place.type for place in self._places if self._schema.fits(pattern.name, place.type))
            bindings[pattern.name] = self._chance.choice([*present, self._schema.draw(pattern.name, 0)])
        arguments = tuple(self._resolve(each, bindings) for each in pattern.arguments)
        return bindings.get(pattern.name, Type(pattern.name, arguments))

    def _parts(self, place: Place, length: int = 0) -> Iterator[Place]:
        yield place
        text, kind, _ = place
        at = self._chance.choice([0, -1])
        match kind.name:
            case _ if length == PATH_LENGTH_MAX:
                parts = []
            case "list" | "tuple":
                parts = [Place(f"{text}[{at}]", kind.arguments[at], kind.name == "list")]
            case "dict":
                parts = [Place(f"{text}[key({text}, {at})]", kind.arguments[1])]
            case "Table" | "Log":
                parts = [Place(f"key({text}, {at})", kind.arguments[0], False)]
            case "Optional":
                parts = [Place(f"some({text})", kind.arguments[0], False)]
            case _:
                members, is_record = self._schema.members.get(kind.name, {}), kind in self._schema.records
                parts = [Place(f"{text}.{name}", each, is_record and name != "name") for name, each in members.items()]
        for part in parts:
            yield from self._parts(part, length + 1)
