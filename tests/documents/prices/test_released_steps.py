"""Tests the exact steps of operations before and from the format that priced them.

Replay depends on these counts: a command that once fitted its budget must always fit, and one that did not must never.
"""

import pytest

from tests.documents.rule_cases import Cases, observed, steps_of

STEPS = {
    "copies and library functions": Cases(
        2,
        [
            ("any([1] * 400)", 107, 107),
            ("UUID('-' * 800 + '0' * 32).int", 219, 323),
            ("try: float('x' * 1000); except ValueError: pass; 0", 264, 368),
            ("try: raise ValueError('x' * 1000); except ValueError: pass; 0", 138, 138),
            ("len(repr('\xe9' * 100))", 47, 147),
            ("len(repr('e' * 100))", 47, 47),
            ("pow(3, -1, 7)", 9, 521),
            ("list(accumulate([[0] * 400] * 2, None)) and 0", 65, 165),
            ("[len(list(each)) for _, each in groupby([[0] * 400, [0] * 400, []])]", 124, 525),
            ("math.lcm(4, 6, 10)", 8, 11),
            ("text = Text(''); text.append('a' * 8000); 0", 1012, 1137),
            ("self.scores['a' * 8000] = 1; 0", 1010, 1260),
            ("self.numbers = [0] * 400; 0", 60, 222),
            ("self.title = 'b' * 8000; 0", 1009, 1259),
            ("self.grid = [[[0]]]; self.grid.append(self.grid.pop()); 0", 14, 17),
            ("self.grid = [[[0] for _ in range(16)]]; self.grid.append(self.grid[0]); del self.grid[0]; 0", 48, 87),
        ],
        module="""
        import math
        from itertools import accumulate, groupby
        from uuid import UUID
        """,
        fields="""
        numbers: list[int] = field.public([1, 2])
        scores: dict[str, int] = field.public()
        title: str = ""
        grid: list[list[list[int]]] = []
        """,
    ),
    "syntax": Cases(
        2,
        [
            ("size: int = len([1, 2, 3]); size", 12, 12),
            ("held = [0]; held[len([])]: int = 1; held", 10, 10),
            ("held = [0] * 400; 0 < len(held) < 500", 59, 59),
            ("held = [0] * 400; held == held != 0", 459, 459),
            ("held = [0] * 400; held == held", 459, 459),
            ("held = [0] * 4000; del held[0]; 0", 574, 574),
            ("len({(1,) * 400: 0})", 462, 462),
            ("held = dict.fromkeys(range(400)); len({**held})", 112, 112),
            ("len([0 for a in range(10) for b in [1, 2, 3] for c in [1]])", 140, 140),
            ("held = [0] * 400; [0, 1] == held == 0", 63, 63),
        ],
    ),
    "validation and copies of objects": Cases(
        3,
        [
            ("Row('a' * 8000) and 0", 1009, 1024),
            ("try: int('x'); except ([ValueError] * 400)[0]: pass; 0", 16, 66),
            ("deepcopy({(1,) * 400: 0}) and 0", 866, 1271),
            ("held = {1}; made = deepcopy([held, held]); made[0] is made[1]", 19, 28),
            ("for number in range(40): self.rows.put(Row(str(number))); self.rows.count(size=0)", 491, 415),
        ],
        module="from copy import deepcopy",
        fields='rows: Table[Row] = field.public(key="key", index=("size",))',
    ),
    "builtins": Cases(
        4,
        [
            ("{1}.isdisjoint(range(2, 402))", 8, 408),
            ("range(400).count(1.5)", 9, 409),
            ("len(Suit.ljust('a', 800))", 9, 109),
            ("('a' * 640).strip('b' * 640) and 0", 251, 361),
            ("kind = tuple[(1,) * 400]; kind == kind", 9, 260),
            ("date(2024, 2, 3).ctime()", 5, 45),
            ("len(html.escape([0] * 100))", 98, 236),
            ("len(html.escape(Text('a' * 800)))", 736, 736),
            ("pow(Decimal('1e800'), 2, 7)", 75, 175),
            ("Decimal('1e800') ** 2", 75, 75),
            ("held = {}; held |= [((1,) * 400, 1)]; len(held)", 65, 401),
            ("first, *rest = [0] * 400; first", 112, 112),
            ("try: Suit((1,) * 400); except ValueError: pass; 0", 191, 527),
            ("key = (1,) * 400; Mapping.get({}, key)", 58, 459),
            ("Enum('Suit', 'HEART SPADE') and 0", 8, 384),
            ("Enum('Suit', ['A', 'B']) and 0", 10, 362),
            ("len(list[int](range(400)))", 11, 61),
            ("held = [0]; held[:] = range(400); 0", 12, 61),
            ("held = [0] * 400; del held[:]; 0", 112, 112),
            ("len(400 * deque([1, 2]))", 14, 114),
            ("held = deque(); held += range(400); 0", 11, 61),
            ("399 in (n for n in range(400))", 407, 407),
            ("key = (1,) * 40; key in (n for n in range(10))", 66, 476),
            ("held = {}; held |= zip(range(400), range(400)); 0", 14, 414),
            ("match range(400):;     case [*rest]: pass; 0", 60, 60),
            ("match dict.fromkeys(range(400)):;     case {**rest}: pass; 0", 111, 111),
            ("match deque([0] * 400):;     case [*rest]: pass; 0", 112, 212),
            ("match deque([0] * 400):;     case [*_]: pass; 0", 112, 112),
        ],
        module="""
        import html
        from collections import deque
        from collections.abc import Mapping
        from datetime import date
        from decimal import Decimal
        from enum import Enum, StrEnum

        class Suit(StrEnum):
            HEART = "h"
        """,
    ),
    "state": Cases(
        4,
        [
            ("key = (1,) * 400; self.rows.get(name=key)", 59, 460),
            ("key = (1,) * 400; Table.get(self.rows, key)", 58, 459),
            ("key = (1,) * 20; get = self.scores.get; get(key)", 32, 32),
            ("len(self.numbers + [0] * 400)", 63, 113),
            ("self.body.edit([(0, 0, 'a')] * 10, base=1); 0", 16, 56),
            ("self.tags.isdisjoint((1,) * 400 for _ in range(2))", 113, 915),
            ("self.tags.update([(1,) * 400]); 0", 226, 562),
            ("self.tags.update(iter([(1,) * 400])); 0", 226, 563),
            ("len(self.tags - [(1,) * 400])", 62, 398),
            ("self.numbers.extend(range(400)); 0", 522, 522),
            ("self.heap = [(int('1000'),) for _ in range(7)]; heapq.heappop(self.heap); 0", 64, 64),
            ("self.numbers = [0] * 400; match self.numbers:;     case [*rest]: pass; 0", 224, 324),
            ("self.numbers = [0] * 400; match self.numbers:;     case [*_]: pass; 0", 224, 224),
        ],
        module="import heapq",
        fields="""
        numbers: list[int] = field.public([1, 2])
        scores: dict[str, int] = field.public()
        body: Text = field.public("abc")
        rows: Table[Row] = field.public(key="key", index=("size",))
        tags: OrderedSet[tuple[int, ...]] = field.public()
        heap: list[tuple[int, ...]] = []
        """,
    ),
    "unbound methods": Cases(
        5,
        [
            ("key = (1,) * 400; held = OrderedDict({key: 1}); OrderedDict.move_to_end(held, key)", 462, 863),
        ],
        module="from collections import OrderedDict",
    ),
    "new entries": Cases(
        6,
        [
            ("self.scores['a'] = 1; 0", 9, 11),
        ],
        fields="scores: dict[str, int] = field.public()",
    ),
}


@pytest.mark.parametrize("cases", STEPS.values(), ids=STEPS)
def test_an_operation_takes_the_steps_with_which_its_format_was_released(cases):
    assert observed(cases, steps_of) == cases.rows
