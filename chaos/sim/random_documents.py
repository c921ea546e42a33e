"""Generates random document classes, with fields, handlers and views, and messages for them.

Moot must roll back, replay, copy, send and render everything that the programming model allows, including combinations that no
test author has thought of. The simulator has no model of such a document's content, so only the general checkers apply.
"""

from __future__ import annotations

import random
from dataclasses import dataclass

from chaos.plans.faults import SAFETY_MS
from chaos.plans.operations import RANDOM_SPACE, ScheduledOperation
from chaos.sim.workload import Workload
from cluster.documents.deploy.bundle import from_source
from cluster.foundation.session.operations import Kind

SHARE = 0.15
"""Share of seeds with such a document."""
HANDLERS = (2, 5)
"""The minimum and maximum number of handlers. Clients do not know the number, so some messages have an unknown channel."""
STEPS_MAX = 4
"""The maximum number of statements in one handler."""
FAULT = 'raise ValueError("meant")'
"""How a handler fails on purpose. Any other failure is a bug."""
CAUGHT = "try:\n                raise No()\n            except Refused:\n                self.turn += 2"

HEAD = '''
from decimal import Decimal
from cluster import Command, Document, OrderedSet, Principal, Record, Refused, Table, Tally, Text
from cluster import anyone, field, latest, on, read

class No(Refused):
    """Everything before it is undone."""

class Row(Record):
    name: str
    owner: Principal
    count: int = 0
    tags: OrderedSet[str] = OrderedSet()
    words: list[str] = []

class Drawn(Document, version=1):
    gate = anyone

    @read.policy
    def is_odd(self, who: Principal) -> bool:
        return who.agent == "c0" or self.turn % 2 == 1

    @read.policy
    def is_owner(self, row: Row, who: Principal) -> bool:
        return row.owner == who

    turn: int = field.public(0)
'''


@dataclass(frozen=True, slots=True)
class _Kind:
    """A field type for randomly generated documents, with the source snippets that declare, modify and display it.

    declared: the type and the default value.
    options: additional arguments of the field.
    steps: statements for handlers, which have the arguments `place` and `number`.
    seen: the expression that a view shows.
    """

    declared: tuple[str, str]
    options: str
    steps: tuple[str, ...]
    seen: str


KINDS = (
    _Kind(("int", "0"), "", ("{f} = number", "{f} += place", "{f} -= number % 7"), "{f}"),
    _Kind(("str", "''"), "", ("{f} = str(number)", "{f} = {f}[:6] + str(place)"), "len({f})"),
    _Kind(("Decimal", "Decimal(0)"), "", ("{f} += Decimal(number) / 8", "{f} = -{f}"), "{f}"),
    _Kind(
        ("list[int]", "[]"),
        "",
        (
            "{f}.append(number)",
            "{f}.insert(place, number)",
            "if {f}:\n            {f}.pop(place % len({f}))",
            "if {f}:\n            {f}[place % len({f})] = number",
            "del {f}[place:]",
            "{f}.reverse()",
            "{f}.extend([place, number])",
        ),
        "sum({f})",
    ),
    _Kind(
        ("dict[str, list[int]]", "{{}}"),
        "",
        (
            "{f}[str(place)] = [number]",
            "{f}.pop(str(place), None)",
            "{f}.setdefault(str(place % 3), []).append(number)",
            "if len({f}) > 3:\n            {f}.clear()",
        ),
        "sorted({f})",
    ),
    _Kind(
        ("OrderedSet[int]", "OrderedSet()"),
        "",
        ("{f}.add(place)", "{f}.discard(place)", "{f} ^= OrderedSet([place, number % 5])"),
        "len({f})",
    ),
    _Kind(("Tally", ""), "add=anyone", ("{f}.add(place)", "{f}.add(-number)"), "{f}.value"),
    _Kind(
        ("Text", "''"),
        "",
        ("{f}.splice(min(place, len({f})), 0, str(number))", "{f}.splice(0, min(place, len({f})), '')"),
        "len({f})",
    ),
    _Kind(("Row | None", "None"), "", ("{f} = Row(str(place), ctx.sender, number)", "{f} = None"), "{f} is None"),
    *(
        _Kind(
            ("Table[Row]", ""),
            options,
            (
                "{f}.put(Row(str(place), ctx.sender, number))",
                "{f}.discard(str(place))",
                "for row in {f}.where(owner=ctx.sender):\n            row.count += 1",
                "for row in {f}.latest(1):\n            row.tags.add(str(number % 3))\n            row.words += [str(number)]",
                "{f}.put(Row(str(place), ctx.sender)).words.extend(['a', str(number)])",
                "for row in {f}.latest(2):\n            if row in {f}.latest(1):\n                {f}.remove(row)",
                "for name in {f}.names()[3:]:\n            {f}[name].count -= len({f}.pop({f}.names()[0]).words)",
            ),
            "[row.count + len(row.words) for row in {f}.order_by('count', limit=3)]",
        )
        for options in ('key="name"', 'key="name", index=("owner",)', 'key="name", window=latest(2)', "")
    ),
)
"""All kinds of fields. In steps and views `{f}` stands for the field, with `self.`."""


