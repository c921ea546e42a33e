"""Tests for deployments while flows are suspended: the flows resume, or the deployment fails with a location and reason."""

from __future__ import annotations

import itertools
import textwrap
from collections.abc import Callable
from datetime import timedelta
from importlib import import_module
from pathlib import Path

import pytest

from cluster import Document
from cluster.documents.runtime import UPGRADE_CHANNEL, Code, Invocation
from cluster.errors import HandlerFailed, InvalidBundle
from cluster.ids import DocumentId, Principal
from cluster.simulate import Simulation
from tests.documents.conftest import loaded

DAY = timedelta(days=1)
BOB = "bob@acme"
HEAD = """
from datetime import timedelta
from moot import Command, Document, Principal, Record, Table, anyone, field, on

BOB, DAY = Principal("bob", "acme"), timedelta(days=1)
{records}

class Shop(Document, version={version}):
    gate = anyone
    said: list[str] = field.public()
{fields}

    @on.message
    def begin(self, ctx: Command) -> None:
        ctx.start(self.flow)

    @on.message
    def use(self, ctx: Command) -> None:
        pass

    async def flow(self, ctx: Command) -> None:
"""
NUMBERS = itertools.count()


def source(body: str, *, version: int = 1, fields: str = "", records: str = "") -> str:
    head = HEAD.format(version=version, fields=textwrap.indent(fields, "    "), records=records)
    return head.lstrip("\n") + textwrap.indent(textwrap.dedent(body).strip("\n"), " " * 8) + "\n"


Deploy = Callable[..., type[Document]]


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Deploy:
    """Makes a class whose flow has this body."""
    monkeypatch.syspath_prepend(tmp_path)

    def make(body: str, **rest: object) -> type[Document]:
        name = f"shop_of_flows_{next(NUMBERS)}"
        (tmp_path / f"{name}.py").write_text(source(body, **rest))  # type: ignore[arg-type]
        cls: type[Document] = import_module(name).Shop
        return cls

    return make


def waiting(cls: type[Document]) -> Simulation:
    simulation = cls.simulate()
    simulation.visitor("ann@acme").begin()
    return simulation


ASKS = """
    price = 5
    answer = await ctx.ask(BOB, 1, str, within=DAY)
    self.said.append(str(answer.value))
"""
TWO = "ctx.ask(BOB, 1, str, within=DAY), ctx.ask(BOB, 2, str, within=DAY)"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "line", "refusal"),
    [
        (ASKS, ASKS.replace("1, str, within=DAY", "2, str, within=2 * DAY") + "    await ctx.sleep(DAY)", 0, ""),
        (ASKS, ASKS.replace("price = 5", "await ctx.sleep(DAY)"), 0, ""),
        (ASKS, ASKS.replace("answer", "reply").replace("within=DAY", 'within=DAY, step="answer"'), 0, ""),
        (
            ASKS,
            ASKS.replace("answer", "reply"),
            20,
            "armed: handler flow.answer was removed, but pending work still needs it; "
            'keep the name of its await: `step="answer"`',
        ),
        (
            f"replies = await ctx.all({TWO})",
            f"both = await ctx.all({TWO})".replace("within=DAY", 'within=DAY, step="replies"'),
            20,
            "armed: the await flow.replies was removed, but flows are suspended at it; "
            'keep the name of its await: `step="replies"`',
        ),
        (f"replies = await ctx.all({TWO})", f'both = await ctx.all({TWO}, step="replies")', 0, ""),
        (
            ASKS,
            ASKS.replace("str(answer.value)", "str(price)"),
            22,
            "flow: flows suspended at flow.answer have no price, which the new code reads there; "
            "set it after the await, or keep it in a field with a default",
        ),
        (
            "await ctx.sleep(DAY)\nself.said.append('a')\nawait ctx.sleep(2 * DAY)",
            "await ctx.sleep(DAY)\nawait ctx.sleep(3 * DAY)\nself.said.append('a')\nawait ctx.sleep(2 * DAY)",
            21,
            "flow: several awaits are named flow.sleep and have changed, so it is ambiguous where flows should resume; "
            'give them names: `step="sleep"` for this one',
        ),
        (
            "await ctx.sleep(DAY)\nself.said.append('a')\nawait ctx.sleep(2 * DAY)",
            "await ctx.sleep(DAY)\nawait ctx.sleep(3 * DAY, step='pause')\nself.said.append('a')\nawait ctx.sleep(2 * DAY)",
            0,
            "",
        ),
        ("for x in range(3):\n    await ctx.sleep(DAY)", "for y in range(3):\n    await ctx.sleep(DAY)", 22, "`for y`"),
        (
            "answer = await ctx.ask(BOB, 1, str, within=DAY)",
            "await ctx.sleep(DAY, step='answer')",
            21,
            "flow: flows suspended at flow.answer await a different operation; give the new await another name",
        ),
    ],
)
def test_only_changes_that_affect_suspended_flows_are_rejected(
    shop: Deploy, old: str, new: str, line: int, refusal: str
) -> None:
    simulation = waiting(shop(old))
    after = shop(new)
    if refusal:
        with pytest.raises(InvalidBundle) as error:
            simulation.deploy(after, force=True)
        assert refusal in str(error.value)
        assert f".py:{line}: " in str(error.value)
        simulation.advance(9 * DAY)  # the old code goes on until nothing waits
    simulation.deploy(after, force=True)
    simulation.advance(9 * DAY)
    assert simulation.errors == []
    assert simulation.replay().equal


