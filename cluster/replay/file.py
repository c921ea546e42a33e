"""The history of a document as a file. `moot doc log --export` writes it.

The file is JSON. It has everything that determines the state: the address of the document, the code of each version that ran,
and every command with its time, seed, code and answer. If nodes have deleted the oldest commands, it has the document's
`record` from before the others. A file of what one principal saw has no commands, but `seen` (seen.py).
"""

from __future__ import annotations

import base64
import json
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec

from cluster.documents.runtime import Code, Limits
from cluster.errors import InvalidRequest
from cluster.ids import DocumentId, Position
from cluster.shard.apply.aborts import abort_in
from cluster.shard.model.entries import Abort, CommandKind, HistoryRow, command_seed
from cluster.text_files import text_of
from cluster.v1 import admin_pb2

FORMAT: Final = 1
KINDS: Final = {kind.public_name: kind for kind in CommandKind}

CODE_BRINGING: Final = (1, 7, 11, 12)
"""Kinds of commands that set the code of a document, as numbered in admin.proto: create, upgrade, thaw, fork."""


class _Place(msgspec.Struct):
    epoch: int
    index: int


class _Timed(msgspec.Struct):
    time_ms: Annotated[int, msgspec.Meta(ge=0, le=253_402_300_799_999)]
    """Before the year 10000: Python has no later times."""


class _Row(_Timed):
    position: _Place
    kind: str
    sender: str
    channel: str
    payload: str
    seed: str
    code: str
    answer: str
    code_hash: str


class _History(msgspec.Struct):
    """What is read of a file before its commands run."""

    document: str
    commands: list[_Row]
    seen: _Timed | None = None


def export_of(
    document: DocumentId, commands: list[Any], bundles: dict[bytes, bytes], inspected: Any, *, whole: bool, record: bytes
) -> dict[str, Any]:
    """The content of the file, from answers of AdminService. whole: the commands begin with the first one of the document.
    record: the document before the commands; empty if they create it.
    """
    position = Position(inspected.position.epoch, inspected.position.index)
    rows = [command_row(command) for command in commands]
    content = exported(document, position, inspected.chain, rows, {n.hex(): b for n, b in bundles.items()}, whole=whole)
    return content | {"record": base64.b64encode(record).decode()} if record else content


def exported(
    document: DocumentId,
    position: Position,
    chain: bytes,
    rows: list[dict[str, Any]],
    bundles: dict[str, bytes],
    *,
    whole: bool,
) -> dict[str, Any]:
    """The content of the file. rows: the commands in order. bundles: bundle by its hash in hexadecimal."""
    return {
        "format": FORMAT,
        "document": str(document),
        "position": {"epoch": position.epoch, "index": position.index},
        "chain": chain.hex(),
        "whole": whole,
        "bundles": {name: base64.b64encode(bundle).decode() for name, bundle in bundles.items()},
        "commands": rows,
    }


def stored_rows(epoch: int, first: int, row: HistoryRow) -> list[dict[str, Any]]:
    """The commands of one stored row of history. first: the index of the first of them."""
    return [
        {
            "position": {"epoch": epoch, "index": first + place},
            "kind": CommandKind(command.kind).name.lower(),
            "sender": command.principal,
            "channel": command.channel,
            "payload": command.payload.decode(),
            "time_ms": row.now_ms,
            "seed": command_seed(row.seed, row.offsets[place]).hex(),
            "code": Code(row.codes[place]).name,
            "answer": row.answers[place].decode(),
            "code_hash": command.code_hash.hex(),
            **({} if row.limits is None else {"limits": msgspec.to_builtins(row.limits)}),
        }
        for place, command in enumerate(row.commands)
    ]


def command_row(command: Any) -> dict[str, Any]:
    """One command of a history as JSON values."""
    limits = [command.steps_max, command.state_bytes_max, command.asks_bytes_max]
    return {
        "position": {"epoch": command.position.epoch, "index": command.position.index},
        "kind": KINDS[admin_pb2.CommandKind.Name(command.kind)].name.lower(),
        "sender": command.sender,
        "channel": command.channel,
        "payload": command.payload.decode(),
        "time_ms": command.time_ms,
        "seed": command.seed.hex(),
        "code": command.code,
        "answer": command.answer.decode(),
        "code_hash": command.code_hash.hex(),
        **({"limits": limits} if any(limits) else {}),
    }


def position_of(row: dict[str, Any]) -> Position:
    """The position of a command."""
    return Position(row["position"]["epoch"], row["position"]["index"])


def limits_of(row: dict[str, Any]) -> Limits | None:
    """Those of its space, under which a command ran."""
    return msgspec.convert(row["limits"], Limits) if "limits" in row else None


def abort_of_row(row: dict[str, Any]) -> Abort | None:
    """The cause of a command's abort; None if it was not aborted."""
    return abort_in(Code.BUDGET, row["answer"].encode()) if row["code"] == Code.BUDGET.name else None


def read_export(path: Path) -> dict[str, Any]:
    """Read a file of `export_of`. Raises InvalidRequest if it is not one, OSError if it cannot be read."""
    try:
        exported = json.loads(text_of(path.read_bytes()))
        if not isinstance(exported, dict):
            raise ValueError("it is no JSON object")
        if exported["format"] != FORMAT:
            raise InvalidRequest(f"{path} has format {exported['format']!r}, this release reads {FORMAT}")
        for name in ("document", "position", "chain", "whole", "bundles", "commands"):
            exported[name]
        msgspec.convert(exported, _History)
    except (ValueError, RecursionError, KeyError) as error:
        why = f"it has no {error}" if isinstance(error, KeyError) else error
        raise InvalidRequest(f"{path} is not an exported history: {why}") from None
    return exported
