"""Tests for flows: their stored state, their identity, and their behavior on failure and cancellation."""

from __future__ import annotations

import linecache
import sys
from collections.abc import Callable
from datetime import timedelta
from types import FrameType
from typing import Any

import msgspec
import pytest

from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.handlers.flows.status import flows_in
from cluster.documents.runtime import ANSWER_CHANNEL, Code, Settings
from cluster.errors import AskClosed, BudgetExceeded, HandlerFailed, HandlerRefused, InvalidPatch
from cluster.ids import Principal
from cluster.simulate import Simulation, Visitor
from tests.documents.handlers.errands import Ear, Errands, Wrong

HOUR = timedelta(hours=1)
ANN, BOB, EVE = "ann@acme", "bob@acme", "eve@acme"


class Stage:
    """A document whose flow has begun. Its node starts again whenever time passes."""

    def __init__(self, what: str, number: int = 0) -> None:
        self.document: Simulation = Errands.simulate(by=ANN)
        self.ann: Visitor = self.document.visitor(ANN)
        self.ann.begin(what=what, number=number)

    def wait(self, time: timedelta = HOUR) -> None:
        self.document.restart()
        self.document.advance(time)
        self.document.restart()

    def answer(self, who: str, value: object) -> None:
        (ask,) = self.document.visitor(who).asks()
        ask.answer(value)

    @property
    def said(self) -> list[str]:
        return list(self.document.state["said"])

    def pending(self) -> dict[str, object]:
        """What the runtime keeps, if there is any."""
        instance = self.document._node.document(self.document.document).instance
        assert isinstance(instance, DocumentInstance)
        state = msgspec.msgpack.decode(instance.dump(), strict=False)
        return {name: value for name, value in state.items() if name[0] == "-" and value}

    def ended(self) -> None:
        """Check that nothing is left of the flow, and that a replay comes to the same state."""
        assert self.pending() == {}
        assert self.document.replay().equal


@pytest.mark.slow
def test_values_are_the_same_after_any_wait() -> None:
    stage = Stage("values")
    stage.wait(6 * HOUR)
    assert stage.said == [*["True"] * 6, "[1, 2, 3] ['a', 'b']"]
    stage.ended()


def test_state_objects_keep_their_identity_across_awaits() -> None:
    stage = Stage("places")
    stage.ann.change(name="tea", price=5)
    stage.wait()
    assert stage.said == ["1 5 7"]
    state = stage.document.state
    assert (state["jobs"]["tea"]["tags"], state["rows"]) == (["seen"], {"a": [5]})
    assert [note["price"] for note in state["notes"].values()] == [9]
    stage.ann.change(name="tea", price=0)
    stage.wait()
    assert "jobs.tea was removed while the flow waited" in stage.document.errors[-1]
    assert stage.ann.cancel() == f"{ANN} 1"
    stage.ended()


def test_ctx_is_that_of_the_current_segment_except_for_the_flows_initiator() -> None:
    stage = Stage("who")
    stage.wait(HOUR / 2)
    stage.answer(BOB, "hm")
    assert stage.said == [f"{ANN} hm 12"]
    stage = Stage("who")
    stage.wait()
    assert stage.said == [f"{ANN} nothing 13"]
    stage.ended()


def test_a_refusal_rejects_the_answer_and_the_ask_stays_open() -> None:
    stage = Stage("refuse")
    for _ in range(2):
        with pytest.raises(Wrong):
            stage.answer(BOB, "wrong")
        stage.document.restart()
    stage.answer(BOB, "right")
    assert stage.said == ["right"]
    stage.ended()


def test_the_first_segment_belongs_to_the_handler_that_starts_the_flow() -> None:
    document = Errands.simulate(by=ANN)
    with pytest.raises(Wrong):
        document.visitor(ANN).begin(what="at_once")
    assert document.state["said"] == []


def test_all_returns_results_in_list_order() -> None:
    stage = Stage("group", -1)
    stage.wait(3 * HOUR)
    assert stage.said == ["[0, 10, 20, 30]", "went on"]
    stage.ended()


def test_if_one_branch_of_all_raises_the_others_are_cancelled_and_may_clean_up() -> None:
    stage = Stage("group", 1)
    stage.wait()
    assert stage.said == ["2 cancelled", "3 cancelled", "caught 1"]
    stage.wait()
    assert sorted(stage.said[3:]) == ["2 tidied", "3 tidied", "went on"]
    stage.ended()


def test_if_one_branch_of_all_raises_immediately_the_others_are_never_awaited() -> None:
    stage = Stage("group", 0)
    assert stage.said == ["caught 0"]
    stage.wait()
    stage.ended()


