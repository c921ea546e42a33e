"""Probes of declarations that a later format reads differently or rejects, and of upgrades."""

from contextlib import suppress
from datetime import timedelta
from textwrap import dedent

import pytest

from cluster.errors import ClusterError
from cluster.simulate.importing import load
from tests.upgrade.histories.probes.driver import ANN, HEAD, RELEASE, attempt, evaluate, program, releases, start, written


@releases(1, 1)
def probe_what_only_format_1_accepts():
    evaluate(
        """
        Poor().cents
        Made().n, Early().n
        self.owner
        self.point
        self.LIMIT
        Card().pin
        self.default
        missing
        self.rows.append(Row())
        f'{ctx.now:%s}'
        """,
        module="""
        import dataclasses

        class Row(Record):
            n: int = field.private(0)

        class Poor(Refused):
            cents: int

        class Early(Record):
            n: int = 0

            def __init__(self) -> None: ...

        class Made(Record):
            n: int = 0

        class Card(Record):
            pin = field.private(0)

        @dataclasses.dataclass(frozen=True, eq=False)
        class Point:
            x: int
        """,
        members="""
        size: int = field.public(0, was=1)
        point: Point | None = None
        rows: Table[Row] = field.public(key="n")
        unseen: Table[Row] = field.private()
        owner: Principal | None = None
        LIMIT = 3
        default: int = 1

        def __init__(self) -> None: ...
        """,
    )


SOON_REJECTED = {
    "a version that is no integer": (1, "class Probe(Document, version=True):\n    gate = anyone"),
    "an unknown row": (
        1,
        """
        class Row(Record):
            n: int

        class Probe(Document):
            gate = anyone

            @read.policy
            def sees(self, row: "Rwo", who: Principal) -> bool:
                return True

            rows: Table[Row] = field.visible(sees)
        """,
    ),
    "a record that is a dataclass": (
        1,
        """
        from dataclasses import dataclass

        @dataclass(repr=False)
        class Row(Record):
            n: int = 0

        class Probe(Document):
            gate = anyone
        """,
    ),
    "a mutable default of a named tuple": (
        3,
        """
        from collections import namedtuple

        Point = namedtuple("Point", "x", defaults=[iter([])])

        class Probe(Document):
            gate = anyone
        """,
    ),
    "a listing as the gate": (2, "class Probe(Document):\n    listing = anyone"),
    "a result with hidden keys": (
        3,
        """
        class Row(Record):
            name: str = field.private("")

        class Probe(Document):
            gate = anyone
            rows: Table[Row] = field.private(key="name")

            @on.message
            def give(self, ctx: Command) -> Table[Row]:
                return self.rows
        """,
    ),
    "an override that is no policy": (
        3,
        """
        class Base(Record):
            @read.policy
            def sees(self, who: Principal) -> bool:
                return True

            n: int = field.visible(sees, 1)

        class Row(Base):
            def sees(self) -> bool:
                return False

        class Probe(Document):
            gate = anyone
            row: Row = field.public(Row())
        """,
    ),
    "many members": (2, "class Probe(Document):\n    gate = anyone\n" + "".join(f"    n{n}: int = 0\n" for n in range(1001))),
}
"""Programs, each with the last release that accepted it."""


@pytest.mark.parametrize("name", [name for name, (last, _) in SOON_REJECTED.items() if last == RELEASE])
def probe_what_the_next_format_rejects(name):
    start(SOON_REJECTED[name][1])


@releases(5, 5)
def probe_suspected_code_with_an_early_pin():
    start(
        """
        class Prices(Document):
            gate = anyone

            @read.view
            def price(self, who: str = "child") -> int:
                return len(who)
        """,
        pin=3,
    )


