"""Probes of Python's syntax, builtins and library."""

from tests.upgrade.histories.probes.driver import evaluate, releases


def probe_builtins():
    evaluate(
        r"""
        int(5, 10)
        int(text='5')
        int(value='5')
        str(5, 'utf-8')
        str(b'a', 'utf-8')
        str(value=5)
        bytes([97], 'utf-8')
        bytes('a', 'utf-8', 'strict')
        list(zip(iter('a'), iter('bc'), strict=True))
        rest = iter([1, 2]); any(rest); list(rest)
        any([1] * 400)
        list(iter([0, 1, 2].pop, 0))
        print(1, 2, sep=None, end=None)
        isinstance(self.scores, dict | list)
        isinstance(self.scores, dict)
        match self.scores:;     case dict(): return 'dict'; 'other'
        isinstance(Text('a'), str | int)
        round(2.675, ndigits=2)
        round(2.675, digits=2)
        b'ab'.hex(sep='-')
        list(enumerate(iterable='a'))
        'a'.join(items=['b', 'c'])
        '\xe9'.encode('latin-1')
        'a'.encode('utf-8', 5)
        b'\xe9'.decode('latin-1')
        held = {}; held.update(Keys()); held
        held = {}; held |= [((1,) * 400, 1)]; len(held)
        held = {}; held |= zip(range(400), range(400)); 0
        held = Operand(); held -= [0] * 400; held
        {'a': 1}.keys() == {'a'}
        {'a'} == {'a': 1}.keys()
        self.scores['a'] = 1; self.scores.keys() & {'a'} == {'a'}
        self.scores.keys() - ['b'] * 40
        ['a', 'b'] - self.scores.keys()
        ['a', 'b'] - {'a': 0}.keys()
        one = (1, [0][0]); other = (1, [0][0]); one is other
        one = 'a' * 4000; one is one
        one = [1]; other = [1]; one is other
        ctx.sender == 'ann@acme', 'ann@acme' in {ctx.sender: 1}
        bool(Maybe(0, True))
        held = None; for _ in range(50): held = Maybe(held, True); bool(held)
        {1}.isdisjoint(range(2, 402))
        range(400).count(1.5)
        ('a' * 640).strip('b' * 640) and 0
        first, *rest = [0] * 400; first
        held = [0]; held[:] = range(400); 0
        held = [0]; held[:] = iter(range(400)); 0
        399 in (n for n in range(400))
        399 in iter(range(400))
        key = (1,) * 40; key in (n for n in range(10))
        match range(400):;     case [*rest]: pass; 0
        match dict.fromkeys(range(400)):;     case {**rest}: pass; 0
        best = [0, 0]; best[max(*[0, 1])] = 5; best
        try: int('x'); except ([ValueError] * 400)[0]: pass; 0
        held = {}; for _ in range(70): held = (held or 0,); len(OrderedSet([held]))
        """,
        module="""
        class Keys:
            def keys(self):
                return ["ab"]

            def __getitem__(self, key):
                return ["xy"][0 if key == "ab" else key]

        class Operand:
            def __sub__(self, other):
                return 1
        """,
        members="scores: dict[str, int] = field.public()",
    )


def probe_numbers():
    evaluate(
        """
        10 ** -23
        1.05 ** 10
        32.0 ** 0.4
        pow(3, -1, 7)
        Decimal(4) ** Decimal('0.5')
        2 ** Decimal(2)
        pow(Decimal(4), 2, 7)
        pow(Decimal(4), 2, Decimal(7))
        pow(Decimal('1e800'), 2, 7)
        Decimal('1e800') ** 2
        sum([Huge()])
        (1 + Decimal(2), 1 + 0.5)
        math.perm(4)
        math.lcm(4, 6, 10)
        math.lcm(2 ** 2000, 3 ** 1200) and 0
        math.prod(items=[2, 3])
        list(accumulate([[0] * 400] * 2, None)) and 0
        [len(list(each)) for _, each in groupby([[0] * 400, [0] * 400, []])]
        UUID('-' * 800 + '0' * 32).int
        try: float('x' * 1000); except ValueError: pass; 0
        len('%d' % Decimal('1e4000'))
        date(2024, 2, 3).timetuple()[7]
        date.replace(date(2024, 2, 3), day=1)
        len(html.escape([0] * 100))
        made = partial(len); made.name = 'a'; made.name
        [ctx.now][0].ctime and 0
        Price is Decimal, Price
        library = math; library.log(1)
        library = cluster; library.Cancelled
        library = cluster; library.Context
        library = cluster; library.Identity
        read.view(5)
        !('a' * 64_000).strip('b' * 70_000) and 0
        ctx.random.choices(range(5_000_000), [1])
        len(ctx.random.bytes(-1))
        ctx.random.choice(OrderedSet(['only']))
        ctx.random.choice(OrderedSet(range(200)))
        ctx.random.shuffle(OrderedSet())
        ctx.random.choices('ab', k=-1000)
        ctx.random.randint(3, 3)
        ctx.key
        """,
        module="""
        import cluster, html, math
        from datetime import date
        from decimal import Decimal
        from functools import partial
        from itertools import accumulate, groupby
        from uuid import UUID

        Price = Decimal

        class Huge:
            def __radd__(self, other):
                return "text"
        """,
    )