RECEIPT = "class Receipt(Record):\n    number: str\n{}\n\n"
KEEPS = "receipt = Receipt('r1')\nawait ctx.sleep(DAY)\nself.said.append(repr(receipt))"


def test_records_in_variables_are_read_as_those_in_messages(shop: Deploy) -> None:
    simulation = waiting(shop(KEEPS, records=RECEIPT.format("")))
    with pytest.raises(InvalidBundle, match=r"flow: suspended flows hold a Receipt: Receipt.cents is new and has no default"):
        simulation.deploy(shop(KEEPS.replace("'r1'", "'r1', 5"), records=RECEIPT.format("    cents: int")))
    simulation.deploy(shop(KEEPS, records=RECEIPT.format("    cents: int = 7")))
    simulation.advance(DAY)
    assert simulation.state["said"] == ["Receipt(number='r1', cents=7)"]


JOB = "class Job(Record):\n    name: str\n    {}\n"
PLACES = "job = self.{jobs}.put(Job('tea'))\ntags = job.{tags}\nawait ctx.sleep(DAY)\ntags.append(job.name)"


def test_objects_of_the_state_are_found_again_after_their_fields_were_renamed(shop: Deploy) -> None:
    old = shop(
        PLACES.format(jobs="jobs", tags="tags"),
        fields='jobs: Table[Job] = field.public(key="name")',
        records=JOB.format("tags: list[str] = field.public()"),
    )
    new = shop(
        PLACES.format(jobs="tasks", tags="labels"),
        fields='tasks: Table[Job] = field.public(key="name", was="jobs")',
        records=JOB.format('labels: list[str] = field.public(was="tags")'),
        version=2,
    )
    simulation = waiting(old)
    simulation.deploy(new, force=True)
    simulation.advance(DAY)
    assert simulation.state["tasks"] == {"tea": {"name": "tea", "labels": ["tea"]}}
    assert simulation.replay().equal


@pytest.mark.slow
def test_a_failed_segment_reruns_as_soon_as_the_document_has_new_code(shop: Deploy) -> None:
    simulation = waiting(shop(ASKS.replace("answer.value)", "answer.value[9])")))
    (ask,) = simulation.visitor(BOB).asks()
    with pytest.raises(HandlerFailed):
        ask.answer("r17")
    simulation.advance(DAY)
    assert simulation.state["said"] == []
    simulation.deploy(shop(ASKS))
    simulation.visitor("ann@acme").use()
    assert simulation.state["said"] == ["r17"]
    assert simulation.replay().equal


@pytest.mark.parametrize(
    ("body", "why"),
    [
        (ASKS.replace("str(answer.value)", "str(price)"), "flows suspended at flow.answer have no price"),
        (ASKS.replace("answer", "reply"), "handler flow.answer was removed"),
    ],
)
def test_a_document_is_not_rolled_back_to_code_that_cannot_resume_its_flows(body: str, why: str) -> None:
    """`moot space rollback` asks no documents. Each one sees for itself."""
    before, after = (loaded(source(each)) for each in (ASKS, body))
    document, who = DocumentId("shops", "one"), Principal("ann", "acme")
    instance = before.new(document)
    for index, channel in enumerate(("", "begin"), 1):
        assert instance.run(Invocation(channel, b"{}", who, 0, bytes(32), index)).code is Code.OK
    upgrade = Invocation(UPGRADE_CHANNEL, b"{}", who, 0, bytes(32), 3)
    taken, outcome = after.upgrade(document, instance.dump(), before, upgrade)
    assert taken is None
    assert why in outcome.error
    assert before.upgrade(document, instance.dump(), before, upgrade)[1].code is Code.OK
