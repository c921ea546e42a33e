"""Tests of the chat base in the simulator. Each runs against both the Python and the TypeScript version."""

from datetime import timedelta
from pathlib import Path

import pytest

from cluster.ai.chat_document import ASK_TIMEOUT, STREAM_BYTES_MAX
from cluster.ai.chunks import encode
from cluster.documents.typescript.building import build
from cluster.errors import PermissionDenied
from cluster.replay.timeline import steps
from cluster.simulate import load
from tests.ai.chat_steps import CALL, REQUEST, answer, call, decide, refusal, rows, visitors
from tests.editors.chat.project import chat_project
from tests.restores import copies, has_timers, record_states, restore, saved

LEASE = timedelta(seconds=10)


@pytest.fixture(scope="module", params=["python", pytest.param("typescript", marks=pytest.mark.slow)])
def source(request, tmp_path_factory):
    if request.param == "python":
        return Path(__file__).with_name("chats.py")
    project = chat_project(tmp_path_factory.mktemp("chat"))
    build(project)
    return project / "build"


@pytest.fixture
def chat(simulate, source):
    return simulate(source, by="ann@acme")


@pytest.mark.slow
def test_one_worker_holds_the_lease_for_as_long_as_it_renews_it(chat):
    ann, bob, assistant = visitors(chat)
    ann.say(id="1", text="hi")
    assert (assistant.claim_reply(), assistant.claim_reply()) == (1, 0)
    assistant.asks()[0].answer(False)
    for _ in range(5):
        chat.advance(LEASE / 2)
        assert assistant.append_reply(attempt=1, chunks="")
    chat.restart()
    assert (assistant.claim_reply(), assistant.asks()) == (0, [])
    assert refusal(bob.say, id="2", text="me too") == refusal(ann.regenerate, after="1") == "ReplyInProgress"


def test_an_expired_lease_restarts_the_reply_and_fences_the_worker(chat):
    ann, _, assistant = visitors(chat)
    ann.say(id="1", text="hi")
    assistant.append_reply(attempt=assistant.claim_reply(), chunks="old\n")
    chat.advance(LEASE)
    assert (len(assistant.asks()), assistant.claim_reply()) == (1, 2)
    assert not assistant.append_reply(attempt=1, chunks="old\n")
    assert not assistant.finish_reply(attempt=1, compacted="old\n", approvals=[])
    assistant.fail_reply(attempt=1, error="old")
    assert assistant.append_reply(attempt=2, chunks="new\n")
    ann.stop_reply(id="an earlier reply")
    assert assistant.append_reply(attempt=2, chunks="more\n")
    ann.stop_reply()
    assert not assistant.append_reply(attempt=2, chunks="late\n")
    assert rows(ann, "content", "status") == [("hi", "done"), ("new\nmore\n", "stopped")]
    assert chat.replay().equal


@pytest.mark.slow
@pytest.mark.parametrize(("claims", "wait"), [(0, timedelta(minutes=1)), (3, timedelta())])
def test_a_reply_fails_without_a_worker_that_survives(chat, claims, wait):
    ann, _, assistant = visitors(chat)
    ann.say(id="1", text="hi")
    for _ in range(claims):
        assert assistant.claim_reply()
        chat.advance(LEASE)
    chat.advance(wait)
    assert rows(ann, "status", "error")[-1] == ("failed", "The assistant is not responding.")
    assert assistant.claim_reply() == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("who", "channel", "parameters"),
    [
        ("ann@acme", "claim_reply", {}),
        ("ann@acme", "append_reply", {"attempt": 1, "chunks": "x"}),
        ("ann@acme", "finish_reply", {"attempt": 1, "compacted": "x", "approvals": ["x"]}),
        ("ann@acme", "fail_reply", {"attempt": 1, "error": "x"}),
        ("reader@acme", "say", {"id": "x", "text": "x"}),
        ("reader@acme", "regenerate", {"after": "x"}),
        ("reader@acme", "stop_reply", {}),
        ("assistant@service", "decide", {"approval": "x", "approved": True}),
    ],
)
def test_each_message_needs_its_role(chat, who, channel, parameters):
    with pytest.raises(PermissionDenied):
        chat.visitor(who).send(channel, parameters)