def probe_texts():
    evaluate(
        r"""
        f'{ACCENT!a}'
        f'{Own()}'
        '%s, %r!' % (Own(), 'a')
        '%s' % Own()
        '%s' % 5, '%s' % ('a' * 800)
        Suit.HEART
        Named.ONE
        '%s' % Suit.HEART
        f'{Named.ONE:>3} {Rank.ONE:03d} {Suit.HEART:>2}'
        f'{ctx.sender:>10}'
        Point(1, 2)
        Empty()
        repr(self.body)
        self.votes
        range(3)
        map(str, [])
        len(repr(ACCENT * 100))
        ValueError('x')
        try: {}['x']; except KeyError as error: text = str(error.args); text
        raise KeyError('a'); 0
        raise UnicodeEncodeError('ascii', 'a', 0, 1, 'bad'); 0
        str(Poor(5))
        !raise Poor(5); 0
        !raise Plain('a', 2); 0
        !raise Plain; 0
        !raise Worded(5); 0
        try: raise Plain; except Refused: pass; 'went on'
        raise Cold; 0
        [1].index(('secret',))
        !error = ValueError(1); for _ in range(100): error = ValueError(error); error
        !box = 0; for _ in range(12): box = Box([[[[[[[[[[box]]]]]]]]]]); len(repr(box))
        Principal.parse(Box(1))
        Secret(4711)
        """,
        module="""
        import dataclasses
        from enum import Enum, IntEnum

        ACCENT = "\\xe9"

        class Suit(str, Enum):
            HEART = "h"

        class Rank(IntEnum):
            ONE = 1

        class Named(IntEnum):
            ONE = 1

            def __str__(self):
                return "one"

        class Own:
            def __format__(self, spec):
                return "format"

            def __str__(self):
                return "str"

        class Box:
            def __init__(self, item):
                self.item = item

            def __repr__(self):
                return repr(self.item)

        @dataclasses.dataclass
        class Point:
            x: int
            y: int = dataclasses.field(repr=False)

        @dataclasses.dataclass
        class Empty:
            pass

        @dataclasses.dataclass(frozen=True)
        class Cold(Exception):
            pass

        class Plain(Refused):
            "Not today."

        class Poor(Refused):
            def __init__(self, cents: int) -> None:
                super().__init__(cents)

        class Worded(Refused):
            def __init__(self, cents: int) -> None:
                super().__init__(f"{cents} are missing")

        class Secret(Record):
            pin: int = field.private(0)
        """,
        members="""
        body: Text = field.public("abc")
        votes: Tally = field.public(0)
        """,
    )


def probe_classes():
    evaluate(
        """
        Point(0.0) == Point(0.0)
        Nothing() is Nothing()
        Kind.ONE in Kind
        member = Kind.ONE; member.label = 'a'; 0
        replace(Frozen(1), x=2).x
        len(Suit.ljust('a', 800))
        Suit.ljust
        try: Suit((1,) * 400); except ValueError: pass; 0
        Enum('Suit', 'HEART SPADE') and 0
        Enum('Suit', iter('ABCDEFGHIJKLMNOPQRSTUVWXYZ')) and 0
        len(list[int](range(400)))
        kind = tuple[(1,) * 400]; kind == kind
        list[len([0] * 400)] and 0
        key = (1,) * 400; Mapping.get({}, key)
        dataclass(Late) and 0
        total_ordering(Ordered) and 0
        """,
        module="""
        from collections.abc import Mapping
        from dataclasses import dataclass, replace
        from enum import Enum, StrEnum
        from functools import total_ordering

        class Kind(Enum):
            ONE = 1

        class Suit(StrEnum):
            HEART = "h"

        class Late:
            pass

        class Ordered:
            def __lt__(self, other):
                return True

        @dataclass
        class Point:
            x: float

        @dataclass(frozen=True)
        class Frozen:
            x: int

        @dataclass(frozen=True)
        class Nothing:
            pass
        """,
    )