@pytest.mark.slow
def test_all_of_mixed_awaitables_returns_a_tuple() -> None:
    stage = Stage("pair")  # creates the document to which it sends something
    stage.answer(BOB, "hm")
    assert stage.said == []
    stage.wait()
    assert stage.said == ["hm 1 None"]
    stage.ended()


def test_the_first_answer_wins_and_the_other_ask_is_closed() -> None:
    stage = Stage("race")
    stage.answer(EVE, "me")
    assert stage.document.visitor(BOB).asks() == []
    assert stage.said == ["1 me", "0"]
    stage.ended()


@pytest.mark.slow
def test_a_failed_segment_keeps_the_first_result_and_retries_with_backoff() -> None:
    stage = Stage("race")
    errors, advance = stage.document._node.failures, stage.document.advance
    request = stage.document.open_asks(Principal.parse(EVE))[0].request
    with pytest.raises(HandlerFailed):
        stage.answer(EVE, "broken")
    assert stage.said == []
    for pause, failures in ((5, 2), (10, 3), (20, 4)):
        advance(timedelta(seconds=pause - 1))
        assert len(errors) == failures - 1
        advance(timedelta(seconds=1))
        assert len(errors) == failures
    with pytest.raises(HandlerRefused):
        stage.answer(BOB, "late")  # the first answer was another one
    assert stage.said == []
    advance(100 * HOUR)
    failures = len(errors)
    advance(10 * HOUR)
    assert len(errors) == failures + 10
    stage.document.restart()
    stage.document.repair([{"op": "remove", "path": f"/-flows/{stage.document.state['flow']}"}], reason="a test")
    (undo,) = stage.document.open_asks(Principal.parse(EVE))
    assert undo.request == b'{"request":%b,"value":"broken"}' % request
    stage.document.visitor(EVE).answer(undo.id, None)
    stage.ended()


@pytest.mark.slow
def test_a_later_result_does_not_overtake_a_failed_segment() -> None:
    stage = Stage("overtaken")
    stage.wait(3 * HOUR)
    assert stage.said == []
    stage.wait(2 * HOUR)
    assert stage.said == ["1"]
    stage.wait()
    stage.ended()


def test_a_cancelled_flow_may_clean_up_and_keeps_its_principal() -> None:
    stage = Stage("tidy")
    assert stage.document.visitor(EVE).cancel() == f"{EVE} 1"
    assert stage.said == [f"tidy {ANN}"]
    stage.wait()
    assert stage.said[1:] == ["done"]
    assert stage.ann.cancel() == f"{ANN} 0"
    stage.ended()


def test_the_canceller_stays_the_sender_even_if_the_flow_then_fails() -> None:
    stage = Stage("tidy", 1)
    assert stage.document.visitor(EVE).cancel() == f"{EVE} -1"


@pytest.mark.slow
def test_a_long_chain_of_flows_can_be_cancelled_and_can_end() -> None:
    """One flow waits for the next, 300 times: more than the interpreter could call inside each other."""
    for cancels in (True, False):
        stage = Stage("chain", 300)
        stage.document.advance(timedelta(minutes=301))
        if cancels:
            assert stage.ann.cancel() == f"{ANN} 1"
            assert stage.said == []
        else:
            stage.document.advance(1000 * HOUR)
            assert stage.said == [str(number) for number in range(301)]
        stage.ended()


def test_a_flow_that_cancels_itself_is_interrupted_at_its_next_await() -> None:
    stage = Stage("itself")
    stage.wait()
    assert stage.said == ["1", "cancelled"]
    stage.ended()


@pytest.mark.slow
def test_a_flow_receives_the_outcome_of_its_message() -> None:
    document = Errands.simulate(by=ANN)
    document.beside(Ear, key="x", by=ANN)
    document.visitor(ANN).begin(what="tell")
    assert document.state["said"] == ["None Wrong", "1 "]


@pytest.mark.slow
def test_a_message_outcome_is_retained_if_the_next_segment_fails() -> None:
    stage = Stage("tell", 1)
    stage.wait(3 * HOUR)
    assert stage.said == []
    (flow,) = stage.document.flows()
    assert flow.failures > 5
    stage.wait(2 * HOUR)
    assert stage.said == ["None Wrong", "1 "], "nothing was sent twice"
    stage.ended()


def test_a_page_can_show_an_ask_before_it_is_awaited() -> None:
    stage = Stage("shown")
    bob = stage.document.visitor(BOB)
    bob.answer(bob.view()["question"], True)
    assert stage.said == ["True"]
    stage.ended()


