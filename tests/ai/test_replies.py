"""Tests of `moot.ai.reply`, which run Python workers against a simulated chat document."""

import asyncio
import re
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest

from cluster import ai
from cluster.ai.chunks import compact, encode
from cluster.ai.messages import conversation, message_of
from cluster.ai.model_output import SILENT
from cluster.workers import worker

pytestmark = pytest.mark.slow

CALL = {"toolCallId": "call", "toolName": "pay", "input": {"cents": 5}}
REQUEST = [
    {"type": "tool-input-available", **CALL},
    {"type": "tool-approval-request", "toolCallId": "call", "approvalId": "approval"},
]


@pytest.fixture
def chat(simulate):
    return simulate(Path(__file__).with_name("chats.py"), by="ann@acme")


def serve(chat, generate, **options):
    @worker("assistant@service")
    async def assistant(request: str, ask) -> bool:
        return await ai.reply(ask, generate, **options)

    chat.workers(assistant)
    return chat.visitor("ann@acme")


def last(visitor):
    view = visitor.view()
    row = view["messages"][view["reply"]]
    return row["status"], row["error"], ai.text_of(conversation(view)[-1])


def test_a_reply_streams_in_batches_and_is_stored_compactly(chat):
    prompts = []

    async def generate(messages):
        prompts.append([(each["role"], each["metadata"]["author"], ai.text_of(each)) for each in messages])
        for word in range(50):
            await asyncio.sleep(0.01)
            yield f"{word}\u2028\n"

    ann, text = serve(chat, generate), "".join(f"{word}\u2028\n" for word in range(50))
    screen = chat.visitor("bob@acme").watch()
    ann.say(id="1", text="count")
    assert last(ann) == ("done", "", text)
    assert 5 < len(screen.view["reply_chunks"]) < 20
    assert screen.view["messages"][screen.view["reply"]]["content"].count("text-delta") == 1
    ann.say(id="2", text="again")
    assert prompts[1] == [
        ("user", "ann@acme", "count"),
        ("assistant", "assistant@service", text),
        ("user", "ann@acme", "again"),
    ]
    assert chat.replay().equal


def test_a_slow_model_keeps_the_lease_and_is_not_cut_off(chat):
    async def generate(messages):
        for text in ("", "at last"):
            await asyncio.sleep(35)
            yield text

    ann = serve(chat, generate)
    ann.say(id="1", text="think")
    assert (last(ann), ann.view()["reply_attempt"]) == (("done", "", "at last"), 1)


def test_a_model_that_never_answers_is_cancelled_after_a_minute(chat):
    waits = []

    async def generate(messages):
        began = asyncio.get_running_loop().time()
        try:
            yield await asyncio.sleep(200, "too late")
        finally:
            waits.append(asyncio.get_running_loop().time() - began)

    ann = serve(chat, generate)
    reply = ann.say(id="1", text="go")["id"]
    assert ann.view()["messages"][reply]["error"] == SILENT
    assert waits == [pytest.approx(61, abs=1)]


@pytest.mark.parametrize("is_approved", [False, True], ids=["no approval needed", "approved"])
def test_only_silence_outside_a_tool_call_fails_a_reply(chat, is_approved):
    async def generate(messages):
        if messages[-1]["role"] == "user":
            yield REQUEST[0]
            if is_approved:
                yield REQUEST[1]
                return
        for preliminary in (True, False):
            await asyncio.sleep(5)
            yield {"type": "tool-output-available", "toolCallId": "call", "output": 1, "preliminary": preliminary}
        yield "paid"
        await asyncio.sleep(5)

    ann = serve(chat, generate, silence=timedelta(seconds=2))
    ann.say(id="1", text="pay")
    if is_approved:
        ann.decide(approval="approval", approved=True, attempt=1)
    assert last(ann) == ("failed", SILENT, "paid")