@releases(2)
def probe_library():
    evaluate(
        """
        deepcopy({(1,) * 400: 0}) and 0
        held = {1}; made = deepcopy([held, held]); made[0] is made[1]
        one = Loose(1); deepcopy(one) is one
        deepcopy(Blob(b'a', 'text/plain')).size
        deepcopy(OrderedSet([1]))
        len(400 * deque([1, 2]))
        held = deque(); held += range(400); 0
        match deque([0] * 400):;     case [*rest]: pass; 0
        key = (1,) * 400; held = OrderedDict({key: 1}); OrderedDict.move_to_end(held, key)
        key = (1,) * 400; held = OrderedDict({key: 1}); held.move_to_end(key)
        len(typing.Deque(range(400)))
        len(deque([0] * 400) + deque([0] * 400))
        deque([1]).index((1,) * 400)
        key = (1,) * 400; operator.attrgetter('get')(Table)(self.rows, key)
        Counter(a=1, b=3).most_common(1)
        statistics.median([3, 1, 2])
        Cached(1).twice + Cached(1).twice
        one = Fixed((1,) * 40); deepcopy([one, one]) and 0
        one = Fixed((1,) * 40); Holder(one).size + Holder(Fixed((1,) * 40)).size
        operator.attrgetter('append')(list)(LIMITS, 2)
        list.append(LIMITS, 2)
        list.reverse(LIMITS)
        dict.pop(NAMES, 'missing', None)
        match OrderedDict:;     case object(clear=clear): return 'matched'; 0
        kind = type(set()); kind.discard(SET, 7)
        Growing()()
        list(reversed(Backwards()))
        len(str.maketrans('a' * 400, 'b' * 400))
        date(2024, 2, 3).ctime()
        date.replace.__name__
        Pair(1)._replace(x=2)
        self.heap = [(int('1000'),) * 20 for _ in range(7)]; heapq.heappop(self.heap); 0
        str(PermissionError(1, Loose(1)))
        out = io.StringIO(); print(1, 2, file=out); out.getvalue()
        len(quote([0] * 100))
        InvalidName([0] * 100) and 0
        InvalidName('a').args
        """,
        module="""
        import heapq, io, operator, statistics, typing
        from collections import Counter, OrderedDict, deque
        from copy import deepcopy
        from dataclasses import dataclass
        from datetime import date
        from functools import cached_property
        from typing import NamedTuple
        from urllib.parse import quote
        from msgspec import Struct
        from cluster import InvalidName

        LIMITS = [1]
        NAMES = {"a": 1}
        SET = {1}

        class Row(Record):
            n: int

        class Loose(Struct):
            x: int

        class Pair(NamedTuple):
            x: int

        @dataclass(frozen=True)
        class Cached:
            x: int

            @cached_property
            def twice(self):
                return sum([self.x, self.x])

        class Fixed(Struct, frozen=True):
            x: tuple[int, ...]

        @dataclass(frozen=True)
        class Holder:
            fixed: Fixed

            @cached_property
            def size(self):
                return sum(self.fixed.x)

        class Backwards:
            def __reversed__(self):
                return iter("ba")

        class Growing:
            def __call__(self, seen="a".split()):
                seen.append("b")
                return seen.pop()
        """,
        members="heap: list[tuple[int, ...]] = []\nrows: Table[Row] = field.public()",
    )


@releases(3, 3)
def probe_simulation():
    evaluate("Probe.simulate(now=1)")


@releases(8, 8)
def probe_newer_options_in_format_6():
    evaluate(
        """
        link(Probe.size, key=lambda self: 'a', stale_ok=True) and 0
        measure.index(scope='a', allow=anyone) and 0
        measure.index(words='text', ranked=True) and 0
        measure.count(scope='a', allow=anyone) and 0
        read.policy(shared_with='other') and 0
        read.policy_of(Probe.sees, key='org') and 0
        """,
        module="from moot import link, measure",
        members="""
        @read.export
        def size(self) -> int:
            return 0

        @read.policy
        def sees(self, who: Principal) -> bool:
            return True
        """,
        pin=6,
    )


@releases(2)
def probe_dotted_import():
    evaluate("collections.Counter('a')['a']", module="import collections.abc")
