"""Tests that neither pending work nor an unused member of an Enum keeps a document from reverting."""

from __future__ import annotations

from datetime import timedelta

import pytest

from chaos.sim.admin_calls import call_admin
from cluster.errors import DocumentSuspended, InvalidBundle
from cluster.foundation.session.operations import Kind
from cluster.ids import Principal
from tests.simulate.conftest import Define

GOOD = """import enum
from datetime import timedelta
from moot import Command, Document, Maybe, Principal, Record, anyone, field, on

class State(enum.Enum):
    OPEN = "open"

class Order(Record):
    state: State = field.public(State.OPEN)

class Account(Document, version=1):
    gate = anyone
    balance: int = field.public(1000)
    orders: list[Order] = field.public()

    @on.alarm
    def pay_interest(self, ctx: Command) -> None:
        self.balance += 10

    @on.message
    def order(self, ctx: Command, state: State) -> None:
        self.orders.append(Order(state))

    @on.message
    def open(self, ctx: Command) -> None:
        ctx.after(timedelta(days=1), self.pay_interest)
"""
NEXT = GOOD.replace("version=1", "version=2")
FEE = """
    @on.alarm
    def take_fee(self, ctx: Command) -> None:
        self.balance -= 1
"""
WORK = {
    "take_fee": f"""        ctx.every(timedelta(seconds=1), self.take_fee, id="fee")
{FEE}""",
    "charged": """        ctx.ask(Principal("bank", "acme"), 1, self.charged, timedelta(hours=1))

    @on.answer
    def charged(self, ctx: Command, value: Maybe[int]) -> None:
        self.balance -= 1
""",
    "wait.sleep": """        ctx.start(self.charge)

    async def charge(self, ctx: Command) -> None:
        try:
            await self.wait(ctx)
        finally:
            self.balance -= 1

    async def wait(self, ctx: Command) -> None:
        await ctx.sleep(timedelta(hours=1), step="sleep")
""",
    "heard": """        ctx.send(Account.order, "other", State.OPEN, then=self.heard)

    @on.answer
    def heard(self, ctx: Command, value: Maybe[None]) -> None:
        self.balance -= 1
""",
}


@pytest.mark.parametrize("name", WORK)
def test_a_rollback_cancels_only_the_work_that_the_earlier_code_lacks(define: Define, name):
    account = define(GOOD).Account.simulate()
    account.deploy(define(NEXT + WORK[name]).Account)
    account.part()
    ann = account.visitor("ann@acme")
    ann.open()

    effects = account.rollback()
    assert name in effects.work_cancelled
    assert (effects.returns, effects.warnings) == (True, ())
    assert ann.view()["balance"] == 1000
    account.join()
    account.advance(timedelta(days=2))
    assert ann.view()["balance"] == 1010
    assert account.replay().equal


def test_a_rollback_names_no_handler_that_nothing_waits_for(define: Define):
    account = define(GOOD).Account.simulate()
    account.deploy(define(NEXT + FEE).Account)
    account.visitor("ann@acme").open()
    assert account.rollback().work_cancelled == ()


def test_a_rollback_withdraws_the_failures_of_cancelled_work(define: Define):
    account = define(GOOD).Account.simulate()
    failing = FEE.replace("-= 1", "//= 0")
    account.deploy(define(f"{NEXT}        ctx.after(timedelta(seconds=1), self.take_fee)\n{failing}").Account)
    ann = account.visitor("ann@acme")
    ann.open()
    account.advance(timedelta(seconds=2))
    assert account.node.document(account.document).failed
    assert account.rollback().work_cancelled == ("take_fee",)
    ann.view()
    assert not account.node.document(account.document).failed


def test_a_rollback_names_the_pending_calls_whose_arguments_have_changed(define: Define):
    account = define(GOOD).Account.simulate()
    changed = NEXT.replace("interest(self, ctx: Command", "interest(self, ctx: Command, rate: int = 1")
    account.deploy(define(changed).Account)
    account.visitor("ann@acme").open()
    assert account.rollback().warnings == ("pending calls of pay_interest fail if the earlier code rejects their arguments",)


