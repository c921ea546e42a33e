"""Probes of the state's values: what they store, compute and cost."""

from tests.upgrade.histories.probes.driver import evaluate, releases

ROW = """
class Row(Record):
    key: str
    size: int = 0
"""


def probe_operators():
    evaluate(
        """
        self.scores |= {'a': 1}; self.scores['a']
        held = self.scores; held |= {'a': 1}; len(self.scores)
        self.scores | {'b': 2}
        held = self.votes; held += 2; self.votes.value
        self.numbers <= [1, 2]
        self.numbers > [1]
        self.numbers > Least()
        self.numbers >= [1]
        self.numbers + (3,)
        len(self.numbers + [0] * 400)
        self.votes + 2
        self.votes - 2
        2 - self.votes
        self.body += 'd'; self.body
        held = self.numbers; held *= 2; self.numbers
        seen = []; for number in self.numbers:;     seen.append(number);     self.numbers.clear(); seen
        self.scores['a' * 8000] = 1; 0
        self.scores.update({str(number): number for number in range(40)})
        self.numbers = [0] * 400; 0
        match self.numbers:;     case [*rest]: pass; 0
        self.numbers.extend(map(abs, range(400))); 0
        self.title = 'b' * 8000; 0
        text = Text(''); text.append('a' * 8000); 0
        self.body.edit([(0, 0, 'a')] * 10, base=1); 0
        self.grid = [[[0] for _ in range(16)]]; self.grid.append(self.grid[0]); del self.grid[0]; 0
        self.tags.isdisjoint((1,) * 400 for _ in range(2))
        self.tags.update([(1,) * 400]); 0
        self.tags.update(iter([(2,) * 400])); 0
        len(self.tags - [(1,) * 400])
        key = (1,) * 400; get = self.scores.get; get(key)
        key = (1,) * 400; fallback = 0; self.scores.get(key, fallback)
        key = (1,) * 400; other = (2,) * 400; {}.get(key, other) and 0
        self.at = ctx.now + timedelta(microseconds=1); self.at.microsecond
        self.flag = True; self.flag
        self.pair = Pair(0, 1); self.pair = Pair(0, 2); self.pair.note
        self.chain = Link(0.0); self.chain = Link(-0.0); self.chain.x
        self.nested = ((1,) * 20,) * 20; 0
        Blob(b'a', 'Text/Plain').media_type
        """,
        module="""
        import dataclasses
        from datetime import datetime
        from typing import Literal

        class Least:
            def __lt__(self, other):
                return True

        @dataclasses.dataclass(frozen=True)
        class Pair:
            x: int
            note: int = dataclasses.field(compare=False)

        @dataclasses.dataclass(frozen=True)
        class Link:
            x: float
        """,
        members="""
        numbers: list[int] = field.public([1, 2])
        scores: dict[str, int] = field.public()
        body: Text = field.public("abc")
        votes: Tally = field.public(0)
        title: str = ""
        grid: list[list[list[int]]] = []
        tags: OrderedSet[tuple[int, ...]] = field.public()
        at: datetime | None = None
        flag: Literal[1, True] = 1
        pair: Pair | None = None
        chain: Link | None = None
        nested: tuple[tuple[int, ...], ...] = ()
        """,
    )


def probe_identity():
    evaluate(
        """
        held = [1]; self.numbers = held; held.append(2); self.numbers
        row = Row('a'); self.rows.put(row); row.size = 3; self.rows['a'].size
        row = Row('a', 1); self.rows.put(row); row.size = 2; self.rows['a'].size
        self.listed = [Row('a', 7)]; row = self.listed[0]; self.rows.put(row); row.size = 8; self.rows['a'].size
        row = self.rows.put(Row('b')); self.rows.pop('b') is row
        self.listed.append(Row('a')); row = self.listed[-1]; self.listed.pop() is row
        self.named['a'] = Row('a'); row = self.named['a']; self.named.pop('a') is row
        row = Row('n'); self.named['n'] = row; row.size = 3; self.named['n'].size
        self.listed = [Row('a')]; row = self.listed[0]; self.listed.clear(); row.size = 1; row.size
        self.grid = [[1]]; line = self.grid[0]; self.grid.clear(); line.extend([2, 3]); line
        self.grid = [[1, 2]]; line = self.grid[0]; self.grid.clear(); line.reverse(); line
        self.pages['a'] = Page(Text('old')); text = self.pages['a'].text; del self.pages['a']; text.append('new')
        self.grid = [[1]]; line = self.grid[0]; self.twins = Twins(line, line); self.twins.left.append(2); self.twins
        one = Twins([1], [2]); line = one.left; self.twins = Twins(line, line); self.twins.left.append(2); self.twins
        line = [1]; self.twins = Twins(line, line); self.twins
        """,
        module=ROW
        + """
class Page(Record):
    text: Text

class Twins(Record):
    left: list[int]
    right: list[int]
""",
        members="""
        numbers: list[int] = field.public([1, 2])
        rows: Table[Row] = field.public(key="key")
        listed: list[Row] = []
        named: dict[str, Row] = {}
        pages: dict[str, Page] = {}
        grid: list[list[int]] = []
        twins: Twins | None = None
        """,
    )