@releases(2, 2)
def probe_sum_of_a_private_field():
    start(
        """
        from cluster import Aggregate, measure

        class Row(Record):
            n: int = field.private(0)

        class Probe(Document):
            gate = anyone

            @read.export
            def row(self) -> Row:
                return Row()

        class Rows(Aggregate, source=Probe.row):
            gate = anyone
            total = measure.sum("n")
        """
    )


@releases(2, 3)
def probe_misfitting_override():
    start(
        """
        class Base(Document):
            @read.policy
            def sees(self, who: Principal) -> bool:
                return True

            size: int = field.visible(sees, 1)

        class Probe(Base):
            gate = anyone

            def sees(self) -> bool:
                return False
        """,
        name="Probe",
    )


@releases(1, 3)
def probe_what_format_4_rejects():
    evaluate(
        """
        Box()()
        Heir().n
        """,
        module="""
        from typing import ClassVar

        class Box:
            def __call__(self, seen=iter([])): ...

        class Row(Record):
            n: int = field.private(0)

        class Heir(Row):
            n = 5
        """,
        members="""
        pin: ClassVar[int] = field.private(0)
        heir: Heir | None = None
        """,
    )


@releases(2)
def probe_inheritance():
    _, ann = start(
        """
        class Base(Document):
            size: int = field.public(1)

            @read.policy
            def sees(self, who: Principal) -> bool:
                return True

            @on.message(allow=sees)
            def go(self, ctx: Command) -> int:
                return self.size

            @on.message
            def name(self, ctx: Command) -> str:
                return str([Probe.go is Base.go, self.size])

        class Probe(Base):
            gate = anyone
            size: int = field.public(2)

            @read.policy
            def sees(self, who: Principal) -> bool:
                return False
        """,
        name="Probe",
    )
    attempt(ann.go)
    attempt(ann.name)


def probe_overridden_policy_of_a_record():
    _, ann = start(
        """
        class Base(Record):
            @read.policy
            def sees(self, who: Principal) -> bool:
                return True

            n: int = field.visible(sees, 1)

        class Row(Base):
            @read.policy
            def sees(self, who: Principal) -> bool:
                return False

        class Probe(Document):
            gate = anyone
            row: Row = field.public(Row())

            @on.message
            def show(self, ctx: Command) -> Row:
                return self.row
        """
    )
    attempt(ann.show)


def probe_stacked_decorators():
    document, ann = start(
        """
        class Probe(Document):
            gate = anyone

            @on.message
            @on.alarm
            def ring(self, ctx: Command) -> None: ...

            @on.message
            def arm(self, ctx: Command) -> None:
                ctx.after(timedelta(seconds=1), self.ring)
        """
    )
    attempt(ann.arm)
    document.advance(timedelta(seconds=2))


@releases(1, 2)
def probe_inheritance_across_modules():
    base = """
        class Base(Document):
            size: int = field.public(1)

            @on.message
            def grow(self, ctx: Command) -> str:
                self.size += 1
                return str(self.size)
        """
    main = """
        from probe.base import Base

        class Probe(Base):
            gate = anyone
            size: int = 2

            @on.message
            def compare(self, ctx: Command) -> bool:
                return Probe.grow == Base.grow
        """
    files = {"probe/__init__.py": HEAD + dedent(main), "probe/base.py": HEAD + dedent(base)}
    ann = load(written(files) / "probe").simulate(by=ANN).visitor(ANN)
    attempt(ann.grow)
    ann.compare()


@releases(1, 4)
def probe_shadowed_module():
    main = "from probe import sizes\nclass Probe(Document):\n    gate = anyone\n    size: int = sizes.SIZE\n"
    files = {"probe/__init__.py": HEAD + main, "probe/sizes.py": "SIZE = 1", "probe/sizes/__init__.py": "SIZE = 2"}
    load(written(files) / "probe").simulate(by=ANN)