KEEPS = """
    @on.message
    def begin(self, ctx: Command) -> None:
        {}

    @on.alarm
    def note(self, ctx: Command, state: State) -> None:
        self.orders.append(Order(state))

    async def wait(self, ctx: Command, state: State) -> None:
        await ctx.sleep(timedelta(hours=1), step="sleep")
        self.orders.append(Order(state))
"""


@pytest.mark.parametrize(
    ("start", "name"),
    [
        ("ctx.after(timedelta(hours=1), self.note, State.OPEN)", "calls of note"),
        ("ctx.start(self.wait, State.OPEN)", "class State"),
    ],
)
def test_a_rollback_names_the_pending_work_that_holds_an_added_member(define: Define, start, name):
    account = define(GOOD + KEEPS.format(start)).Account.simulate()
    wider = NEXT.replace('OPEN = "open"', 'OPEN = "open"\n    PAID = "paid"')
    account.deploy(define(wider + KEEPS.format(start.replace("OPEN", "PAID"))).Account)
    account.visitor("ann@acme").begin()
    effects = account.rollback()
    assert any(name in each for each in (*effects.work_cancelled, *effects.warnings))


@pytest.mark.parametrize("is_read", [True, False])
def test_a_rollback_names_the_flows_that_hold_an_argument_of_another_type(define: Define, is_read):
    flow = """        ctx.start(self.wait, None)

    async def wait(self, ctx: Command, fee: {}) -> None:
        await ctx.sleep(timedelta(hours=1), step="sleep")
        self.balance -= {}
"""
    fee = "fee or 1" if is_read else "1"
    account = define(GOOD + flow.format("int", fee)).Account.simulate()
    account.deploy(define(NEXT + flow.format("int | None", fee)).Account)
    account.visitor("ann@acme").open()
    effects = account.rollback()
    assert [each.startswith("flows suspended at wait.sleep") for each in effects.warnings] == [True] * is_read
    account.advance(timedelta(hours=2))
    assert account.state["balance"] == 999


PLAIN = GOOD.partition("    @on.alarm")[0]
BOOKS = """    @on.message
    def open(self, ctx: Command) -> None:
        ctx.start(self.book)

    async def book(self, ctx: Command) -> None:
        await ctx.all({}, step="both")
"""
ASK = 'ctx.ask(Principal("{}", "acme"), 1, int, timedelta(hours=1))'


def test_a_rollback_names_the_answers_that_the_earlier_code_could_not_undo(define: Define):
    account = define(PLAIN).Account.simulate()
    booking = PLAIN.replace("version=1", "version=2") + BOOKS.format(f"{ASK.format('hotel')}, {ASK.format('airline')}")
    account.deploy(define(booking).Account)
    ann, hotel = map(account.visitor, ("ann@acme", "hotel@acme"))
    ann.open()
    hotel.asks()[0].answer(5)

    (warning,) = account.rollback().warnings
    assert warning.startswith("documents that hold an answer to undo at book.both cannot revert")
    with pytest.raises(InvalidBundle, match="would skip the hook for version 1"):
        account.deploy(define(booking.replace("version=2", "version=3") + DOUBLES.format(1)).Account)


def with_open_undo_ask(define):
    """Return an account with version 2, whose only pending work is to have the hotel undo its answer."""
    account = define(PLAIN).Account.simulate()
    asks = f"{ASK.format('hotel')}, {ASK.format('airline')}"
    gives_up = """
    @on.message
    def begin(self, ctx: Command) -> str:
        return ctx.start(self.book)

    @on.message
    def give_up(self, ctx: Command, flow: str) -> None:
        ctx.cancel(flow)
"""
    account.deploy(define(PLAIN.replace("version=1", "version=2") + BOOKS.format(asks) + gives_up).Account)
    ann, hotel = map(account.visitor, ("ann@acme", "hotel@acme"))
    flow = ann.begin()
    hotel.asks()[0].answer(5)
    ann.give_up(flow=flow)
    assert undo_asks_of(account) == 1
    return account


def undo_asks_of(account):
    account.visitor("ann@acme").view()
    return sum(ask.is_undo for ask in account.open_asks(Principal("hotel", "acme")))