def test_only_readers_see_the_conversation(chat):
    ann, _, assistant = visitors(chat)
    reader, other = chat.visitor("reader@acme").watch(), chat.visitor("eve@acme").watch()
    ann.say(id="secret", text="secret")
    assistant.append_reply(attempt=assistant.claim_reply(), chunks="secret")
    assistant.finish_reply(attempt=1, compacted="secret", approvals=["secret"])
    assert reader.view == ann.view()
    assert not any(b"secret" in received for received in other.received)


@pytest.mark.slow
def test_users_edit_and_remove_only_their_own_messages(chat):
    ann, bob, assistant = visitors(chat)
    reply = ann.say(id="1", text="first")["id"]
    answer(assistant)
    bob.say(id="2", text="second")
    answer(assistant)
    for visitor, id in [(bob, "1"), (bob, reply), (ann, "1")]:
        assert refusal(visitor.say, id=id, text="changed") == "NotAuthor"
    assert refusal(ann.regenerate, after="1") == "NotAuthor"
    assert refusal(ann.regenerate, after=reply) == refusal(ann.regenerate, after="3") == "InvalidMessage"
    bob.say(id="2", text="edited")
    answer(assistant)
    ann.regenerate(after="2")
    answer(assistant, "better\n")
    assert rows(ann, "author", "content") == [
        ("ann@acme", "first"),
        ("assistant@service", "reply\n"),
        ("bob@acme", "edited"),
        ("assistant@service", "better\n"),
    ]


@pytest.mark.slow
def test_each_open_approval_is_decided_once(chat):
    ann, bob, assistant = visitors(chat)
    reply = ann.say(id="1", text="pay")["id"]
    answer(assistant, "calls\n", ["a", "b"])
    assert decide(ann, approval="a", approved=True) is None
    for approval in ("a", "invented"):
        assert refusal(bob.decide, approval=approval, approved=False, attempt=1) == "UnknownApproval"
    assert decide(bob, approval="b", approved=False, reason="no") == {"id": reply, "attempt": 2}
    answer(assistant, "results\n", ["c"])
    content, decisions = rows(ann, "content", "decisions")[-1]
    assert content == "calls\nresults\n"
    assert [(each["id"], each["approved"], each["by"]) for each in decisions] == [("a", True, ann.who), ("b", False, bob.who)]
    ann.say(id="2", text="never mind")
    assert refusal(decide, visitor=ann, approval="c", approved=True) == "UnknownApproval"


@pytest.mark.slow
@pytest.mark.parametrize(
    "scenario",
    [
        test_an_expired_lease_restarts_the_reply_and_fences_the_worker,
        pytest.param(test_users_edit_and_remove_only_their_own_messages, marks=pytest.mark.extended),
        test_each_open_approval_is_decided_once,
    ],
)
def test_a_chat_continues_from_a_restore_and_a_fork_of_each_step(chat, source, scenario):
    states = record_states(chat, *visitors(chat))
    scenario(chat)
    for copy in copies(chat, load(source), states):
        ann, _, assistant = visitors(copy)
        copy.advance(7 * LEASE)  # for a minute, a chat in TypeScript counts on its alarm
        ann.say(id="next", text="still there?")
        answer(assistant)
        assert "streaming" not in [status for (status,) in rows(ann, "status")]
    assert chat.errors == []


@pytest.mark.slow
@pytest.mark.parametrize("replies", [0, 1])
def test_the_alarm_of_a_reply_that_a_restore_undid_changes_nothing(chat, replies):
    ann, _, assistant = visitors(chat)
    for _ in range(replies):
        ann.say(id="1", text="hi")
        answer(assistant)
    state, view = saved(chat), ann.view()
    ann.say(id="2", text="more")
    restore(chat, state).advance(ASK_TIMEOUT)
    assert (ann.view(), has_timers(chat)) == (view, False)