def test_withdrawing_what_a_flow_awaits_resumes_it_with_cancelled() -> None:
    for what, asked in (("shown", BOB), ("paused", None)):
        stage = Stage(what)
        if asked is not None:
            assert len(stage.document.visitor(asked).asks()) == 1
        assert stage.ann.withdraw() == 1
        assert stage.said == ["cancelled"]
        assert stage.ann.withdraw() == 0
        stage.ended()


def test_flows_end_with_their_document_and_a_recreated_one_has_none() -> None:
    stage = Stage("who")
    (ask,) = stage.document.visitor(BOB).asks()
    stage.ann.begin(what="tidy")
    stage.ann.delete()
    stage.ann.create()
    with pytest.raises(AskClosed):
        ask.answer("late")
    stage.wait(101 * HOUR)
    assert stage.said == []
    stage.ended()


@pytest.mark.slow
def test_flows_and_their_variables_have_limits() -> None:
    stage = Stage("fill", 60_000)
    with pytest.raises(BudgetExceeded) as error:
        stage.ann.begin(what="fill", number=70_000)
    assert error.value.details["limit"] == "variables"
    for _ in range(1_023):
        stage.ann.begin(what="fill")
    with pytest.raises(BudgetExceeded) as error:
        stage.ann.begin(what="who")
    assert error.value.details["limit"] == "flows"


def test_tracebacks_show_where_a_flow_waited_and_the_line_that_failed() -> None:
    stage = Stage("race")
    with pytest.raises(HandlerFailed):
        stage.answer(BOB, "broken")
    lines = stage.document.errors[-1].splitlines()
    assert [line.strip() for line in lines[1::2]] == [
        'which, answer = await ctx.first([ctx.ask(each, "?", str, within=3 * HOUR) for each in (BOB, EVE)])',
        "raise IndexError(number)",
    ]
    assert lines[0].endswith("in race.which_answer")
    assert lines[2].endswith("in race")


def test_an_operator_sees_where_flows_wait_and_can_stop_one_without_its_code() -> None:
    stage = Stage("group", -1)
    flow, *below = stage.document.flows()
    assert (flow.at, flow.by, flow.waits_for) == ("group.found", ANN, tuple(f"part {each.id}" for each in below))
    assert [each.at for each in below] == ["part.sleep"] * 3
    assert [each.due for each in below] == [flow.since + hours * HOUR for hours in (1, 2, 3)]
    for id, why in ((below[0].id, f"{flow.id} awaits {below[0].id}"), ("#1.1", "no suspended flow #1.1")):
        with pytest.raises(InvalidPatch, match=why):
            stage.document.repair([{"op": "remove", "path": f"/-flows/{id}"}], reason="a test")
    stage.document.repair([{"op": "remove", "path": f"/-flows/{flow.id}"}], reason="a test")
    assert stage.said == []
    stage.ended()


def test_a_flow_that_has_failed_shows_it() -> None:
    stage = Stage("race")
    with pytest.raises(HandlerFailed) as error:
        stage.answer(BOB, "broken")
    (flow,) = stage.document.flows()
    assert (flow.failures, flow.error) == (1, error.value.details["error_id"])
    assert "answer was stored" in error.value.message
    assert flow.due == stage.document.now + timedelta(seconds=5)


def test_debuggers_and_coverage_see_only_the_lines_leading_to_an_await() -> None:
    stage = Stage("places")
    lines: dict[str, None] = {}

    def trace(frame: FrameType, event: str, _: object) -> Any:
        if event == "line" and frame.f_code.co_filename.endswith("errands.py"):
            lines[linecache.getline(frame.f_code.co_filename, frame.f_lineno).strip()] = None
        return trace

    outer = sys.gettrace()
    sys.settrace(trace)
    try:
        stage.document.advance(HOUR)
    finally:
        sys.settrace(outer)
    assert [*lines] == [
        "await ctx.sleep(HOUR)",
        "async def places(self, ctx: Command, number: int) -> None:",
        'tags.append("seen")',
        "note.price = 9",
        "row.append(5)",
        'self.said.append(f"{price} {job.price} {copy.price}")',
    ]