def test_an_open_undo_ask_is_pending_work_for_a_deployment(define: Define):
    account = with_open_undo_ask(define)
    third = PLAIN.replace("version=1", "version=3")
    with pytest.raises(InvalidBundle, match="undo asks are open"):
        account.deploy(define(third).Account, force=True)
    account.deploy(define(third + FEE).Account, force=True)
    assert undo_asks_of(account) == 1


def test_a_rollback_names_the_undo_asks_that_it_cancels(define: Define):
    account = with_open_undo_ask(define)
    assert account.rollback().work_cancelled == ("undo asks",)
    assert undo_asks_of(account) == 0
    assert account.replay().equal


def test_a_document_keeps_its_code_rather_than_lose_an_undo_ask_without_consent(define: Define):
    account = with_open_undo_ask(define)
    account.node.operate(Kind.SEND, "rollback", {"space": account.space, "returns": True})
    with pytest.raises(DocumentSuspended):
        account.visitor("ann@acme").view()
    assert account.node.document(account.document).instance.pending.asked


def test_a_flow_without_asks_does_not_keep_a_document_from_code_without_them(define: Define):
    account = define(PLAIN).Account.simulate()
    sleeping = PLAIN.replace("version=1", "version=2") + BOOKS.format("ctx.sleep(timedelta(hours=1))")
    account.deploy(define(sleeping).Account)
    account.visitor("ann@acme").open()
    assert account.rollback().warnings == ()
    assert account.visitor("ann@acme").view()["balance"] == 1000


PAID = NEXT.replace('OPEN = "open"', 'OPEN = "open"\n    PAID = "paid"')
DOUBLES = """
    @on.upgrade(since={})
    def double(self, ctx: Command) -> None:
        self.balance *= 2
"""


def test_only_the_documents_that_hold_an_added_member_keep_the_withdrawn_code(define: Define):
    good = define(GOOD).Account
    plain = good.simulate()
    paid = plain.beside(good, key="paid")
    plain.deploy(define(PAID.replace("    orders:", "    note: str = field.public('')\n    orders:")).Account)
    ann, bob = (each.visitor("ann@acme") for each in (plain, paid))
    ann.order(state="open")
    bob.order(state="paid")

    effects = plain.rollback()
    assert (effects.returns, effects.fields_dropped) == (True, ("note",))
    assert effects.warnings[0].startswith("documents that hold State.PAID cannot revert")
    assert ann.view() == {"balance": 1000, "orders": [{"state": "open"}]}
    with pytest.raises(DocumentSuspended, match="continues from the withdrawn code") as suspended:
        bob.view()
    assert "rollback" not in suspended.value.message

    fixed = PAID.replace("version=2", "version=3")
    with pytest.raises(InvalidBundle, match="would skip the hook for version 1"):
        plain.deploy(define(fixed + DOUBLES.format(1)).Account)
    plain.deploy(define(fixed + DOUBLES.format(2)).Account)
    assert bob.view() == {"balance": 2000, "orders": [{"state": "paid"}]}
    assert ann.view()["balance"] == 2000
    assert plain.replay().equal
    assert paid.replay().equal


def test_an_added_member_does_not_hide_a_wider_audience(define: Define):
    account = define(GOOD).Account.simulate()
    account.deploy(define(PAID.replace("list[Order] = field.public", "list[Order] = field.private")).Account)
    assert "the audience of orders grows" in account.rollback().wider_access[0]


@pytest.mark.parametrize(("added", "reverts"), [(WORK["take_fee"], True), (DOUBLES.format(1), False)], ids=["work", "hook"])
async def test_deploying_the_code_of_a_rollback_with_other_plans_does_not_change_the_rollback(define: Define, added, reverts):
    account = define(GOOD).Account.simulate()
    account.deploy(define(NEXT + added).Account)
    account.visitor("ann@acme").open()
    account.rollback()
    node = account.node
    good = node.core.metadata.space(account.space).code_hash

    async def ask(operation, timeout_ms):
        return node.exchange(operation)

    for percent in (0, 100):
        order = {"space": account.space, "bundle": node.core.code.bundles.get(good), "plan": {"percent": percent}}
        deployed = await call_admin(node.core, ask, None, "DeploySpace", **order)
        assert (deployed.changed, len(deployed.warnings)) == (False, percent < 100)
    account.visitor("ann@acme").view()
    assert (node.document(account.document).code_hash == good) == reverts
