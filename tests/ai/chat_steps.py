"""The steps that the tests of the chat base share."""

import pytest

from cluster import Refused
from cluster.ai.chunks import encode
from cluster.errors import HandlerRefused

CALL, REQUEST = {"type": "tool-input-available"}, {"type": "tool-approval-request"}


def visitors(chat):
    return map(chat.visitor, ("ann@acme", "bob@acme", "assistant@service"))


def answer(assistant, content="reply\n", approvals=()):
    assert assistant.finish_reply(attempt=assistant.claim_reply(), compacted=content, approvals=list(approvals))


def decide(visitor, **decision):
    return visitor.decide(attempt=visitor.view()["reply_attempt"], **decision)


def rows(visitor, *names):
    view, found = visitor.view(), []
    id = view["reply"]
    while id:
        found.insert(0, tuple(view["messages"][id][name] for name in names))
        id = view["messages"][id]["previous"]
    assert len(found) == len(view["messages"])
    return found


def refusal(send, **parameters):
    with pytest.raises((Refused, HandlerRefused)) as raised:
        send(**parameters)
    return raised.value.details["name"] if isinstance(raised.value, HandlerRefused) else type(raised.value).__name__


def call(tool, id, approval=None):
    decoy = {"text": '"}\\', "list": [{}], "toolName": "search"}
    chunks = [CALL | {"providerMetadata": decoy, "toolCallId": id, "toolName": tool, "input": decoy}]
    return encode([*chunks, REQUEST | {"toolCallId": id, "approvalId": approval}] if approval else chunks)
