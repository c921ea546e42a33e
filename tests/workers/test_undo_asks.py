"""Tests that an answer that a flow accepted and then dropped is passed to `undo`, with its value."""

from dataclasses import dataclass
from datetime import timedelta

import pytest
from moot.workers import Ask, worker

from cluster.simulate import load
from tests.workers.parcels import Receipt

BANK, MINUTE = "bank@acme", timedelta(minutes=1)
TRIP = """
from datetime import timedelta
from moot import Command, Document, Principal, Record, anyone, field, on

BANK, LIMIT, DAY = Principal("bank", "acme"), timedelta(minutes=10), timedelta(days=1)

class Receipt(Record):
    number: str

class Trip(Document):
    gate = anyone
    said: list[str] = field.public()
    flow: str = field.public("")

    @on.delete
    def may_delete(self, ctx: Command) -> bool:
        return True

    @on.message
    def cancel(self, ctx: Command) -> None:
        ctx.cancel(self.flow)

    @on.message
    def begin(self, ctx: Command, how: str) -> None:
        self.flow = ctx.start(self.run, how)

    async def run(self, ctx: Command, how: str) -> None:
        if how == "time limit":
            await ctx.first(self.book(ctx, how), ctx.sleep(LIMIT))
        elif how == "bug":
            await ctx.ask(BANK, 5, Receipt, within=DAY)
            raise ValueError("a bug")
        else:
            try:
                await self.book(ctx, how)
            except LookupError:
                pass

    async def book(self, ctx: Command, how: str) -> None:
        receipt, _ = await ctx.all(ctx.ask(BANK, 5, Receipt, within=DAY), self.reserve(ctx, how))
        self.said.append(receipt.value.number)

    async def reserve(self, ctx: Command, how: str) -> None:
        await ctx.sleep(2 * LIMIT)
        if how == "raises":
            raise LookupError()
"""


@pytest.fixture(scope="module")
def kind(tmp_path_factory):
    path = tmp_path_factory.mktemp("undo") / "trip.py"
    path.write_text(TRIP)
    return load(path)


def bank(failures=0):
    """A function, the ids of the asks for which it ran, and the arguments of the calls of its `undo`."""
    charged, undone = [], []

    @worker(BANK)
    async def charge(cents, ask: Ask) -> Receipt:  # without an annotation, it would take any request
        charged.append(ask.id)
        return Receipt("r17")

    @charge.undo
    async def refund(receipt, cents, ask):
        undone.append((receipt, cents, ask.id))
        if len(undone) <= failures:
            raise ConnectionError

    return charge, charged, undone


def begun(kind, how, *functions):
    trip = kind.simulate()
    if functions:
        trip.workers(*functions)
    trip.visitor("ann@acme").begin(how=how)
    trip.restart()
    return trip


def stop(trip):
    trip.repair([{"op": "remove", "path": f"/-flows/{trip.state['flow']}"}], reason="a test")


def cancel(trip):
    trip.visitor("ann@acme").cancel()


@pytest.mark.parametrize(("how", "end"), [("time limit", None), ("raises", None), ("", cancel), ("", stop), ("bug", stop)])
def test_a_dropped_answer_is_undone_until_that_succeeds(kind, how, end):
    charge, charged, undone = bank(failures=1)
    trip = begun(kind, how, charge)
    assert (len(charged), undone) == (1, [])
    if end is not None:
        end(trip)
    trip.advance(60 * MINUTE)
    assert (len(charged), trip.state["said"]) == (1, [])
    assert undone == 2 * [(Receipt("r17"), 5, charged[0])]
    assert trip.replay().equal


def test_a_consumed_answer_is_neither_undone_nor_reported(kind):
    charge, _, undone = bank()
    trip = begun(kind, "", charge)
    trip.advance(60 * MINUTE)
    assert (trip.state["said"], undone) == (["r17"], [])
    trip.visitor("ann@acme").delete()
    assert trip.errors == []


def test_undo_gets_a_class_that_documents_do_not_know(kind):
    @dataclass
    class Slip:
        number: str

    undone = []

    @worker(BANK)
    async def charge(cents: int) -> Slip:
        return Slip("r17")

    charge.undo(lambda slip, cents, ask: undone.append(slip))
    cancel(begun(kind, "", charge))
    assert undone == [Slip("r17")]


def test_a_function_without_undo_closes_the_undo_ask(kind):
    charge, charged, _ = bank()
    charge.undoes = None
    trip = begun(kind, "", charge)
    cancel(trip)
    trip.advance(60 * MINUTE)
    trip.visitor("ann@acme").delete()
    assert (len(charged), trip.errors) == (1, [])


@pytest.mark.parametrize(("cancels", "days", "reports"), [(False, 0, 1), (True, 6, 1), (True, 8, 0)])
def test_a_person_sees_no_undo_ask_and_deletion_reports_what_nothing_undoes(kind, cancels, days, reports):
    trip = begun(kind, "")
    (ask,) = trip.visitor(BANK).asks()
    ask.answer({"number": "r17"})
    if cancels:
        cancel(trip)
    trip.advance(timedelta(days=days))
    assert trip.visitor(BANK).asks() == []
    trip.visitor("ann@acme").delete()
    assert [f"will not be undone: {ask.id} of {BANK}" in error for error in trip.errors] == reports * [True]


def test_an_undo_ask_survives_new_code(kind, tmp_path):
    trip = begun(kind, "")
    (ask,) = trip.visitor(BANK).asks()
    ask.answer({"number": "r17"})
    cancel(trip)
    (tmp_path / "trip.py").write_text(TRIP.replace("receipt", "paid"))
    trip.deploy(load(tmp_path / "trip.py"))
    charge, charged, undone = bank()
    trip.workers(charge)
    trip.advance(MINUTE)
    assert (charged, undone, trip.errors) == ([], [(Receipt("r17"), 5, ask.id)], [])
