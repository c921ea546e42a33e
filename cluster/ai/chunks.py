"""The stored form of a reply: the fewest UI message chunks from which the AI SDK builds its parts, one JSON text per line.

js/chunks.js is its equivalent in JavaScript.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Any, Final, TypeAlias

Chunk: TypeAlias = dict[str, Any]
"""A UI message chunk, such as `{"type": "text-delta", "id": "1", "delta": "Hi"}`."""

DELTAS: Final = {"text-delta": "delta", "reasoning-delta": "delta", "tool-input-delta": "inputTextDelta"}
"""The member that each type of delta appends to its part."""


def encode(chunks: Iterable[Chunk]) -> str:
    """Return one JSON text per line. A surrogate, which a model yields if it divides a character, becomes a JSON escape."""
    lines = "".join(json.dumps(chunk, ensure_ascii=False, allow_nan=False, separators=(",", ":")) + "\n" for chunk in chunks)
    return lines.encode(errors="backslashreplace").decode()


def decode(stored: str) -> list[Chunk]:
    """The inverse of `encode`."""
    return [json.loads(line) for line in stored.split("\n")[:-1]]


def compact(chunks: Iterable[Chunk]) -> list[Chunk]:
    """Return chunks that build the same message, with deltas merged and without what a later chunk replaces."""
    kept: list[Chunk] = []
    data: dict[object, int] = {}  # the position of each data part in `kept`
    latest: dict[object, int] = {}  # the position of each other subject's last chunk in this step
    for chunk in chunks:
        kind = chunk["type"]
        subject = _subject(chunk)
        positions = data if kind.startswith("data-") else latest
        earlier = kept[positions[subject]] if subject in positions else {}
        if earlier.get("type") == kind and (kind in DELTAS or kind == "message-metadata" or positions is data):
            kept[positions[subject]] = _fold(earlier, chunk)
            continue
        lasting = {}
        if earlier.get("type") == "tool-input-delta" and kind in ("tool-input-available", "tool-input-error"):
            kept[positions[subject]] = {}
        if earlier.get("preliminary") and kind in ("tool-output-available", "tool-output-error"):
            lasting = {name: value for name, value in earlier.items() if name not in ("output", "preliminary")}
            kept[positions[subject]] = {}
        if kind in ("start-step", "reset-step"):
            latest.clear()
        if kind == "reset-step":
            data.clear()
        if subject:
            positions[subject] = len(kept)
        kept.append(lasting | chunk)
    return [chunk for chunk in kept if chunk]


def merge_metadata(earlier: Any, later: Any) -> Any:
    """Merge metadata as the AI SDK does: objects recursively, while any other value replaces the earlier one."""
    if not (isinstance(earlier, dict) and isinstance(later, dict)):
        return later
    return earlier | {name: merge_metadata(earlier.get(name), value) for name, value in later.items()}


def members(chunk: Chunk, *names: str) -> dict[str, Any]:
    """Return those of a chunk's named members that have a value."""
    return {name: chunk[name] for name in names if chunk.get(name) is not None}


def _subject(chunk: Chunk) -> object:
    """Name the part, or the metadata, that a chunk changes and that a later chunk can change again."""
    match chunk["type"].partition("-")[0]:
        case "text" | "reasoning" as kind:
            return kind, chunk.get("id")
        case "tool":
            return "tool", chunk.get("toolCallId")
        case "data":
            return chunk.get("id") is not None and not chunk.get("transient") and (chunk["type"], chunk["id"])
    return chunk.get("messageMetadata") is not None and "metadata"


def _fold(earlier: Chunk, later: Chunk) -> Chunk:
    if member := DELTAS.get(later["type"]):
        return earlier | {member: earlier[member] + later[member]} | members(later, "providerMetadata")
    if later["type"] == "message-metadata":
        return dict(merge_metadata(earlier, later))
    return earlier | {"data": later.get("data")}