def test_the_conversation_is_bounded_in_bytes(chat):
    ann, _, assistant = visitors(chat)
    for id, text in [("", "x"), ("x" * 101, "x"), ("1", "x" * 600_000)]:
        assert refusal(ann.say, id=id, text=text) == "InvalidMessage"
    for _ in range(3):  # an edit frees the space of what it removes
        ann.say(id="1", text="é" * 30_000)
        answer(assistant, "x" * 20_000)
    assert refusal(ann.say, id="2", text="é" * 10_000) == "ConversationFull"
    ann.say(id="2", text="short")
    attempt, content = assistant.claim_reply(), "fits\n" + "é" * 10_000 + "\n"
    assert assistant.append_reply(attempt=attempt, chunks=content)
    assert not assistant.finish_reply(attempt=attempt, compacted=content, approvals=["a"])
    assert rows(ann, "content", "status", "error")[-1] == ("fits\n", "failed", "The reply is too long.")
    assert ann.view()["approvals"] == []


@pytest.mark.slow
@pytest.mark.parametrize("end", ["finish", "stop", "fail", "abort", "overflow"])
def test_only_the_stored_form_of_a_reply_counts_toward_the_limit(chat, end):
    ann, _, assistant = visitors(chat)
    ann.say(id="1", text="hi")
    answer(assistant, "call\n", ["a"])
    decide(ann, approval="a", approved=False)
    attempt, batch = assistant.claim_reply(), "🙂" * 10_000 + "\n"
    count = STREAM_BYTES_MAX // len(batch.encode()) if end == "overflow" else 5
    assert all(assistant.append_reply(attempt=attempt, chunks=batch) for _ in range(count))
    if end == "stop":
        ann.stop_reply()
    elif end == "overflow":
        assert not assistant.append_reply(attempt=attempt, chunks=batch)
    elif end != "finish":
        assistant.fail_reply(attempt=attempt, error="error" if end == "fail" else "")
    assert rows(ann, "content")[-1] == ("call\n" + batch * (0 if end == "finish" else 2),), (
        "whole lines are kept while they fit"
    )
    assert assistant.finish_reply(attempt=attempt, compacted="short\n", approvals=[]) == (end == "finish")
    assert not assistant.finish_reply(attempt=attempt, compacted="again\n", approvals=[])
    status = {"finish": "done", "stop": "stopped", "abort": "stopped"}.get(end, "failed")
    assert rows(ann, "content", "status")[-1] == ("call\nshort\n", status)
    ann.say(id="2", text="x" * 95_000)


