"""Measures how long a non-terminating handler blocks its node, for each kind of operation: `moot bench steps`.

Each handler repeats one operation in `while True` until its step budget is exhausted. The result is the CPU time of the whole
command, including its rollback, in one process. The garbage collector is disabled, as it is while a node runs a command.

The operations are the most common ones, plus some of the slowest that `python -m tests.documents.prices.survey time` finds in
the author API. Containers have `ITEMS` items.
"""

from __future__ import annotations

import gc
import time
from collections.abc import Callable
from typing import Any, Final

import msgspec

from chaos.bench.measuring import machine
from cluster.documents.deploy import bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.runtime import Code, Invocation, Limits, Settings
from cluster.ids import DocumentId, Principal

ITEMS: Final = 1_000
BUDGET: Final = Settings().steps_max
OPERATIONS: Final = (
    "pass",
    # Writes
    "self.count = 1 - self.count",
    "self.title = 'a' if self.title == 'b' else 'b'",
    "self.price += 1",
    "self.likes.add()",
    "row.count = 1 - row.count",
    "self.rows['1'].count += 1",
    "self.numbers.append(1)",
    "self.numbers[0] += 1",
    "self.numbers.append(self.numbers.pop())",
    "self.numbers.insert(0, self.numbers.pop())",
    "self.numbers.extend(few)",
    "self.numbers = local",
    "self.numbers.reverse()",
    "self.scores['1'] += 1",
    "self.scores['1'] = self.scores.pop('1')",
    "self.scores.update(self.scores)",
    "self.tags.add(self.tags.pop())",
    "self.rows.put(Row('1', 1))",
    "self.rows.put(self.rows.pop('1'))",
    "self.notes.put(Row('a', 1))",
    "self.body.splice(5, 1, 'x')",
    "self.body.append('x')",
    # Reads of the state
    "sorted(self.numbers)",
    "-1 in self.numbers",
    "sum(self.scores.values())",
    "-1 in self.scores.values()",
    "self.rows.values()",
    "self.rows.items()",
    "self.rows.where(count=5)",
    "self.rows.find(group=5)",
    "self.rows.order_by('count')",
    "copy.deepcopy(self.scores)",
    # Values
    "Row('a', 1)",
    "Row(name='a', count=1)",
    "f'{name} has {number}'",
    "Decimal(number) / 7",
    "'%d' % huge",
    "ctx.now.strftime('%Y-%m-%d')",
    "ctx.new_id()",
    "ctx.random.integer(1, 6)",
    "sorted(few)",
    "set(few)",
    "repr(row)",
    "collections.Counter(few)",
    "statistics.stdev(few)",
    "textwrap.wrap(name)",
    "math.prod(few)",
    "dataclasses.replace(row)",
    "unique - {0}",
    "-1 in iter(range(10**12))",
    "str.maketrans(table)",
    "str.maketrans('', '', letters)",
)
SOURCE: Final = """
import collections, copy, dataclasses, math, statistics, textwrap
from decimal import Decimal
from moot import Command, Document, OrderedSet, Record, Table, Tally, Text, anyone, field, on

class Row(Record):
    name: str
    count: int
    group: int = 0

class Spender(Document):
    gate = anyone
    count: int = field.private(0)
    title: str = field.private("")
    price: Decimal = field.private(0)
    likes: Tally = field.private()
    numbers: list[int] = field.private()
    scores: dict[str, int] = field.private()
    tags: OrderedSet[int] = field.private()
    rows: Table[Row] = field.private(key="name", index=("group",))
    notes: Table[Row] = field.private()
    body: Text = field.private()

    @on.message
    def fill(self, ctx: Command, count: int) -> None:
        for number in range(count):
            self.numbers.append(number)
            self.scores[str(number)] = number
            self.tags.add(number)
            self.rows.put(Row(str(number), number, number))
            self.body.append("word ")
"""
HANDLER: Final = """
    @on.message
    def spend{place}(self, ctx: Command) -> None:
        name, number, few, local = "ann", 17, [3, 1, 2], list(self.numbers)
        row, huge = self.rows["1"], Decimal("1e600")
        unique, table = set(local), dict.fromkeys(local)
        letters = "".join(map(chr, range(len(local), 2 * len(local))))
        while True:
            {operation}
"""


def bench_steps(tell: Callable[[str], None], *, steps: int = BUDGET, only: str = "") -> dict[str, Any]:
    """Return the seconds that each operation takes to exhaust the default budget, slowest first.

    steps: the budget to run. The time is scaled to the default budget.
    only: a substring that selects operations.
    """
    chosen = [operation for operation in OPERATIONS if only in operation]
    source = SOURCE + "".join(HANDLER.format(place=place, operation=each) for place, each in enumerate(chosen))
    code = bundle.from_source(source, name="spender").encode()
    instance = BundleLoader().load(code).new(DocumentId("bench", "steps"))
    sender, limits = Principal("ann", "bench"), Limits(steps_max=steps)
    instance.run(Invocation("", b"{}", sender, 0, bytes(32), 1))
    filling = Invocation("fill", b'{"count":%d}' % ITEMS, sender, 0, bytes(32), 2)
    assert instance.run(filling).code is Code.OK
    found: list[dict[str, Any]] = []
    for place, operation in enumerate(chosen):
        tell(operation)
        spending = msgspec.structs.replace(filling, channel=f"spend{place}", payload=b"{}", index=3, limits=limits)
        gc.collect(0)  # the previous operation's garbage; a full collection would scan the whole heap each time
        gc.disable()
        try:
            began = time.process_time()
            outcome = instance.run(spending)
            took = time.process_time() - began
        finally:
            gc.enable()
        assert (outcome.code, outcome.steps >= steps) == (Code.BUDGET, True), (operation, outcome.error)
        found.append({"operation": operation, "seconds": round(took * BUDGET / steps, 3)})
    found.sort(key=lambda row: -row["seconds"])
    return {"machine": machine(), "steps": steps, "budget": BUDGET, "operations": found}
