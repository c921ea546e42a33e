"""Tests which fields an upgrade hook counts as converting."""

from textwrap import indent

import pytest

from cluster.documents.deploy.checks.conversions import find_conversions
from tests.documents.conftest import loaded

SHOP = """import bisect
from dataclasses import replace
from datetime import timedelta
from moot import Before, Command, Document, Record, anyone, field, on

def scale(shop):
    shop.total *= 100

def empty(values):
    values.clear()

class Order(Record):
    name: str = field.public("")
    price: int = field.public(0)

class Shop(Document, version={version}):
    gate = anyone
    total: int = field.public(0)
    sizes: list[int] = field.public()
    orders: list[Order] = field.public()

    @on.alarm
    def tick(self, ctx: Command) -> None:
        self.total += 1

    def reset(self) -> None:
        self.total = 0
"""
ADDED = "    added: int = field.public(0)\n    names: list[str] = field.public()\n"
EVERY_FIELD = "total sizes orders Order.name Order.price"


def converted(signature, body):
    hook = indent(f"{signature}\n{indent(body, '    ')}\n", "    ")
    found = find_conversions(loaded(SHOP.format(version=1)), loaded(SHOP.format(version=2) + ADDED + hook))
    return {each.field for each in found}


@pytest.mark.parametrize(
    ("body", "fields"),
    [
        ("self.added = before.total * 100 + self.total", ""),
        ("self.added = sum(order.price for order in self.orders) + len(self.sizes)", ""),
        ("for order in self.orders:\n    self.names.append(order.name.lower())", ""),
        ("ctx.every(timedelta(days=1), self.tick)", ""),
        ("self.total = before.total * 100", "total"),
        ("self.reset()", "total"),
        ("self.sizes[0] *= 100", "sizes"),
        ("self.sizes.reverse()", "sizes"),
        ("sizes = self.sizes\nsizes += [1]", "sizes"),
        ("bisect.insort(self.sizes, self.total)", "sizes"),
        ("empty(self.sizes)", "sizes"),
        ("list(map(empty, [self.sizes]))", "sizes"),
        ("for order in self.orders:\n    order.price *= 100", "Order.price"),
        ("scale(self)", EVERY_FIELD),
    ],
)
def test_a_hook_converts_the_kept_fields_that_it_may_write(body, fields):
    signature = "@on.upgrade(since=1)\ndef migrate(self, ctx: Command, before: Before) -> None:"
    assert converted(signature, body) == set(fields.split())


@pytest.mark.parametrize(
    ("body", "fields"),
    [
        ("return Order(before.name, price=before.price)", ""),
        ("return Order(before.name, before.price * 100)", "Order.price"),
        ("return Order(price=before.price)", "Order.name"),
        ("return replace(before, price=1)", "Order.price"),
        ("self.total += 1\nreturn replace(before)", "total"),
        ("made = Order(before.name, before.price)\nreturn made", "Order.name Order.price"),
    ],
)
def test_the_hook_of_a_record_converts_the_fields_that_it_does_not_copy(body, fields):
    signature = "@on.upgrade(since=1, record=Order)\ndef migrate(self, ctx: Command, before: Before) -> Order:"
    assert converted(signature, body) == set(fields.split())
