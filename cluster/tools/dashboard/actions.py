"""The changes that the dashboard can make. Each action is one `moot` command, which the UI displays and the server runs.

An operator can therefore learn the command and reuse it in a script, and the UI shows what the CLI prints: the same results,
errors and next steps.

Invariant: only the commands below can run, and never through a shell. Input from the UI becomes only operands and values of
fixed options, and can never be interpreted as a file name or another option. It is never trimmed or reformatted.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from cluster.errors import InvalidRequest, OutcomeUnknown
from cluster.foundation.command_errors import Exit
from cluster.foundation.import_alias import PACKAGE
from cluster.foundation.suggestions import command_line
from cluster.ids import DocumentId, Principal

TIMEOUT_S: Final = 120.0
ARGUMENT_BYTES_MAX: Final = 128 * 1024 - 1
"""Linux starts no process with a longer argument."""
_TERMINAL_VARIABLES: Final = ("COLUMNS", "FORCE_COLOR", "TTY_COMPATIBLE")
"""They would make the command wrap and color its output."""
_NEXT: Final = "\n  next     "
"""The start of the last part of an error. A user's text cannot imitate it, because the CLI indents such text further."""

Fields = Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Outcome:
    """How a command has ended.

    output: what it has printed, except for `next_step`.
    next_step: what its error suggests, or empty.
    """

    code: Exit
    output: str
    next_step: str

    @classmethod
    def of(cls, status: int, printed: str) -> Outcome:
        """Interpret the exit status and the output of a command."""
        code = Exit(status) if status in range(Exit.OPERATOR + 1) else Exit.UNKNOWN  # a signal may arrive at any point
        output, _, next_step = printed.rstrip("\n").partition(_NEXT)
        return cls(code, output, next_step)

    @property
    def consent(self) -> str:
        """The digest of the plan that the command needs consent to, or empty."""
        found = re.match(r"to accept this plan, repeat the command with --consent (\w+)", self.next_step)
        return found[1] if found else ""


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
        words = _COMMANDS[name](fields)
        if any("\0" in word for word in words):
            raise InvalidRequest("a command cannot contain the character U+0000")
        if any(len(word.encode()) > ARGUMENT_BYTES_MAX for word in words):
            raise InvalidRequest("the input exceeds 128 KiB: pass it to the command as a file")
        return words

    def line(self, name: str, fields: Fields) -> str:
        """Return the command as a line for a shell. It omits `target`, which may contain a secret."""
        return command_line(self.command(name, fields))

    async def run(self, name: str, fields: Fields) -> Outcome:
        """Run the command. Raises InvalidRequest like `command`, and OutcomeUnknown if it does not finish."""
        words = self.command(name, fields)
        inherited = {variable: value for variable, value in os.environ.items() if variable not in _TERMINAL_VARIABLES}
        process = await asyncio.create_subprocess_exec(
            # -P prevents a `token.py` or `moot.py` in the working directory from being imported.
            *(sys.executable, "-P", "-m", PACKAGE, *words, *self.target),
            env={**inherited, "PYTHONIOENCODING": "utf-8"},
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        try:
            printed, _ = await asyncio.wait_for(process.communicate(), TIMEOUT_S)
        except TimeoutError:
            raise OutcomeUnknown(f"the command did not finish within {TIMEOUT_S:.0f} s") from None
        finally:
            if process.returncode is None:
                process.kill()
        return Outcome.of(await process.wait(), printed.decode(errors="replace"))


def _send(fields: Fields) -> list[str]:
    return ["doc", "send", _document(fields), _name(fields, "channel"), _json(fields, "{}"), *_sender(fields)]


def _answer(fields: Fields) -> list[str]:
    return ["doc", "answer", _document(fields), _json(fields, ""), *_sender(fields)]


def _repair(fields: Fields) -> list[str]:
    path = json.dumps(_text(fields, "path"), ensure_ascii=False)
    patch = f'[{{"op": "replace", "path": {path}, "value": {_json(fields, "")}}}]'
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
    text = fields.get(name, "")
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
        json.loads(text)
    except (ValueError, RecursionError):
        raise InvalidRequest(f"{text!r} is not valid JSON: strings must be quoted" if text else "value is missing") from None
    value = re.sub(r"[\r\n]\s*", " ", text)  # no string of valid JSON contains a line break
    return f" {value}" if value.startswith("-") else value  # otherwise a negative number would be parsed as an option


def _sender(fields: Fields) -> list[str]:
    who = fields.get("as", "")
    return [f"--as={Principal.parse(who)}"] if who else []
