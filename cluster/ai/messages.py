"""Converts between the AI SDK's UI message chunks, their stored form, and UI messages."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from itertools import groupby
from typing import Any, Final, TypeAlias

Chunk: TypeAlias = dict[str, Any]
"""A UI message chunk, such as `{"type": "text-delta", "id": "1", "delta": "Hi"}`."""
UIMessage: TypeAlias = dict[str, Any]
"""A UI message, with the keys `id`, `role`, `parts` and `metadata`."""

TOOL_STATES: Final = {
    "tool-input-available": "input-available",
    "tool-input-error": "output-error",
    "tool-approval-request": "approval-requested",
    "tool-output-available": "output-available",
    "tool-output-error": "output-error",
    "tool-output-denied": "output-denied",
}
"""The state of a tool call's part after each type of chunk."""


def encode(chunks: Iterable[Chunk]) -> str:
    """Return the stored form of chunks: one JSON text per line, with consecutive deltas of one part merged."""
    merged: list[Chunk] = []
    for shared, group in groupby(chunks, key=lambda chunk: {**chunk, "delta": ""} if "delta" in chunk else None):
        run = list(group)
        merged += run if shared is None else [{**shared, "delta": "".join(chunk["delta"] for chunk in run)}]
    return "".join(json.dumps(chunk, ensure_ascii=False, allow_nan=False, separators=(",", ":")) + "\n" for chunk in merged)


def conversation(view: Mapping[str, Any]) -> list[UIMessage]:
    """Return the messages in a chat document's view, oldest first, without those that have no parts."""
    messages: list[UIMessage] = []
    row = view["messages"].get(view["reply"])
    while row is not None:
        if parts := [{"type": "text", "text": row["content"]}] if row["role"] == "user" else _parts(row):
            messages.append({"id": row["id"], "role": row["role"], "parts": parts, "metadata": {"author": row["author"]}})
        row = view["messages"].get(row["previous"])
    return messages[::-1]


def text_of(message: UIMessage) -> str:
    """Return the concatenated text parts of a message."""
    return "".join(part["text"] for part in message["parts"] if part["type"] == "text")


def _parts(row: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the parts of a reply that a model needs: steps, text, reasoning and tool calls."""
    decisions = {each["id"]: {"approved": each["approved"], "reason": each["reason"]} for each in row["decisions"]}
    parts: list[dict[str, Any]] = []
    by_id: dict[tuple[str, str], dict[str, Any]] = {}
    for chunk in map(json.loads, row["content"].split("\n")[:-1]):
        kind, _, event = chunk["type"].partition("-")
        if chunk["type"] == "start-step":
            parts.append({"type": "step-start"})
        elif kind in ("text", "reasoning") and event == "start":
            by_id[kind, chunk["id"]] = {"type": kind, "text": ""}
            parts.append(by_id[kind, chunk["id"]])
        elif event == "delta" and (part := by_id.get((kind, chunk.get("id")))):
            part["text"] += chunk["delta"]
        elif chunk["type"] in TOOL_STATES:
            call = chunk["toolCallId"]
            if "toolName" in chunk:
                by_id[kind, call] = {"type": f"tool-{chunk['toolName']}", "toolCallId": call}
                parts.append(by_id[kind, call])
            part = by_id.get((kind, call), {})
            part["state"] = TOOL_STATES[chunk["type"]]
            part |= {name: chunk[name] for name in ("input", "output", "errorText") if name in chunk}
            if approval := chunk.get("approvalId"):
                part["approval"] = {"id": approval, **decisions.get(approval, {})}
                if approval in decisions:
                    part["state"] = "approval-responded"
    if row["status"] in ("stopped", "failed"):  # otherwise a later reply could run an approved call that was stopped
        for part in parts:
            if "toolCallId" in part and not part["state"].startswith("output-"):
                part |= {"state": "output-error", "errorText": "The tool call was interrupted."}
    return parts
