"""Tests that an answer can refer to an uploaded file, but only to one that the leader has verified."""

from datetime import timedelta

import pytest
from moot.errors import InvalidPayload, UploadLost
from moot.simulate import load
from moot.workers import Ask, worker

from cluster.documents.state.values.blob import as_sent
from tests.documents.conftest import loaded

PRINTER = "printer@acme"
PDF = b"x" * 300_000
SOURCE = """
from datetime import timedelta
from moot import Blob, Command, Document, Maybe, Principal, anyone, field, on

class Report(Document):
    gate = anyone
    file: Blob | None = field.public(None)
    refused: str = field.public("")

    @on.message
    def render(self, ctx: Command) -> None:
        ctx.ask(Principal("printer", "acme"), "pdf", then=self.rendered, within=timedelta(days=1))

    @on.answer
    def rendered(self, ctx: Command, file: Maybe[Blob]) -> None:
        self.file, self.refused = file.value, ctx.refused
"""


@pytest.fixture
def asking(tmp_path):
    def simulate():
        (tmp_path / "report.py").write_text(SOURCE)
        report = load(tmp_path / "report.py").simulate()
        report.visitor("ann@acme").render()
        return report, report.visitor(PRINTER)

    return simulate


def test_a_function_answers_with_a_file_that_outlives_its_upload(asking):
    @worker(PRINTER)
    async def render(kind: str, ask: Ask):
        return await ask.client.upload(*ask.document, PDF, "application/pdf")

    report, printer = asking()
    report.workers(render)
    report.advance(timedelta(hours=3))
    report.restart()
    assert printer.blob(printer.view()["file"]["hash"]).data == PDF
    assert report.replay().equal


@pytest.mark.parametrize("order", [list, sorted])
def test_the_leader_verifies_a_reference_in_any_order_of_members(asking, order):
    _, printer = asking()
    (ask,) = printer.asks()
    reference = dict(order(as_sent(printer.upload(PDF)).items()))
    with pytest.raises(InvalidPayload, match="do not match its upload"):
        ask.answer(reference | {"hash": "0" * 64})
    with pytest.raises(UploadLost):
        ask.answer(reference | {"upload": reference["upload"][::-1]})
    ask.answer(reference)
    assert printer.view()["file"]["size"] == len(PDF)


def test_a_function_whose_upload_has_expired_closes_the_ask(asking):
    report, printer = asking()
    file = printer.upload(PDF)
    report.advance(timedelta(hours=2))
    report.workers(worker(PRINTER)(lambda kind: file))
    assert printer.view()["refused"].startswith("the answer could not be delivered")


def test_a_reference_that_the_leader_has_not_seen_is_rejected(asking):
    reference = as_sent(asking()[1].upload(PDF))
    channel = loaded(SOURCE).declaration.answers["rendered"]
    channel.check({"ask": "a", "value": reference})
    with pytest.raises(InvalidPayload, match="unmodified object"):
        channel.check({"ask": "a", "value": dict(sorted(reference.items()))})
    with pytest.raises(InvalidPayload):
        channel.check({"ask": "#1.0", "value": reference})  # the result of a message to another document


def test_a_flow_accepts_no_file_for_an_answer():
    flow = """
    @on.message
    def begin(self, ctx: Command) -> None:
        ctx.start(self.wait)

    async def wait(self, ctx: Command) -> None:
        self.file = (await ctx.ask(ctx.sender, "pdf", Blob, timedelta(days=1))).value
"""
    answers = loaded(SOURCE + flow).declaration.answers
    assert len(answers) > 1
    assert [name for name, channel in answers.items() if channel.takes_files] == ["rendered"]