@pytest.mark.slow
def test_typescript_compacts_a_long_stopped_reply_only_within_its_budget(simulate, tmp_path):
    source = chat_project(tmp_path) / "chats.ts"
    source.write_text(source.read_text().replace(", bytesMax: 100_000", ""))
    build(tmp_path)
    for word, size, is_compacted in [("привет ", 522_000, False), ("привет ", 409_000, True)]:
        ann, _, assistant = visitors(simulate(tmp_path / "build", by="ann@acme"))
        text = word * (size // len(word.encode())) + "\n"
        ann.say(id="1", text="hello")
        assistant.append_reply(attempt=assistant.claim_reply(), chunks=text)
        ann.stop_reply()
        assistant.finish_reply(attempt=1, compacted=word + text, approvals=[])
        assert rows(ann, "content")[-1] == (word + text if is_compacted else text,)


def test_a_decision_does_not_apply_to_a_later_call_with_the_same_id(chat):
    ann, bob, assistant = visitors(chat)
    ann.say(id="1", text="pay")
    answer(assistant, "5\n", ["call_0"])
    seen = ann.view()["reply_attempt"]
    bob.regenerate(after="1")
    answer(assistant, "5000\n", ["call_0"])
    assert refusal(ann.decide, approval="call_0", approved=True, attempt=seen) == "UnknownApproval"
    assert refusal(ann.decide, approval="call_0", approved=True) == "UnknownApproval"
    assert decide(ann, approval="call_0", approved=False)


@pytest.mark.parametrize(
    ("chunks", "decision", "has_run"),
    [
        ([CALL], None, True),
        ([CALL, REQUEST], True, True),
        ([CALL, REQUEST, {"type": "tool-approval-response", "approved": True}], None, True),
        ([CALL, REQUEST, {"type": "tool-approval-response", "approved": False}], None, False),
        ([CALL, REQUEST], False, False),
        ([CALL, REQUEST], None, False),
        ([{"type": "text-delta", "delta": encode([CALL])}], None, False),
    ],
)
def test_a_reply_can_be_removed_only_if_no_tool_has_run(chat, chunks, decision, has_run):
    ann, _, assistant = visitors(chat)
    ann.say(id="1", text="pay")
    answer(assistant, encode(chunks), ["a"])
    if decision is not None:
        decide(ann, approval="a", approved=decision)
        ann.stop_reply()
    if has_run:
        before = ann.view()
        assert refusal(ann.regenerate, after="1") == refusal(ann.say, id="1", text="edited") == "ToolHasRun"
        assert ann.view() == before
    else:
        ann.regenerate(after="1")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("content", "is_removable"),
    [
        (call("search", "1"), True),
        (call("search", "1", "granted") + call("pay", "2", "denied") + call("pay", "3", "open"), True),
        (call("search", "1") + call("pay", "2"), False),
        (call("search", "1") + call("pay", "2", "granted"), False),
        (call("pay", "1") + call("search", "1", "denied"), False),
        (call("pay", "1", "a") + encode([{"type": "tool-approval-response", "approvalId": "a", "approved": True}]), False),
        (encode([CALL | {"toolCallId": "1", "input": ["word"] * 2_000, "toolName": "search"}]), True),
        (call("sea", "1"), False),
        (call("search", "1")[:40], False),
    ],
    ids=range(9),
)
def test_a_reply_can_be_removed_if_only_safe_tools_have_run(chat, content, is_removable):
    ann, _, assistant = visitors(chat)
    ann.say(id="1", text="find and pay")
    answer(assistant, content, ["granted", "denied", "open"])
    decide(ann, approval="granted", approved=True)
    decide(ann, approval="denied", approved=False)
    if is_removable:
        assert ann.regenerate(after="1")["attempt"] == 2
    else:
        assert refusal(ann.regenerate, after="1") == "ToolHasRun"


@pytest.mark.parametrize(
    ("member", "is_removable"),
    [
        ("tools_safe_to_repeat = ('search',)", True),
        ("tools_safe_to_repeat = frozenset({'search'})", True),
        ("pass", False),
        ("tools_safe_to_repeat = 'research'", False),
        ("tools_safe_to_repeat: int = field.public(0)", False),
        ("def tools_safe_to_repeat(self) -> None: ...", False),
    ],
)
def test_a_mixin_may_use_the_name_for_anything(simulate, tmp_path, member, is_removable):
    text = Path(__file__).with_name("chats.py").read_text().replace("tools_safe_to_repeat", "unused")
    mixin = f"from cluster import Document, field\nclass Mixin(Document):\n    {member}\n"
    (tmp_path / "mixed.py").write_text(mixin + text.replace("(ChatDocument", "(ChatDocument, Mixin"))
    ann, _, assistant = visitors(simulate(tmp_path / "mixed.py:Chats", by="ann@acme"))
    ann.say(id="1", text="find")
    answer(assistant, call("search", "1"))
    assert ann.regenerate(after="1") if is_removable else refusal(ann.regenerate, after="1") == "ToolHasRun"


@pytest.mark.slow
def test_a_chunk_costs_the_same_in_a_long_conversation(chat):
    ann, _, assistant = visitors(chat)
    screen, sizes = ann.watch(), []
    for number in range(20):
        ann.say(id=str(number), text="hello")
        assistant.append_reply(attempt=assistant.claim_reply(), chunks="chunk\n")
        sizes.append(len(screen.received[-1]))
        ann.stop_reply()
    costs = [step.outcome.steps for step in steps(chat.history()) if step.row.get("channel") == "append_reply"]
    assert len(costs) == 20
    assert 0 < costs[-1] <= costs[0] + 5, "only the attempt's number has more digits"
    assert sizes[-1] <= sizes[0] + 4, "only the position has more digits"
