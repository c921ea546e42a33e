"""What the dashboard can change. Each action is one command of `moot`: the page shows its line, and the server runs that line.

So whoever presses a button can learn the command, repeat it in a script, and gets the same checks, refusals and next steps.

Invariant: only the commands below run, never through a shell. What the page sends becomes operands and values of named options,
and no text of it can name a file or another option.
"""

from __future__ import annotations

import asyncio
import json
import shlex
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from cluster.errors import InvalidRequest, OutcomeUnknown
from cluster.ids import DocumentId, Principal
from cluster.other_name import PACKAGE

TIMEOUT_S: Final = 120.0

Fields = Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Actions:
    """target: the options that name the cluster, as whoever started the dashboard wrote them."""

    target: Sequence[str] = ()

    def command(self, name: str, fields: Fields) -> list[str]:
        """The words after `moot`. Raises InvalidRequest if a field is missing or wrong."""
        if name not in _COMMANDS:
            raise InvalidRequest(f"the dashboard has no action {name!r}")
        return [*_COMMANDS[name](fields), *self.target]

    def line(self, name: str, fields: Fields) -> str:
        """The command as people type it."""
        return shlex.join(["moot", *self.command(name, fields)])

    async def run(self, name: str, fields: Fields) -> Any:
        """Run it. Returns what it prints with --json; a failure is {"error": ...}."""
        process = await asyncio.create_subprocess_exec(
            # -P: the working directory may have a `token.py` or a `moot.py`.
            *(sys.executable, "-P", "-m", PACKAGE, *self.command(name, fields), "--json"),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        try:
            printed, complaint = await asyncio.wait_for(process.communicate(), TIMEOUT_S)
        except TimeoutError:
            raise OutcomeUnknown(f"the command has not ended within {TIMEOUT_S:.0f} s") from None
        finally:
            if process.returncode is None:
                process.kill()
        try:
            return json.loads(printed)
        except ValueError:
            raise OutcomeUnknown(complaint.decode(errors="replace").strip() or "the command said nothing") from None


def _send(fields: Fields) -> list[str]:
    return ["doc", "send", _document(fields), _name(fields, "channel"), _json(fields, "{}"), *_sender(fields)]


def _answer(fields: Fields) -> list[str]:
    return ["doc", "answer", _document(fields), _json(fields, ""), *_sender(fields)]


def _repair(fields: Fields) -> list[str]:
    patch = json.dumps([{"op": "replace", "path": _text(fields, "path"), "value": json.loads(_json(fields, ""))}])
    return ["doc", "repair", _document(fields), "--patch", patch, f"--reason={_text(fields, 'reason')}"]


def _back(fields: Fields) -> list[str]:
    position = _text(fields, "position")
    if not position.replace(".", "", 1).isdecimal():
        raise InvalidRequest(f"{position!r} is no position")
    return ["doc", "repair", _document(fields), "--back-to", position, f"--reason={_text(fields, 'reason')}"]


def _drain(fields: Fields) -> list[str]:
    return ["node", "drain", _name(fields, "node")]


def _undrain(fields: Fields) -> list[str]:
    return [*_drain(fields), "--undo"]


_COMMANDS: Final[Mapping[str, Callable[[Fields], list[str]]]] = {
    "send": _send,
    "answer": _answer,
    "repair": _repair,
    "back": _back,
    "drain": _drain,
    "undrain": _undrain,
}


def _text(fields: Fields, name: str) -> str:
    text = fields.get(name, "").strip()
    if not text:
        raise InvalidRequest(f"{name} is missing")
    return text


def _name(fields: Fields, name: str) -> str:
    """An operand: it begins like no option."""
    text = _text(fields, name)
    if text.startswith("-"):
        raise InvalidRequest(f"{text!r} is no {name}")
    return text


def _document(fields: Fields) -> str:
    return str(DocumentId.parse(_name(fields, "document")))


def _json(fields: Fields, otherwise: str) -> str:
    """JSON on one line. Raises InvalidRequest: a text that is no JSON could name a file."""
    text = fields.get("value", "").strip() or otherwise
    try:
        value = json.dumps(json.loads(text), ensure_ascii=False)
    except (ValueError, RecursionError):
        raise InvalidRequest(f"{text!r} is no JSON: a text has quotes" if text else "value is missing") from None
    return f" {value}" if value.startswith("-") else value  # else a negative number would be an option


def _sender(fields: Fields) -> list[str]:
    who = fields.get("as", "").strip()
    return [f"--as={Principal.parse(who)}"] if who else []
