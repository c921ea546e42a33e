"""Tests what a chat keeps of a reply that ends, and when it may remove one."""

import pytest

from cluster.ai.chat_document import TOO_LONG, ToolHasRun
from cluster.ai.chunks import encode
from tests.ai.chat_steps import CALL, call
from tests.ai.plain_chat import PlainChat

LINE = "x" * 39_999 + "\n"
"""Two of these fit in the conversation."""


def streaming(*batches):
    chat = PlainChat()
    assert chat.call("claim_reply") == 1
    for batch in batches:
        chat.call("append_reply", attempt=1, chunks=batch)
    return chat


def test_batches_may_exceed_the_limit_of_the_conversation():
    chat = streaming(LINE, LINE, LINE)
    assert chat.call("finish_reply", attempt=1, compacted="short\n", approvals=[])
    assert chat.last == ("done", "", "short\n")


def test_a_stored_form_over_the_limit_fails_the_reply():
    chat = streaming(LINE)
    assert not chat.call("finish_reply", attempt=1, compacted=LINE * 3, approvals=[])
    assert chat.last == ("failed", TOO_LONG, LINE)


def test_a_stopped_reply_keeps_the_whole_lines_that_fit():
    chat = streaming(LINE, LINE, LINE)
    chat.call("stop_reply")
    assert chat.last == ("stopped", "", LINE * 2)


@pytest.mark.parametrize("attempt", [1, 2])
def test_only_its_own_attempt_compacts_a_stopped_reply(attempt):
    chat = streaming("a\n", "b\n")
    chat.call("stop_reply")
    assert not chat.call("finish_reply", attempt=attempt, compacted="ab\n", approvals=[])
    assert chat.last == ("stopped", "", "a\nb\n" if attempt == 2 else "ab\n")


@pytest.mark.parametrize("error", ["No.", ""])
def test_a_failure_without_an_error_is_a_stop(error):
    chat = streaming("a\n")
    chat.call("fail_reply", attempt=1, error=error)
    assert chat.last == ("failed" if error else "stopped", error, "a\n")


def is_removable(content, **members):
    """Whether a reply with this content can be regenerated, after the user has granted one approval and denied another."""
    chat = PlainChat(**members)
    chat.call("finish_reply", attempt=chat.call("claim_reply"), compacted=content, approvals=["granted", "denied", "open"])
    chat.call("decide", approval="granted", approved=True, attempt=chat.document.reply_attempt)
    chat.call("decide", approval="denied", approved=False, attempt=chat.document.reply_attempt)
    try:
        chat.call("regenerate", after="1")
    except ToolHasRun:
        return False
    return True


def response(approved):
    return encode([{"type": "tool-approval-response", "approvalId": "a", "approved": approved}])


@pytest.mark.parametrize(
    ("content", "is_safe"),
    [
        pytest.param("text\n", True, id="no call"),
        pytest.param(call("search", "1"), True, id="safe tool"),
        pytest.param(call("search", "1", "granted") + call("pay", "2", "denied") + call("pay", "3", "open"), True, id="unrun"),
        pytest.param(call("search", "1") + call("pay", "2"), False, id="no approval needed"),
        pytest.param(call("pay", "1", "denied") + call("pay", "2", "granted"), False, id="approved by a user"),
        pytest.param(call("pay", "1", "a") + response(True), False, id="approved by the worker"),
        pytest.param(call("pay", "1", "a") + response(False), True, id="denied by the worker"),
        pytest.param(call("pay", "1") + call("search", "1", "denied"), False, id="reused id"),
        pytest.param(encode([CALL | {"toolCallId": "1", "toolName": "search", "tags": ["toolName", "pay"]}]), True, id="list"),
        pytest.param(call("sea", "1"), False, id="part of a name"),
        pytest.param(call("search", "1")[:40], False, id="malformed"),
    ],
)
def test_a_reply_in_which_an_unsafe_tool_may_have_run_stays(content, is_safe):
    assert is_removable(content) == is_safe


@pytest.mark.parametrize(("safe", "counts"), [(frozenset({"search"}), True), (["search"], False), ("search", False)])
def test_only_a_tuple_or_frozenset_names_safe_tools(safe, counts):
    assert is_removable(call("search", "1"), tools_safe_to_repeat=safe) == counts
