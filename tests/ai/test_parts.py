"""Tests the parts and metadata that chunks build, and that their compacted form builds the same."""

import pytest

from cluster.ai.chunks import compact
from cluster.ai.parts import MessageBuilder

CALL = {"type": "tool-input-available", "toolCallId": "1", "toolName": "pay", "input": 5}
REQUEST = {"type": "tool-approval-request", "toolCallId": "1", "approvalId": "a"}
PART = {"type": "tool-pay", "toolCallId": "1", "input": 5}
PROVIDED = {"providerMetadata": {"model": "m"}}


def built(chunks):
    builder = MessageBuilder()
    for chunk in chunks:
        builder.add(chunk)
    return builder.parts, builder.metadata


@pytest.mark.parametrize(
    ("chunks", "members"),
    [
        (
            [CALL | PROVIDED | {"title": "Pay"}],
            {"state": "input-available", "title": "Pay", "callProviderMetadata": {"model": "m"}},
        ),
        (
            [CALL, {"type": "tool-output-available", "toolCallId": "1", "output": "paid", **PROVIDED}],
            {"state": "output-available", "output": "paid", "resultProviderMetadata": {"model": "m"}},
        ),
        (
            [CALL, REQUEST | {"approvalDescriptor": "card", "reason": "costly"}],
            {"state": "approval-requested", "approval": {"id": "a", "descriptor": "card", "requestReason": "costly"}},
        ),
        (
            [CALL, REQUEST, {"type": "tool-approval-response", "approvalId": "a", "approved": True, **PROVIDED}],
            {"state": "approval-responded", "approval": {"id": "a", "approved": True}, "callProviderMetadata": {"model": "m"}},
        ),
    ],
)
def test_a_tool_call_has_the_members_that_the_ai_sdk_gives_it(chunks, members):
    assert built(chunks) == ([PART | members], None)


def test_metadata_is_merged_and_a_named_data_part_is_replaced():
    chunks = [
        {"type": "message-metadata", "messageMetadata": {"usage": {"in": 1, "out": 1}}},
        {"type": "data-progress", "id": "p", "data": {"begun": True}},
        {"type": "message-metadata", "messageMetadata": {"usage": {"out": 2}}},
        {"type": "data-progress", "id": "p", "data": {"done": True}},
    ]
    assert built(chunks) == built(compact(chunks)) == ([chunks[-1]], {"usage": {"in": 1, "out": 2}})
    assert len(compact(chunks)) == 2