GATHERING = """
from datetime import timedelta
from moot import Command, Document, Principal, anyone, field, on

BOB, DAY = Principal("bob", "acme"), timedelta(days=1)

class Stage(Document):
    gate = anyone
    filling: str = field.public("")
    said: str = field.public("")

    @on.message
    def begin(self, ctx: Command) -> None:
        ctx.start(self.gather)

    @on.message
    def fill(self, ctx: Command, size: int) -> None:
        self.filling = "x" * size

    async def gather(self, ctx: Command) -> None:
        try:
            one, other, _ = await ctx.all(ctx.ask(BOB, 1, str, within=DAY), ctx.ask(BOB, 2, str, within=DAY), self.check(ctx))
            self.said = f"{len(one.value)} {len(other.value)}"
        except LookupError:
            self.said = "no"
            await ctx.sleep(DAY)

    async def check(self, ctx: Command) -> None:
        if (await ctx.ask(BOB, 3, str, within=DAY)).value == "no":
            raise LookupError()
"""


@pytest.mark.parametrize(
    ("second", "third", "said", "waiting"),
    [("b", "yes", "3000 1", []), ("b" * 4000, "yes", "3000 4000", []), ("b", "no", "no", ["gather.sleep"])],
    ids=["it fits", "it does not fit either", "a flow raises"],
)
def test_all_loses_nothing_that_comes_while_an_earlier_answer_waits_for_capacity(
    stage: Callable[..., Any], second: str, third: str, said: str, waiting: list[str]
) -> None:
    """The flow needs every answer, not only the first."""
    document, bob, now_ms = stage(GATHERING, Settings(state_bytes_max=20_000)), Principal.parse(BOB), 1_700_000_000_000
    pending = document.instance.pending
    document.answer("begin")
    document.answer("fill", size=18_000)
    answers = zip(pending.open_asks(bob), ("a" * 3000, second, third), strict=True)
    outcomes = [document.fire(ANSWER_CHANNEL, msgspec.json.encode({"ask": ask.id, "value": it}), bob) for ask, it in answers]
    assert msgspec.json.decode(outcomes[0].answer) == {"limit": "state", "kept": True}
    document.answer("fill", size=0)
    for due in pending.due(now_ms + 60_000, 10):
        assert document.fire(due.channel, due.payload, bob, now_ms + 60_000).code is Code.OK
    assert document.view()["said"] == said
    assert [flow.at for flow in flows_in(document.instance.dump())] == waiting


CANNOT_WAIT = """
    @on.message
    def attempt(self, ctx: Command) -> None:
        try:
            ctx.start(self.careless, [len])
        except TypeError:
            self.said = "failed"

    async def careless(self, ctx: Command, functions: list[object]) -> None:
        await ctx.all(ctx.ask(BOB, 1, str, within=DAY), self.check(ctx))
        self.said = str(len(functions))
"""


def test_a_flow_that_cannot_wait_leaves_nothing_behind_if_its_error_is_caught(stage: Callable[..., Any]) -> None:
    document = stage(GATHERING + CANNOT_WAIT)
    document.answer("attempt")
    assert document.view()["said"] == "failed"
    assert (document.instance.pending.asked, flows_in(document.instance.dump())) == ((), [])


BESIDE = """
from datetime import timedelta
from moot import Cancelled, Command, Document, anyone, field, on

DAY = timedelta(days=1)

class Stage(Document):
    gate = anyone
    said: list[str] = field.public()
    flow: str = field.private("")

    @on.message
    def begin(self, ctx: Command, how: str) -> None:
        self.flow = ctx.start(self.whole, how)

    async def whole(self, ctx: Command, how: str) -> None:
        await ctx.sleep(timedelta(0))
        try:
            pause = ctx.sleep(DAY)
            if how == "gives it away":
                ctx.start(self.part, "awaits it", pause)
            await ctx.all(pause, self.part(ctx, how, pause))
        except (Cancelled, ValueError) as error:
            self.said.append(type(error).__name__)

    async def part(self, ctx: Command, how: str, pause: object) -> None:
        if how == "awaits it":
            await pause
            self.said.append("woken")
            return
        ctx.cancel(self.flow if how == "cancels the whole" else pause.id)
        await ctx.sleep(DAY)
"""


@pytest.mark.parametrize(
    ("how", "said"),
    [
        ("cancels it", ["Cancelled"]),
        ("cancels the whole", ["Cancelled"]),
        ("awaits it", ["ValueError"]),
        ("gives it away", ["ValueError", "woken"]),
    ],
)
def test_a_flow_sees_what_another_flow_does_while_it_suspends(stage: Callable[..., Any], how: str, said: list[str]) -> None:
    document, now_ms = stage(BESIDE), 1_700_000_000_000
    document.answer("begin", how=how)
    for at_ms in (now_ms, now_ms + 86_400_000):
        for due in document.instance.pending.due(at_ms, 10):
            assert document.fire(due.channel, due.payload, Principal.parse(BOB), at_ms).code is Code.OK
    assert document.view()["said"] == said
    assert flows_in(document.instance.dump()) == []
