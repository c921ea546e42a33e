"""Builds UI messages from the rows of a chat document. js/messages.js is its equivalent in JavaScript."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, TypeAlias

from cluster.ai.chunks import Chunk, decode
from cluster.ai.parts import MessageBuilder, Part

UIMessage: TypeAlias = dict[str, Any]
"""A UI message, with the keys `id`, `role`, `parts` and `metadata`."""


def conversation(view: Mapping[str, Any]) -> list[UIMessage]:
    """Return the messages in a chat document's view, oldest first.

    It leaves out replies without text, a file or a tool call, because model APIs reject an empty message.
    """
    messages: list[UIMessage] = []
    row = view["messages"].get(view["reply"])
    while row is not None:
        message = message_of(row)
        if row["role"] == "user" or text_of(message).strip() or any(map(_is_call_or_file, message["parts"])):
            messages.append(message)
        row = view["messages"].get(row["previous"])
    return messages[::-1]


def text_of(message: UIMessage) -> str:
    """Return the concatenated text parts of a message."""
    return "".join(part["text"] for part in message["parts"] if part["type"] == "text")


def message_of(row: Mapping[str, Any], *, is_strict: bool = False) -> UIMessage:
    """Return a row's message. An invalid chunk ends the message, or raises `ValueError` if `is_strict` is set."""
    metadata = {name: row[name] for name in ("author", "status", "error")}
    if row["role"] == "user":
        return {"id": row["id"], "role": "user", "parts": [{"type": "text", "text": row["content"]}], "metadata": metadata}
    chunks = decode(row["content"])
    built = MessageBuilder()
    approvals = _number_approvals(chunks, row["decisions"])
    for chunk in chunks:
        try:
            built.add(chunk)
        except LookupError as error:
            if is_strict:
                raise ValueError(f"a {chunk['type']} chunk lacks a member, or its part has not begun: {error}") from None
            break
    while built.parts and built.parts[-1]["type"] == "step-start":  # the AI SDK reports a step with its first part
        built.parts.pop()
    for part in built.parts:
        if "approval" in part:
            part["approval"] |= approvals[part["approval"]["id"]]
            if part["state"] == "approval-requested" and "approved" in part["approval"]:
                part["state"] = "approval-responded"
        _settle(part, row["status"])
    own = built.metadata if isinstance(built.metadata, dict) else {}
    return {"id": row["id"], "role": row["role"], "parts": built.parts, "metadata": own | metadata}


def _is_call_or_file(part: Part) -> bool:
    return "toolCallId" in part or part["type"] == "file"


def _number_approvals(chunks: list[Chunk], decisions: list[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Replace the id of each approval request with its index in the result, which holds the id and the user's decision.

    A worker may use an id again, so a decision belongs only to the first request with its id that has no response yet.
    """
    approvals: list[dict[str, Any]] = []
    latest: dict[str, int] = {}
    unanswered: dict[int, str] = {}
    for chunk in chunks:
        if (name := chunk.get("approvalId")) is None:
            continue
        if chunk["type"] == "tool-approval-request":
            latest[name] = len(approvals)
            unanswered[len(approvals)] = name
            approvals.append({"id": name})
        else:
            unanswered.pop(latest.get(name, -1), None)
        chunk["approvalId"] = latest.get(name, name)
    for decision in decisions:
        if (index := next((index for index, name in unanswered.items() if name == decision["id"]), None)) is not None:
            del unanswered[index]
            approvals[index] |= {"approved": decision["approved"], "reason": decision["reason"]}
    return approvals


def _settle(part: Part, status: str) -> None:
    """Close a part that its reply left open. Otherwise a later reply could run an approved call that was stopped."""
    if part["type"] in ("text", "reasoning"):
        # Join the halves of a character that two deltas divided, and replace a lone half, which UTF-8 cannot encode.
        part |= {"state": "done", "text": part["text"].encode("utf-16", "surrogatepass").decode("utf-16", "replace")}
    elif "toolCallId" in part and status in ("stopped", "failed"):
        if part["state"].startswith("output-") and not part.get("preliminary"):
            return
        for name in ("approval", "output", "preliminary", "rawInput"):
            part.pop(name, None)
        part |= {"state": "output-error", "input": part.get("input", {}), "errorText": "The tool call was interrupted."}