VERSION_1 = """
from enum import Enum

class Colour(Enum):
    RED = "red"
    BLUE = "blue"

class Row(Record):
    left: int = 1
    right: int = 2

class Tag(Record):
    name: str
    uses: int = 0

class Shelf(Document, version=1):
    gate = anyone
    first: int = 1
    second: int = 2
    row: Row = field.public(Row())
    rows: Table[Row] = field.public()
    tags: Table[Tag] = field.public(key="name")
    colour: Colour = Colour.RED
    counts: dict[Colour, int] = {}
    log: list[str] = field.public()

    @on.construct
    def fill(self, ctx: Command) -> None:
        self.rows.put(Row())
        self.tags.put(Tag("a"))
        self.counts = {Colour.RED: 1, Colour.BLUE: 2}

    @on.message
    def show(self, ctx: Command) -> str:
        return str([self.first, self.second, self.row.left, self.row.right, len(self.rows), len(self.counts), self.log])
"""
HOOK = """
    @on.upgrade(since=1)
    def migrate(self, ctx: Command, before: Before) -> None:
"""
UPGRADES = {
    "swapped fields": {"first: int = 1": 'first: int = field.public(1, was="second")', "second: int = 2": "other: int = 0"},
    "swapped fields of a record": {
        "left: int = 1": 'left: int = field.public(1, was="right")',
        "right: int = 2": "other: int = 0",
    },
    "classes in before": {HOOK: "        self.log.append(str([before.colour == Colour.RED, isinstance(before.row, Row)]))"},
    "a table from before": {
        HOOK: "        self.tags = before.tags\n        self.tags['a'].uses = 5\n        self.log.append(str(before.tags))"
    },
    "a wider type": {
        "left: int = 1": "left: float = 1.0",
        HOOK: "        self.log.append(str(self.row.left))\n        self.rows = []",
    },
    "merged keys": {
        'RED = "red"\n    BLUE = "blue"': 'RED = "red"\n    BLUE = "red"',
        HOOK: "        self.log.append(str(len(before.counts)))\n        self.counts = {}\n        self.colour = Colour.RED",
    },
}


@pytest.mark.parametrize("upgrade", UPGRADES)
def probe_upgrade(upgrade):
    document, ann = start(VERSION_1)
    source = "from cluster import Before" + VERSION_1.replace("version=1", "version=2")
    for old, new in UPGRADES[upgrade].items():
        source = f"{source}{HOOK}{new}\n" if old is HOOK else source.replace(old, new)
    source = source.replace("self.second, ", "").replace("self.row.right, ", "")
    document.deploy(program(source))
    attempt(ann.show)


@releases(4, 5)
def probe_record_hook_beyond_the_budget():
    document, ann = start(VERSION_1)
    hook = """
    @on.upgrade(since=1, record=Row)
    def convert(self, ctx: Command, before: Before) -> Row:
        return Row(len(("a" * 64_000).strip("b" * 70_000)) * "x")
    """
    source = VERSION_1.replace("version=1", "version=2").replace("left: int = 1", 'left: str = ""')
    document.deploy(program(f"from cluster import Before{source}{hook}"))
    with suppress(ClusterError):
        ann.show()


@releases(5, 8)
def probe_every_format_in_one_history():
    pins = [*range(1, RELEASE + 1), None, 3]
    versions = [program(VERSION_1.replace("version=1", f"version={number}"), pin=pin) for number, pin in enumerate(pins, 1)]
    document = versions[0].simulate(by=ANN)
    for version in versions:
        document.deploy(version)
        document.visitor(ANN).show()


@releases(7)
def probe_claims_after_an_upgrade():
    source = """
        from cluster import Identity

        class Desk(Document, version=1):
            gate = anyone
            visits: int = 0

            @on.identify
            def admit(self, ctx: Command, user: Identity) -> None:
                self.visits += 1
        """
    document, ann = start(source)
    issued = document.now
    ann.identify(email="ann@example.com", issued=issued)
    document.deploy(program(source.replace("version=1", "version=2")))
    ann.identify(email="ann@example.com", issued=issued)
