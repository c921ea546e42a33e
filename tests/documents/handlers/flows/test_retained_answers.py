"""Tests that an answer that a flow retained after a failure is consumed before the flow can be cancelled."""

from datetime import timedelta

import pytest

from cluster.errors import HandlerFailed, HandlerRefused
from cluster.simulate import load

MINUTE = timedelta(minutes=1)
ORDER = """
from datetime import timedelta
from moot import Cancelled, Command, Document, Principal, anyone, field, on

BANK, LIMIT, DAY = Principal("bank", "acme"), timedelta(minutes=10), timedelta(days=1)

class Order(Document):
    gate = anyone
    broken: bool = field.public(True)
    said: list[str] = field.public()
    flow: str = field.private("")

    @on.message
    def begin(self, ctx: Command, how: str) -> None:
        self.flow = ctx.start(self.checkout, how)

    @on.message
    def mend(self, ctx: Command) -> None:
        self.broken = False

    @on.message
    def cancel(self, ctx: Command) -> int:
        try:
            return ctx.cancel(self.flow)
        except Exception:
            return -1

    async def checkout(self, ctx: Command, how: str) -> None:
        try:
            if how == "time limit":
                place, _ = await ctx.first(self.pay(ctx), ctx.sleep(LIMIT))
            elif how == "question as limit":
                place, _ = await ctx.first(self.pay(ctx), ctx.ask(BANK, "other", str, within=LIMIT))
            elif how == "flow as limit":
                place, _ = await ctx.first(self.nested(ctx), self.timer(ctx))
            elif how == "two payments":
                place, _ = await ctx.first(self.pay(ctx), self.pay(ctx))
            elif how == "pays and ships":
                place, _ = await ctx.first(self.ship(ctx), ctx.sleep(LIMIT))
            elif how == "all":
                receipt, place = await ctx.all(ctx.ask(BANK, "pay", str, within=DAY), self.timer(ctx))
                self.note(receipt.value)
            else:
                await ctx.all(self.pay(ctx), self.fail(ctx))
            self.said.append(f"place {place}")
        except (Cancelled, LookupError) as error:
            self.said.append(type(error).__name__)

    async def nested(self, ctx: Command) -> None:
        await ctx.all([self.pay(ctx)])

    async def ship(self, ctx: Command) -> None:
        await self.pay(ctx)
        try:
            await ctx.sleep(DAY)
        except Cancelled:
            self.said.append("refund")

    async def timer(self, ctx: Command) -> int:
        await ctx.sleep(LIMIT)
        return 0

    async def fail(self, ctx: Command) -> None:
        await ctx.sleep(LIMIT)
        raise LookupError()

    async def pay(self, ctx: Command) -> None:
        receipt = await ctx.ask(BANK, "pay", str, within=DAY)
        self.note(receipt.value)

    def note(self, receipt: str | None) -> None:
        if self.broken:
            raise ValueError("a bug")
        self.said.append(str(receipt))
"""


@pytest.fixture(scope="module")
def kind(tmp_path_factory):
    path = tmp_path_factory.mktemp("kept") / "order.py"
    path.write_text(ORDER)
    return load(path)


def paid(kind, how):
    """An order whose flow has kept the receipt r17, and its customer."""
    order = kind.simulate(by="ann@acme")
    ann = order.visitor("ann@acme")
    ann.begin(how=how)
    payment = next(ask for ask in order.visitor("bank@acme").asks() if ask.request == "pay")
    with pytest.raises(HandlerFailed, match="answer was stored"):
        payment.answer("r17")
    return order, ann


def check_ended(order, said):
    order.restart()
    order.advance(70 * MINUTE)
    assert (order.state["said"], order.flows()) == (said, [])
    assert order.replay().equal


@pytest.mark.parametrize("minutes", [11, 21], ids=["the limit is retried first", "the answer is retried first"])
@pytest.mark.parametrize(
    ("how", "said"),
    [
        ("time limit", ["r17", "place 0"]),
        ("question as limit", ["r17", "place 0"]),
        ("flow as limit", ["r17", "place 0"]),
        ("pays and ships", ["r17", "refund", "place 1"]),
    ],
)
def test_a_time_limit_waits_for_an_answer_that_arrived_in_time(kind, how, said, minutes):
    order, ann = paid(kind, how)
    order.advance(minutes * MINUTE)
    assert order.state["said"] == []
    ann.mend()
    check_ended(order, said)


def test_a_flow_that_raises_does_not_cancel_the_kept_answer_of_another(kind):
    order, ann = paid(kind, "one raises")
    order.advance(11 * MINUTE)
    ann.mend()
    check_ended(order, ["r17", "LookupError"])


@pytest.mark.parametrize(
    ("how", "count", "said"), [("time limit", 0, ["r17", "place 0"]), ("pays and ships", 1, ["r17", "refund", "Cancelled"])]
)
def test_a_cancellation_is_refused_until_the_answer_can_be_consumed(kind, how, count, said):
    order, ann = paid(kind, how)
    with pytest.raises(HandlerRefused, match=r"the code behind pay\.receipt has failed"):
        ann.cancel()
    ann.mend()
    assert ann.cancel() == count
    check_ended(order, said)


def test_an_answer_that_all_has_collected_is_kept_when_a_later_result_fails(kind):
    order = kind.simulate(by="ann@acme")
    ann = order.visitor("ann@acme")
    ann.begin(how="all")
    order.visitor("bank@acme").asks()[0].answer("r17")
    order.advance(11 * MINUTE)
    with pytest.raises(HandlerRefused):
        ann.cancel()
    ann.mend()
    check_ended(order, ["r17", "place 0"])


@pytest.mark.parametrize("how", ["two payments", "question as limit"])
def test_an_answer_that_competes_with_a_kept_one_is_refused_so_that_its_sender_can_undo_it(kind, how):
    order, ann = paid(kind, how)
    (other,) = order.visitor("bank@acme").asks()
    with pytest.raises(HandlerRefused):
        other.answer("r18")
    ann.mend()
    order.advance(MINUTE)
    assert order.state["said"] == ["r17", "place 0"]