def test_a_stop_cancels_the_model_and_keeps_the_partial_reply(chat):
    ended = []

    async def generate(messages):
        yield "so far"
        await asyncio.sleep(0.5)
        chat.visitor("bob@acme").stop_reply()
        try:
            await asyncio.sleep(5)
        except asyncio.CancelledError:
            ended.append("cancelled")
            raise

    ann = serve(chat, generate)
    ann.say(id="1", text="go")
    assert (last(ann), ended) == (("stopped", "", "so far"), ["cancelled"])


@pytest.mark.parametrize(
    ("failure", "shown"),
    [
        (RuntimeError("the key sk-1 is invalid"), "An error occurred."),
        ({"type": "data-number", "data": float("nan")}, "An error occurred."),
        ({"type": "error", "errorText": "No credit."}, "No credit."),
        ("x" * 100_000, "The reply is too long."),
    ],
    ids=["exception", "not JSON", "chunk", "too long"],
)
def test_a_failure_reaches_the_viewers_and_is_not_retried(chat, failure, shown):
    calls = []

    async def generate(messages):
        calls.append(messages)
        yield "so far"
        await asyncio.sleep(0.5)
        if isinstance(failure, Exception):
            raise failure
        yield failure

    ann = serve(chat, generate)
    ann.say(id="1", text="go")
    chat.advance(timedelta(minutes=2))
    assert (last(ann), len(calls)) == (("failed", shown, "so far"), 1)


def test_a_second_delivery_of_the_ask_does_not_call_the_model(chat):
    chat.visitor("ann@acme").say(id="1", text="go")
    chat.visitor("assistant@service").claim_reply()
    calls = []
    ann = serve(chat, calls.append)
    chat.advance(timedelta(seconds=1))
    assert (calls, chat.visitor("assistant@service").asks(), last(ann)[0]) == ([], [], "streaming")


@pytest.mark.parametrize(("approved", "state"), [(True, "output-available"), (False, "output-denied")])
def test_a_decision_continues_the_reply(chat, approved, state):
    async def generate(messages):
        if messages[-1]["role"] == "user":
            for item in ("May I? ", *REQUEST):
                yield item
        else:
            part = messages[-1]["parts"][-1]
            assert (part["type"], part["state"], part["input"]) == ("tool-pay", "approval-responded", {"cents": 5})
            outcome = {"type": "tool-output-available", "output": 1} if part["approval"]["approved"] else {}
            yield {"type": "tool-output-denied", "toolCallId": "call", **outcome}
            yield part["approval"]["reason"]

    ann = serve(chat, generate)
    ann.say(id="1", text="pay")
    ann.decide(approval="approval", approved=approved, reason="Because.", attempt=1)
    assert last(ann) == ("done", "", "May I? Because.")
    assert [part["state"] for part in conversation(ann.view())[1]["parts"] if "toolCallId" in part] == [state]


def test_an_abandoned_tool_call_is_reported_to_the_model_as_interrupted(chat):
    states = []

    async def generate(messages):
        states.extend(part["state"] for each in messages for part in each["parts"] if "state" in part)
        for chunk in REQUEST:
            yield chunk

    ann = serve(chat, generate)
    ann.say(id="1", text="pay")
    ann.say(id="2", text="never mind")
    assert states == ["output-error"]


@pytest.mark.parametrize(
    "chunk",
    [
        {"type": "data-progress", "id": "p", "data": "x" * 30_000},
        {"type": "data-progress", "transient": True, "data": "x" * 30_000},
        {"type": "tool-output-available", "toolCallId": "call", "preliminary": True, "output": "x" * 30_000},
        {"type": "tool-input-delta", "toolCallId": "call", "inputTextDelta": "x" * 10_000},
    ],
    ids=["replaced", "transient", "preliminary", "delta"],
)
def test_what_a_later_chunk_replaces_costs_nothing(chat, chunk):
    ending = [{"type": "data-progress", "id": "p", "data": "done"}, {"type": "tool-output-available", **CALL, "output": 1}]

    async def generate(messages):
        yield {"type": "tool-input-start", **CALL}
        for _ in range(40):
            yield chunk
            await asyncio.sleep(0.6)
        for item in (*REQUEST[: "inputTextDelta" in chunk], *ending):
            yield item

    ann = serve(chat, generate)
    ann.say(id="1", text="go")
    view = ann.view()
    row = view["messages"][view["reply"]]
    assert (row["status"], len(row["content"]) < 1000) == ("done", True)
    assert message_of(row | {"content": "".join(view["reply_chunks"])}) == message_of(row), "viewers get the same message"


