"""The document type of `moot bench runaways`. Each document has one runaway bug in a handler, a view or a policy.

With step metering disabled, none of these functions terminates in a reasonable time.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator
from datetime import timedelta
from decimal import Decimal

from cluster import Command, Document, Principal, Record, Table, field, on, read

NEVER = 10**15
VICTIM = "victim@bench"
"""The principal for which the gate triggers the bug."""


class Row(Record):
    """A table row for those non-terminating functions of the benchmark that scan or write a table."""

    amount: int = 0


def spin(bug: Bug) -> None:
    while True:
        pass


def count_up(bug: Bug) -> None:
    total = 0
    for number in range(NEVER):
        total += number


def nest_loops(bug: Bug) -> None:
    for outer in range(NEVER):
        for inner in range(1000):
            divmod(outer, inner + 1)


def filter_all(bug: Bug) -> None:
    len([number for number in range(NEVER) if number < 0])


def sum_generator(bug: Bug) -> None:
    sum(number % 7 for number in range(NEVER))


def _zeros() -> Iterator[int]:
    while True:
        yield 0


def search_generator(bug: Bug) -> None:
    any(_zeros())


def _fibonacci(number: int) -> int:
    return number if number < 2 else _fibonacci(number - 1) + _fibonacci(number - 2)


def branch(bug: Bug) -> None:
    _fibonacci(45)


def catch_errors(bug: Bug) -> None:
    while True:
        try:
            int("not a number")
        except Exception:
            continue


def spin_in_finally(bug: Bug) -> None:
    try:
        spin(bug)
    finally:
        spin(bug)


def hoard_texts(bug: Bug) -> None:
    kept = []
    for number in range(NEVER):
        kept += [str(number).ljust(1000)]


def hoard_keys(bug: Bug) -> None:
    kept = {}
    for number in range(NEVER):
        kept[number] = [number] * 50


def sort_again(bug: Bug) -> None:
    while sorted(range(500), key=lambda number: -number):
        pass


def permute(bug: Bug) -> None:
    for order in itertools.permutations(range(20)):
        max(order)


def encode_again(bug: Bug) -> None:
    while str(list(range(100))).encode().hex():
        pass


def split_again(bug: Bug) -> None:
    text = "a b c " * 100
    while text:
        text = " ".join(text.split())


def converge(bug: Bug) -> None:
    while Decimal(1) / 3 * 3 != 1:
        pass


def forget_to_remove(bug: Bug) -> None:
    while len(bug.rows.values()) > 1:
        pass


def scan_again(bug: Bug) -> None:
    while not any(row.amount < 0 for row in bug.rows):
        pass


def write_field(bug: Bug) -> None:
    while True:
        bug.total += 1


def write_rows(bug: Bug) -> None:
    while True:
        for row in bug.rows:
            row.amount += 1


def push_and_pop(bug: Bug) -> None:
    while True:
        bug.numbers.append(1)
        bug.numbers.pop()


def stick_in_c(bug: Bug) -> None:
    """One call that Python cannot interrupt, and that needs no memory."""
    bug.total = int(0.5 in range(10**12))


BUGS: dict[str, Callable[[Bug], None]] = {
    "spin": spin,
    "count_up": count_up,
    "nest_loops": nest_loops,
    "filter_all": filter_all,
    "sum_generator": sum_generator,
    "search_generator": search_generator,
    "branch": branch,
    "catch_errors": catch_errors,
    "spin_in_finally": spin_in_finally,
    "hoard_texts": hoard_texts,
    "hoard_keys": hoard_keys,
    "sort_again": sort_again,
    "permute": permute,
    "encode_again": encode_again,
    "split_again": split_again,
    "converge": converge,
    "forget_to_remove": forget_to_remove,
    "scan_again": scan_again,
    "write_field": write_field,
    "write_rows": write_rows,
    "push_and_pop": push_and_pop,
    "stick_in_c": stick_in_c,
}


class Bug(Document):
    """A document that runs one non-terminating function from a chosen place in its code.

    name: a key of BUGS.
    place: where the function is called, such as "handler", "view" or "gate".
    """

    @read.gate
    def admits(self, who: Principal) -> bool:
        return str(who) != VICTIM or self.reach("gate")

    @read.policy
    def may_see(self, who: Principal) -> bool:
        return self.reach("field policy")

    @read.policy
    def may_see_row(self, row: Row, who: Principal) -> bool:
        return self.reach("row policy")

    name: str = field.private("")
    place: str = field.private("")
    total: int = field.visible(may_see, 1)
    numbers: list[int] = field.private()
    rows: Table[Row] = field.visible(may_see_row)

    def reach(self, place: str) -> bool:
        if place == self.place:
            BUGS[self.name](self)
        return True

    @on.construct
    def plant(self, ctx: Command, name: str, place: str) -> None:
        self.name, self.place = name, place
        for amount in range(10):
            self.rows.put(Row(amount))
        if place == "alarm":
            ctx.after(timedelta(milliseconds=1), self.ring)

    @on.message
    def run(self, ctx: Command) -> None:
        self.reach("handler")

    @on.alarm
    def ring(self, ctx: Command) -> None:
        self.reach("alarm")
        self.total += 1

    @read.view
    def summary(self) -> bool:
        return self.reach("view")
