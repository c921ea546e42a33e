"""Tests that the hooks of a record run exactly once for all input, and never for a stored value."""

from datetime import timedelta

import pytest

from cluster import BadRequest
from cluster.errors import HandlerFailed, InvalidArguments, InvalidBundle, InvalidPayload, PermissionDenied
from cluster.simulate import load
from tests.stored_bundles import simulate_stored

ANN = "ann@acme"
HEAD = """
from datetime import timedelta
from typing import NamedTuple
from moot import Command, Document, Maybe, Presence, Principal, Record, Refused, Request, anyone, field, on, read
"""
SOURCE = """
class Unlucky(Refused):
    pass

class Price(Record):
    amount: int

    def __post_init__(self) -> None:
        if self.amount < 0:
            raise ValueError("it is negative")
        if self.amount == 13:
            raise Unlucky("not 13")
        assert self.amount != 14
        while self.amount == 15:
            pass
        self.amount = self.amount * 100 // (self.amount != 16)

class Cart(Record):
    prices: dict[str, list[Price | None]]
    more: "Cart | None" = None
    total: int = 0

    def __init__(self, prices: dict, more: "Cart | None" = None, total: int = 0) -> None:
        own = sum(price.amount for row in prices.values() for price in row if price is not None)
        super().__init__(prices, more, own + (0 if more is None else more.total))

class Till(Document):
    gate = anyone
    seen: list[int] = field.public()
    carts: list[Cart] = field.public()
    here: Presence[Price] = field.public()

    @read.policy
    def is_ann(self, who: Principal) -> bool:
        return who.agent != "eve"

    @on.construct
    def open(self, ctx: Command, price: Price | None = None) -> None:
        if price is not None:
            self.seen.append(price.amount)

    @on.message(allow=is_ann)
    def pay(self, ctx: Command, price: Price) -> None:
        self.seen.append(price.amount)

    @on.message
    def fill(self, ctx: Command, carts: list[Cart]) -> None:
        self.carts = carts

    @on.message
    def change(self, ctx: Command) -> None:
        self.carts[0].more.total += 1

    @on.http("/pay")
    def post(self, ctx: Command, request: Request) -> None:
        self.seen.append(request.json(list[Price])[0].amount)

    @on.message
    def question(self, ctx: Command) -> None:
        ctx.ask(ctx.sender, "", then=self.answered, within=timedelta(days=1))

    @on.answer
    def answered(self, ctx: Command, price: Maybe[Price]) -> None:
        self.seen.append(price.value.amount)

    @on.message
    def haggle(self, ctx: Command) -> None:
        ctx.start(self.bargain)

    async def bargain(self, ctx: Command) -> None:
        price = (await ctx.ask(ctx.sender, "", Price, within=timedelta(days=1))).value
        await ctx.sleep(timedelta(hours=1))
        self.seen.append(price.amount)

    @on.message
    def later(self, ctx: Command, price: Price) -> None:
        ctx.after(timedelta(hours=1), self.ring, price)

    @on.alarm
    def ring(self, ctx: Command, price: Price) -> None:
        self.seen.append(price.amount)

    @on.message
    def forward(self, ctx: Command, amount: int) -> None:
        price = Price(0)
        price.amount = amount
        ctx.send(Till.pay, "other", price, then=self.concluded)

    @on.answer
    def concluded(self, ctx: Command, result: Maybe[None]) -> None:
        self.seen.append(len(ctx.refused))

    @read.view
    def quote(self, *, price: Price) -> int:
        return price.amount
"""


def loaded(folder, source=SOURCE):
    (folder / "till.py").write_text(HEAD + source)
    return load(folder / "till.py")


@pytest.fixture(scope="module")
def cls(tmp_path_factory):
    return loaded(tmp_path_factory.mktemp("till"))


@pytest.fixture
def till(cls):
    return cls.simulate(by=ANN)


def answer(ann, price, question="question"):
    if not ann.asks():
        ann.send(question)
    ann.asks()[0].answer(price)


WAYS = {
    "message": (lambda ann, price: ann.pay(price=price), "price"),
    "alarm": (lambda ann, price: ann.later(price=price), "price"),
    "body": (lambda ann, price: ann.http.post("/pay", json=[price]), "the body"),
    "answer": (answer, "price"),
    "flow": (lambda ann, price: answer(ann, price, "haggle"), "value"),
}


@pytest.mark.parametrize(("send", "name"), WAYS.values(), ids=WAYS)
def test_a_hook_runs_once_for_input_and_never_for_a_stored_value(till, send, name):
    ann = till.visitor(ANN)
    with pytest.raises(BadRequest, match=f"^{name} is invalid: it is negative$"):
        send(ann, {"amount": -1})
    with pytest.raises(Exception, match=r"^not 13$"):
        send(ann, {"amount": 13})
    send(ann, {"amount": 2})
    till.restart()
    till.advance(timedelta(hours=2))
    assert (till.state["seen"], till.errors) == ([200], [])
    assert till.replay().equal