def test_a_stopped_reply_is_stored_compactly(chat):
    async def generate(messages):
        for number in range(20):
            yield "word "
            await asyncio.sleep(0.1)
            if number == 10:
                chat.visitor("bob@acme").stop_reply()

    ann = serve(chat, generate)
    reply = ann.say(id="1", text="go")["id"]
    assert last(ann) == ("stopped", "", "word " * 11)
    assert ann.view()["messages"][reply]["content"].count("text-delta") == 1


@pytest.mark.parametrize(
    ("items", "expected"),
    [
        (["a\ud83d", "\ude42"], ("done", "", "a🙂")),
        (["a\ud83d", {"type": "abort"}], ("stopped", "", "a\ufffd")),
        (["a", {"type": "text-delta", "id": "unknown", "delta": "b"}], ("failed", "An error occurred.", "a")),
        ([{"type": "reasoning-start", "id": "r"}, " ", {"type": "error", "errorText": "No."}], ("failed", "No.", "go")),
    ],
    ids=["divided character", "abort", "invalid chunk", "no content"],
)
def test_an_unusual_reply_leaves_a_valid_prompt(chat, items, expected):
    async def generate(messages):
        for item in items:
            yield item
            await asyncio.sleep(0.1)

    ann = serve(chat, generate)
    ann.say(id="1", text="go")
    assert last(ann) == expected


@pytest.mark.parametrize("has_result", [True, False])
def test_a_decision_does_not_approve_the_next_request_with_its_id(chat, has_result):
    async def generate(messages):
        if has_result and messages[-1]["role"] == "assistant":
            yield {"type": "tool-output-available", "toolCallId": "call", "output": 1}
        for chunk in REQUEST:
            yield chunk

    ann = serve(chat, generate)
    ann.say(id="1", text="pay")
    ann.decide(approval="approval", approved=True, attempt=1)
    part = conversation(ann.view())[-1]["parts"][-1]
    assert (part["state"], part["approval"], ann.view()["approvals"]) == (
        "approval-requested",
        {"id": "approval"},
        ["approval"],
    )


def test_only_deltas_of_the_same_part_are_merged():
    deltas = [("text", "a", "1"), ("text", "a", "2"), ("text", "b", "3"), ("reasoning", "b", "4")]
    chunks = [{"type": f"{kind}-delta", "id": id, "delta": delta} for kind, id, delta in deltas]
    assert encode(compact([*chunks, {"type": "start-step"}, {"type": "start-step"}])).split("\n") == [
        '{"type":"text-delta","id":"a","delta":"12"}',
        '{"type":"text-delta","id":"b","delta":"3"}',
        '{"type":"reasoning-delta","id":"b","delta":"4"}',
        '{"type":"start-step"}',
        '{"type":"start-step"}',
        "",
    ]


def test_the_examples_of_the_manual_work_together(simulate, tmp_path):
    page = (Path(__file__).parents[2] / "docs" / "authoring" / "ai-chat.md").read_text()
    document, workers, *_ = re.findall(r"```python\n(.*?)```", page, re.DOTALL)

    class Stream:
        finish_reason = "stop"

        def __init__(self, prompt):
            self.prompt = prompt

        async def __aiter__(self):
            yield self.prompt[-1]["content"].upper()

    (tmp_path / "chats.py").write_text(document)
    chat = simulate(tmp_path / "chats.py", by="ann@acme", guests=["bob@acme"])
    names = {"__name__": __name__, "model": SimpleNamespace(stream=Stream)}
    exec(workers, names)
    chat.workers(names["assistant"])
    chat.visitor("bob@acme").say(id="1", text="hello")
    assert last(chat.visitor("ann@acme")) == ("done", "", "HELLO")
