"""The changes that the dashboard can make. Each action is one `moot` command, which the UI displays and the server runs.

An operator can therefore learn the command and reuse it in a script, and the UI has the same validation, errors and suggested
next steps as the CLI.

Invariant: only the commands below can run, and never through a shell. Input from the UI becomes only operands and values of
fixed options, and can never be interpreted as a file name or another option.
"""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from cluster.errors import InvalidRequest, OutcomeUnknown
from cluster.foundation.import_alias import PACKAGE
from cluster.foundation.suggestions import command_line
from cluster.ids import DocumentId, Principal

TIMEOUT_S: Final = 120.0

Fields = Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Actions:
    """A builder and runner of the `moot` commands behind the dashboard's actions.

    target: the options that select the cluster, as they were passed to `moot dashboard`.
    """

    target: Sequence[str] = ()

    def command(self, name: str, fields: Fields) -> list[str]:
        """Return the arguments of the `moot` command. Raises InvalidRequest if a field is missing or invalid."""
        if name not in _COMMANDS:
            raise InvalidRequest(f"the dashboard has no action {name!r}")
        return _COMMANDS[name](fields)

    def line(self, name: str, fields: Fields) -> str:
        """Return the command as a line for a shell. It omits `target`, which may contain a secret."""
        return command_line(self.command(name, fields))

    async def run(self, name: str, fields: Fields) -> Any:
        """Run the command and return its --json output. A failure is returned as {"error": ...}."""
        process = await asyncio.create_subprocess_exec(
            # -P prevents a `token.py` or `moot.py` in the working directory from being imported.
            *(sys.executable, "-P", "-m", PACKAGE, *self.command(name, fields), *self.target, "--json"),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        try:
            printed, complaint = await asyncio.wait_for(process.communicate(), TIMEOUT_S)
        except TimeoutError:
            raise OutcomeUnknown(f"the command did not finish within {TIMEOUT_S:.0f} s") from None
        finally:
            if process.returncode is None:
                process.kill()
        try:
            return json.loads(printed)
        except ValueError:
            raise OutcomeUnknown(complaint.decode(errors="replace").strip() or "the command produced no output") from None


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
        raise InvalidRequest(f"{position!r} is not a valid position")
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
    """Return a field for use as an operand, rejecting any value that looks like an option."""
    text = _text(fields, name)
    if text.startswith("-"):
        raise InvalidRequest(f"{text!r} is not a valid {name}")
    return text


def _document(fields: Fields) -> str:
    return str(DocumentId.parse(_name(fields, "document")))


def _json(fields: Fields, otherwise: str) -> str:
    """Return the `value` field as one line of JSON. Raises InvalidRequest for anything else, which could be read as a file
    name.
    """
    text = fields.get("value", "").strip() or otherwise
    try:
        value = json.dumps(json.loads(text), ensure_ascii=False)
    except (ValueError, RecursionError):
        raise InvalidRequest(f"{text!r} is not valid JSON: strings must be quoted" if text else "value is missing") from None
    return f" {value}" if value.startswith("-") else value  # otherwise a negative number would be parsed as an option


def _sender(fields: Fields) -> list[str]:
    who = fields.get("as", "").strip()
    return [f"--as={Principal.parse(who)}"] if who else []
