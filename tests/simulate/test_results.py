"""Tests that another document's result reaches the `then` handler or the flow that awaits it."""

from __future__ import annotations

from datetime import timedelta

import pytest

from tests.simulate.conftest import Define

TILL = """
from cluster import Command, Document, Maybe, Record, anyone, field, on

class Receipt(Record):
    number: int

class Till(Document, space="tills", version=1):
    gate = anyone
    paid: int = field.public(0)

    @on.message
    def pay(self, ctx: Command) -> Receipt:
        self.paid += 1
        return Receipt(7)

class Buyer(Document, space="buyers"):
    gate = anyone
    receipts: list[int] = field.public()

    @on.message
    def with_handler(self, ctx: Command) -> None:
        ctx.send(Till.pay, "till", then=self.paid)

    @on.answer
    def paid(self, ctx: Command, receipt: Maybe[Receipt]) -> None:
        self.receipts.append(receipt.value.number)

    @on.message
    def with_flow(self, ctx: Command) -> None:
        ctx.start(self.buy)

    async def buy(self, ctx: Command) -> None:
        receipt = await ctx.send(Till.pay, "till")
        self.receipts.append(receipt.value.number)
"""


def with_shop(declared: str) -> str:
    """The source with receipts that have one more field."""
    return TILL.replace("number: int\n", f"number: int\n    shop: str = {declared}\n").replace("Receipt(7)", 'Receipt(7, "A")')


@pytest.mark.parametrize("way", ["with_handler", "with_flow"])
def test_a_result_with_a_new_field_reaches_code_that_does_not_know_it(define: Define, way: str) -> None:
    first = define(TILL)
    buyer = first.Buyer.simulate()
    till = buyer.beside(first.Till, key="till")
    till.deploy(define(with_shop('""').replace("version=1", "version=2")).Till)
    buyer.visitor("ann@acme").send(way)
    buyer.advance(timedelta(seconds=1))
    assert (buyer.errors, buyer.state["receipts"]) == ([], [7])
    assert buyer.replay().equal


def test_a_private_field_of_a_result_has_its_default(define: Define) -> None:
    code = define(with_shop('field.private("")').replace("receipt.value.number", "len(receipt.value.shop)"))
    buyer = code.Buyer.simulate()
    buyer.beside(code.Till, key="till")
    buyer.visitor("ann@acme").send("with_handler")
    buyer.advance(timedelta(seconds=1))
    assert (buyer.errors, buyer.state["receipts"]) == ([], [0])