def bundle(source: random.Random) -> bytes:
    """Draw a class. Returns its bundle."""
    chosen = [source.choice(KINDS) for _ in range(source.randint(2, 6))]
    lines = [HEAD.rstrip()]
    for number, kind in enumerate(chosen):
        lines.append(f"    f{number}: {kind.declared[0]} = {_declaration(kind, source)}")
    for number in range(source.randint(*HANDLERS)):
        lines += ["", "    @on.message", f"    def h{number}(self, ctx: Command, place: int, number: int) -> int:"]
        lines.append("        self.turn += 1")
        for _ in range(source.randint(1, STEPS_MAX)):
            field = source.randrange(len(chosen))
            lines.append("        " + source.choice(chosen[field].steps).format(f=f"self.f{field}"))
        if source.random() < 0.4:
            lines.append(f"        if number % {source.choice((2, 3, 5))} == 0:")
            lines.append(f"            {source.choice(('raise No()', FAULT, CAUGHT))}")
        lines.append("        return self.turn")
    lines += ["", "    @read.view", "    def all_of_it(self) -> list[str]:"]
    lines.append(f"        return [{', '.join(f'str({_seen(kind, number)})' for number, kind in enumerate(chosen))}]")
    place = source.randrange(len(chosen))
    if source.random() < 0.5:  # without this view, viewers with the same policy results share one view
        lines += ["", "    @read.view", "    def of_one(self, who: Principal) -> str:"]
        lines.append(f"        return who.agent + str({_seen(chosen[place], place)}) if self.is_odd(who) else ''")
    return from_source("\n".join(lines) + "\n").encode()


def _seen(kind: _Kind, number: int) -> str:
    return kind.seen.format(f=f"self.f{number}")


def _declaration(kind: _Kind, source: random.Random) -> str:
    """Draw a field's visibility. Returns its declaration with default and options."""
    given = [part for part in (kind.declared[1].format(), kind.options) if part]
    chance = source.random()
    if chance < 0.3 and "add=" not in kind.options and "window=" not in kind.options:
        return f"field.private({', '.join(given)})"
    if chance < 0.5:
        policy = "is_owner" if kind.declared[0] == "Table[Row]" else "is_odd"
        return f"field.visible({', '.join([policy, *given])})"
    return f"field.public({', '.join(given)})"


@dataclass(slots=True)
class RandomDocumentWorkload(Workload):
    """A workload generator for a document of a randomly generated class."""

    def draw_messages(self) -> tuple[ScheduledOperation, ...]:
        """Some seeds have one such document. It is written, read, watched, and sometimes deleted and created again."""
        source = self.source
        if source.random() >= SHARE:
            return ()
        place = (RANDOM_SPACE, "d")
        self._add(30.0, source.randrange(self.clients), Kind.CREATE, *place, payload=b"{}")
        at_ms, pace_ms = 70.0, source.choice((10.0, 40.0, 100.0))
        while at_ms < SAFETY_MS:
            client, chance, unary = source.randrange(self.clients), source.random(), source.random() < 0.2
            if chance < 0.75:
                self.number += 1
                payload = b'{"number":%d,"place":%d}' % (self.number, source.randrange(6))
                self._add(
                    at_ms, client, Kind.SEND, *place, f"h{source.randrange(source.randint(*HANDLERS))}", payload, unary=unary
                )
            elif chance < 0.97:
                self._add(at_ms, client, source.choice((Kind.READ, Kind.WATCH, Kind.WATCH, Kind.UNWATCH)), *place)
            elif chance < 0.98:
                self._add(at_ms, client, Kind.DELETE, *place)
                self._add(at_ms + source.uniform(0, 60), client, Kind.CREATE, *place, payload=b"{}")
            at_ms += source.expovariate(1 / pace_ms)
        return tuple(self.work)
