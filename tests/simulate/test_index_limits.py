"""Tests that an index limit fails only a client's write, and that earlier formats keep their results."""

from contextlib import suppress
from datetime import timedelta

import pytest

from cluster.documents.deploy.bundle import FORMAT
from cluster.documents.stored_formats.rules import CLIENT_INDEX_LIMITS
from cluster.errors import BudgetExceeded
from cluster.simulate import load
from tests.stored_bundles import simulate_stored

SOURCE = """
from datetime import timedelta
from moot import Aggregate, Command, Document, Maybe, Request, Tally, anyone, field, measure, on, read

HOUR = timedelta(hours=1)

class Ticket(Document, on_missing="create"):
    gate = anyone
    is_long: bool = field.public(False)
    padding: str = field.public("")
    likes: Tally = field.public(add=anyone)

    def grow(self, ctx: Command, *keys: str) -> None:
        if ctx.key in keys:
            self.is_long, self.padding = True, "x" * 1000  # a command that shrinks the state never fails

    @read.export
    def text(self) -> str:
        return "x" * (70_000 if self.is_long or int(self.likes) else 1)

    @on.construct
    def open(self, ctx: Command) -> None:
        self.grow(ctx, "creation", "first-use", "created")

    @on.message
    def write(self, ctx: Command) -> None:
        self.grow(ctx, "message", "recipient")

    @on.http("/write")
    def post(self, ctx: Command) -> None:
        self.grow(ctx, "http")

    @on.webhook("mail")
    def mailed(self, ctx: Command, request: Request) -> None:
        self.grow(ctx, "webhook")

    @on.message
    def relay(self, ctx: Command, to: str) -> None:
        ctx.send(Ticket.write, to, then=self.relayed, on_missing="create")

    @on.answer
    def relayed(self, ctx: Command, result: Maybe[None]) -> None:
        self.grow(ctx, "result")

    @on.message
    def arm(self, ctx: Command) -> None:
        ctx.after(HOUR, self.ring, "alarm")
        ctx.cron("@hourly", self.ring, "cron")
        ctx.ask(ctx.sender, "ready?", then=self.answered, within=HOUR)
        ctx.start(self.wait)

    @on.alarm
    def ring(self, ctx: Command, key: str) -> None:
        self.grow(ctx, key)

    @on.answer
    def answered(self, ctx: Command, value: Maybe[bool]) -> None:
        self.grow(ctx, "answer" if value.present else "timeout")

    async def wait(self, ctx: Command) -> None:
        await ctx.sleep(HOUR)
        self.grow(ctx, "flow")

    @on.connect
    def come(self, ctx: Command) -> None:
        self.grow(ctx, "connect")

    @on.disconnect
    def go(self, ctx: Command) -> None:
        self.grow(ctx, "disconnect")

class Tickets(Aggregate, source=Ticket.text):
    gate = anyone
    every = measure.index()
"""


def answer(ticket, ann):
    ann.arm()
    ann.asks()[0].answer(True)


# The name of a case is the key of its document. A key selects the handler that exceeds the limit.
WRITES = {
    "creation": lambda ticket, ann: ann.create(),
    "message": lambda ticket, ann: ann.write(),
    "http": lambda ticket, ann: ann.http.post("/write"),
    "tally": lambda ticket, ann: ann.send("likes", {"by": 1}),
}
OTHERS = {
    **dict.fromkeys(("alarm", "cron", "timeout", "flow"), lambda ticket, ann: ann.arm()),
    **dict.fromkeys(("connect", "disconnect"), lambda ticket, ann: ann.watch().close()),
    "delivery": lambda ticket, ann: ann.relay(to="recipient"),
    "creation-by-delivery": lambda ticket, ann: ann.relay(to="created"),
    "answer": answer,
    "result": lambda ticket, ann: ann.relay(to="other"),
    "webhook": lambda ticket, ann: ticket.webhook("mail"),
    "first-use": lambda ticket, ann: ann.view(),
}


@pytest.fixture(scope="module")
def ticket_class(tmp_path_factory):
    file = tmp_path_factory.mktemp("desk") / "desk.py"
    file.write_text(SOURCE)
    return load(file)


@pytest.mark.parametrize("case", WRITES | OTHERS)
@pytest.mark.parametrize("format", [CLIENT_INDEX_LIMITS - 1, FORMAT])
def test_only_a_write_of_a_client_fails(ticket_class, monkeypatch, format, case):
    simulate_stored(monkeypatch, format)
    ticket = ticket_class.simulate(by=None, key=case)
    with suppress(BudgetExceeded):
        (WRITES | OTHERS)[case](ticket, ticket.visitor("ann@acme"))
    ticket.advance(timedelta(minutes=90))

    takes_effect = format == FORMAT and case in OTHERS
    assert ticket.find("Tickets.every").left_out == takes_effect
    assert any("export limit" in error for error in ticket.errors) != takes_effect, ticket.errors
