"""Probes whose results depend on the Python version in early formats, so their histories replay only on one version."""

from tests.upgrade.histories.probes.driver import evaluate, releases


def probe_builtins():
    evaluate(
        r"""
        (1).is_integer()
        Decimal('\U00011f51')
        UUID('\U00011f51' * 32).int
        repr('\U0001fae8')
        '{0:\U00011f51}'.format(1)
        '%\U00011f51d' % 1
        1 in Kind
        Point(NAN) == Point(NAN)
        isinstance(self.scores, Optional[dict])
        chr(1 << 40)
        Annotated
        str(Literal)
        date.replace
        'a\u200d'.isidentifier()
        (-1).to_bytes(0, signed=True)
        'a\nb'.splitlines(None)
        {}[1:2]
        replace(Late(), x=1)
        !raise Odd; 0
        keys = [2.0, 0.0, NAN, 1.0]; sorted(range(4), key=lambda at: keys[at])
        assert_never(5)
        'a'.encode(1)
        'a'.encode('x' * 4000)
        len('%d' % Decimal('1e6000'))
        Decimal(1) + Heavy()
        Decimal(1) * ([0] * 400)
        list[int].copy_with
        UUID(int=1).is_safe.unknown
        callable(Optional[int])
        (int | str) is (int | str)
        Slotted().name()
        """,
        module=r"""
        from dataclasses import dataclass, field as option, replace
        from datetime import date
        from decimal import Decimal
        from enum import Enum
        from typing import Annotated, Literal, Optional, assert_never
        from uuid import UUID

        NAN = float("nan")

        class Kind(Enum):
            ONE = 1

        class Odd(Refused):
            "a\tb"

        class Heavy:
            def __radd__(self, other):
                return 1

        @dataclass
        class Point:
            x: float

        @dataclass
        class Late:
            x: int = option(default=0, init=False)

        class Base:
            def name(self):
                return "base"

        @dataclass(slots=True)
        class Slotted(Base):
            def name(self):
                return super().name()
        """,
        members="scores: dict[str, int] = field.public()",
    )


@releases(2)
def probe_library():
    evaluate(
        """
        type(Optional[int]).__name__
        Optional[int].__name__
        type(int | str)
        cached_property(Optional[int]) and 0
        statistics.stdev([1.0, float('inf')])
        statistics.median([3.0, float('nan'), 1.0, 2.0, 0.0])
        statistics.median([2.0, 0.0, float('nan'), 1.0])
        Counter(a=1.0, b=float('nan'), c=3.0, d=2.0).most_common(2)
        try: OrderedDict().move_to_end(Pair(1, 2)); except KeyError as error: text = str(error.args); text
        try: OrderedDict().pop(Pair(1, 2)); except KeyError as error: text = str(error.args); text
        (Bits.A | Bits.B) is (Bits.A | Bits.B)
        Bits(8) is Bits(8)
        Bits(-9) is Bits(-9)
        list(Bits.__members__ | {'C': 1}.keys())
        """,
        module="""
        import statistics
        from collections import Counter, OrderedDict
        from enum import IntFlag
        from functools import cached_property
        from typing import NamedTuple, Optional

        class Pair(NamedTuple):
            x: int
            y: int

        class Bits(IntFlag):
            A = 1
            B = 2
        """,
    )
