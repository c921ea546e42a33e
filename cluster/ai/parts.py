"""Builds a message from UI message chunks, as the AI SDK's `readUIMessageStream` does in version 7."""

from __future__ import annotations

from typing import Any, Final, TypeAlias

from cluster.ai.chunks import Chunk, members, merge_metadata

Part: TypeAlias = dict[str, Any]
"""A part of a UI message, such as `{"type": "text", "text": "Hi", "state": "done"}`."""

WHOLE_PARTS: Final = ("file", "reasoning-file", "source-url", "source-document", "custom", "steering-message")
"""The types of chunk that are a part as they are."""
TOOL_STATES: Final = {
    "tool-input-start": "input-streaming",
    "tool-input-available": "input-available",
    "tool-input-error": "output-error",
    "tool-output-available": "output-available",
    "tool-output-error": "output-error",
}
"""The state of a tool call after each type of chunk that replaces its input or its result."""


class MessageBuilder:
    """The parts and the metadata that a reply's chunks have built so far. It does not parse a tool's incomplete input."""

    def __init__(self) -> None:
        self.parts: list[Part] = []
        self.metadata: Any = None
        self._step = 0
        self._texts: dict[tuple[str, str], Part] = {}

    def add(self, chunk: Chunk) -> None:
        """Apply a chunk. Raises `LookupError` if it lacks a member, or continues a part that has not begun."""
        kind, _, event = chunk["type"].partition("-")
        if chunk["type"] in WHOLE_PARTS:
            self.parts.append(members(chunk, *chunk))
        elif kind in ("text", "reasoning"):
            self._add_text(kind, event, chunk)
        elif kind == "tool":
            self._add_tool(chunk)
        elif kind == "data":
            self._add_data(chunk)
        elif chunk["type"] == "start-step":
            self.parts.append({"type": "step-start"})
            self._step = len(self.parts)
        elif chunk["type"] == "reset-step":
            del self.parts[self._step :]
            self._texts.clear()
        elif chunk.get("messageMetadata") is not None:
            self.metadata = merge_metadata(self.metadata, chunk["messageMetadata"])

    def _add_text(self, kind: str, event: str, chunk: Chunk) -> None:
        key = kind, chunk["id"]
        if event == "start":
            named = {"id": chunk["id"]} if kind == "reasoning" else {}
            self._texts[key] = {"type": kind, **named, "text": "", "state": "streaming"}
            self.parts.append(self._texts[key])
        part = self._texts[key]
        part |= members(chunk, "providerMetadata", "citations")
        if event == "delta":
            part["text"] += chunk["delta"]
        elif event == "end":
            self._texts.pop(key)["state"] = "done"

    def _add_data(self, chunk: Chunk) -> None:
        if chunk.get("transient"):
            return
        same = [part for part in self.parts if part["type"] == chunk["type"] and part.get("id") == chunk.get("id")]
        if same and chunk.get("id") is not None:
            same[0]["data"] = chunk.get("data")
        else:
            self.parts.append(dict(chunk))

    def _add_tool(self, chunk: Chunk) -> None:
        match chunk["type"]:
            case "tool-input-start" | "tool-input-available" | "tool-input-error":
                _update(self._find_or_add_call(chunk), chunk, "input", "inputEncoding", "errorText")
            case "tool-output-available" | "tool-output-error":
                _update(self._call(chunk), chunk, "output", "preliminary", "errorText")
            case "tool-input-delta":
                part = self._call(chunk)
                part["rawInput"] = part.get("rawInput", "") + chunk["inputTextDelta"]
            case "tool-output-denied":
                self._call(chunk)["state"] = "output-denied"
            case "tool-approval-request":
                approval = {"id": chunk["approvalId"]} | members(chunk, "inputSchemaInput", "isAutomatic", "signature")
                approval |= _rename_members(chunk, approvalDescriptor="descriptor", reason="requestReason")
                self._call(chunk).update(state="approval-requested", approval=approval)
            case "tool-approval-response":
                part = {each["approval"]["id"]: each for each in self.parts if "approval" in each}[chunk["approvalId"]]
                part["approval"] |= {"approved": chunk["approved"]} | members(chunk, "reason")
                part |= {"state": "approval-responded"} | members(chunk, "providerExecuted")
                part |= _rename_members(chunk, providerMetadata="callProviderMetadata")

    def _call(self, chunk: Chunk) -> Part:
        """Return the latest call with a chunk's id, because a model may use the id again in a later step."""
        return {part["toolCallId"]: part for part in self.parts if "toolCallId" in part}[chunk["toolCallId"]]

    def _find_or_add_call(self, chunk: Chunk) -> Part:
        """Return this step's call with a chunk's id, which is added if it is new."""
        call = chunk["toolCallId"]
        name = chunk["toolName"]
        for part in self.parts[self._step :]:
            if part.get("toolCallId") == call:
                return part
        named = {"type": "dynamic-tool", "toolName": name} if chunk.get("dynamic") else {"type": f"tool-{name}"}
        self.parts.append(named | {"toolCallId": call})
        return self.parts[-1]


def _update(part: Part, chunk: Chunk, *replaced: str) -> None:
    for name in (*replaced, "output", "preliminary", "rawInput"):
        part.pop(name, None)
    part["state"] = TOOL_STATES[chunk["type"]]
    part |= {name: chunk[name] for name in replaced if name in chunk}
    part |= members(chunk, "toolMetadata", "providerExecuted")
    if part["state"].startswith("output-"):
        part |= _rename_members(chunk, providerMetadata="resultProviderMetadata")
    else:
        part |= _rename_members(chunk, providerMetadata="callProviderMetadata", title="title")


def _rename_members(chunk: Chunk, **names: str) -> dict[str, Any]:
    return {names[name]: value for name, value in members(chunk, *names).items()}