def test_a_constructor_validates_its_arguments(cls):
    assert cls.simulate(by=ANN, price={"amount": 2}).state["seen"] == [200]
    with pytest.raises(BadRequest, match="price is invalid"):
        cls.simulate(by=ANN, price={"amount": -1})


def test_a_message_from_another_document_is_validated(cls, till):
    other = till.beside(cls, key="other")
    for amount in (-1, 2):
        till.visitor(ANN).forward(amount=amount)
    assert (till.state["seen"], other.state["seen"]) == ([len("BadRequest"), 0], [200])


def test_inner_records_come_first_and_stay_part_of_the_state(till):
    inner = {"prices": {"a": [{"amount": 1}, None]}}
    till.visitor(ANN).fill(carts=[{"prices": {"b": [{"amount": 2}]}, "more": inner, "total": 5}])
    till.visitor(ANN).change()
    till.restart()
    cart = till.state["carts"][0]
    assert (cart["total"], cart["more"]["total"], cart["prices"]) == (300, 101, {"b": [{"amount": 200}]})


def test_a_hook_follows_the_policy_and_is_metered(till):
    with pytest.raises(PermissionDenied):
        till.visitor("eve@acme").pay(price={"amount": -1})
    for amount, message in ((14, "an assertion failed"), (15, "steps")):
        with pytest.raises(Exception, match=message):
            till.visitor(ANN).pay(price={"amount": amount})
    with pytest.raises(HandlerFailed):
        till.visitor(ANN).pay(price={"amount": 16})


def test_view_arguments_are_validated(till):
    ann = till.visitor(ANN)
    assert ann.view({"quote": {"price": {"amount": 2}}})["quote"] == 200
    for read in (ann.view, ann.watch):
        with pytest.raises(InvalidArguments, match=r"quote\.price is invalid: it is negative"):
            read({"quote": {"price": {"amount": -1}}})
        with pytest.raises(Exception, match="not 13"):
            read({"quote": {"price": {"amount": 13}}})
    assert till.errors == []
    with pytest.raises(HandlerFailed):
        ann.view({"quote": {"price": {"amount": 16}}})
    assert "ZeroDivisionError" in till.errors[0]


def test_the_hooks_of_presence_and_arguments_leave_a_paused_command_intact(till):
    instance = till._instance()
    journal = instance._journal
    journal.begin(index=2)
    seen = instance.raw("seen")
    instance.presence.presented(b'{"amount":2}')
    with pytest.raises(HandlerFailed):
        instance.arguments(b'{"quote":{"price":{"amount":16}}}')
    seen.append(1)
    assert journal.commit().writes


def test_presence_is_validated(till):
    screen = till.visitor(ANN).watch()
    screen.present({"amount": 2})
    assert list(screen.view["here"].values()) == [{"amount": 200}]
    with pytest.raises(InvalidPayload, match="here is invalid: it is negative"):
        screen.present({"amount": -1})
    with pytest.raises(HandlerFailed):
        screen.present({"amount": 15})
    till.advance(timedelta(seconds=1))
    assert screen.view["here"] == {}


def test_a_repair_stores_its_values_as_given(till):
    till.repair([{"op": "add", "path": "/carts/-", "value": {"prices": {"a": [{"amount": -1}]}}}], reason="a test")
    assert till.state["carts"][0]["prices"] == {"a": [{"amount": -1}]}


def test_stored_code_runs_no_hook_in_commands(tmp_path, monkeypatch):
    simulate_stored(monkeypatch, 8)
    till = loaded(tmp_path).simulate(by=ANN)
    for way in ("message", "body", "answer"):
        WAYS[way][0](till.visitor(ANN), {"amount": -1})
    assert till.state["seen"] == [-1] * 3


@pytest.mark.parametrize(
    "declared",
    [
        "class Odd(Record):\n    cents: int\n    def __init__(self, euros: int) -> None:\n        super().__init__(euros)\n",
        "class Odd(NamedTuple):\n    cents: int\n    def __post_init__(self) -> None:\n        assert self.cents\n",
    ],
)
def test_a_constructor_that_cannot_run_is_rejected_only_for_input(tmp_path, declared):
    source = f"{declared}class Till(Document):\n    gate = anyone\n    odd: list[Odd] = field.public()\n"
    loaded(tmp_path, source)
    with pytest.raises(InvalidBundle, match="clients send Odd"):
        loaded(tmp_path, source + "    @on.message\n    def put(self, ctx: Command, odd: list[Odd]) -> None: ...\n")