def probe_tables():
    evaluate(
        """
        self.seats[ctx.sender] = 1; self.seats['ann@acme'] = 2; len(self.seats)
        self.counts[1] = 1; self.counts[1.0] = 2; self.counts
        self.places.put(Seat(ctx.sender)); self.places.remove('ann@acme'); len(self.places)
        key = 0; for _ in range(70): key = (key,); isinstance(1, list[key])
        self.cards.count(kind='a')
        card = self.cards.put(Card(Kind.A)); self.cards.name_of(card)
        self.cards.names()
        name = self.cards.names()[0]; f'{name:016x}' in self.cards
        for number in range(200): self.rows.put(Row(str(number))); self.rows.count(size=0)
        len(self.rows.values())
        del self.rows['1']; len(self.rows)
        len(self.rows.find(key='2').key)
        key = (1,) * 400; self.rows.get(name=key)
        key = (1,) * 400; Table.get(self.rows, key)
        ctx.random.choice(self.rows).key
        ctx.random.shuffle(self.places)
        self.rows.order_by((1,) * 10_001)
        self.rows.order_by(Twin())
        self.rows.remove(Row('missing')); 0
        table = self.rows; [table][0].append(Row('a')); 0
        self.rows.put(Row('a', 1.5)); 0
        Row('a' * 8000) and 0
        Row(1)
        self.cards
        """,
        module=ROW
        + """
from enum import Enum

class Kind(Enum):
    A = "a"

class Card(Record):
    kind: Kind

class Seat(Record):
    who: Principal

class Twin:
    def __repr__(self):
        return str(sum(range(100)))
""",
        members="""
        rows: Table[Row] = field.public(key="key", index=("size",))
        seats: dict[Principal, int] = {}
        counts: dict[int, int] = {}
        places: Table[Seat] = field.public(key="who")
        cards: Table[Card] = field.public()
        """,
    )


@releases(8, 8)
def probe_equal_keys_in_format_1():
    """Release 0.1.0 alone logged the stored key here. All later ones log the argument, also for code of format 1."""
    evaluate("self.rows.put(Row('a', 1)); self.rows.remove(1.0)", ROW, 'rows: Table[Row] = field.public(key="size")', pin=1)


def probe_records():
    evaluate(
        """
        Hook().size
        made = Hook(); made.twice = 8; made.size
        Bag().items
        Both().size
        replace(Hook(), size=5).size
        """,
        module="""
        from dataclasses import replace

        class Bag(Record):
            items: list[int] = field.public()

        class Hook(Record):
            size: int = 1

            def __post_init__(self):
                self.size = 2

            @property
            def twice(self):
                return 2 * self.size

            @twice.setter
            def twice(self, value):
                self.size = value // 2

        class Base(Record):
            size: int = 1

        class Left(Base):
            pass

        class Right(Base):
            size: int = 2

        class Both(Left, Right):
            pass
        """,
    )


def probe_types():
    evaluate(
        """
        Request('POST', body=b'[1,"a"]').json(tuple[int, str])
        Request('POST', body=b'"2030-01-01"').json(date)
        Request('POST', body=b'{}').json(dict[Decimal, int])
        Request('POST', body=b'{}').json(dict[UUID, int])
        Request('POST', body=b'{}').json(dict[datetime, int])
        Request('POST', body=b'{}').json(dict[timedelta, int])
        Request('POST', body=b'{}').json(dict[Literal['a'], int])
        Request('POST', body=b'{}').json(dict[tuple[int, ...], int])
        Request('POST', body=b'[]').json(OrderedSet[float])
        Request('POST', body=b'1').json(NewType('Id', int))
        Request('POST', body=b'[1]').json(NamedTuple('Point', [('x', int)]))
        Request('POST', body=b'"HALF"').json(Ratio)
        kind = Decimal; Request('POST', body=b'["1"]').json(Optional[kind])
        kind = int; Request('POST', body=b'1').json(Optional[kind])
        """,
        module="""
        from datetime import date, datetime
        from decimal import Decimal
        from enum import Enum
        from typing import Literal, NamedTuple, NewType, Optional
        from uuid import UUID

        class Ratio(Enum):
            HALF = 0.5
        """,
    )


@releases(2)
def probe_values():
    evaluate(
        """
        len(deepcopy(Bag([])).rows)
        one = Odd(1); self.odds = [one, one]; self.odds[:1] == self.odds[1:]
        self.odds.append(self.odds[0]); self.odds.count(self.odds[0])
        """,
        module=ROW
        + """
from copy import deepcopy
from typing import NamedTuple

class Bag(Record):
    rows: Table[Row]

class Odd(NamedTuple):
    x: int

    def __eq__(self, other):
        return False
""",
        members="odds: list[Odd] = []",
    )
