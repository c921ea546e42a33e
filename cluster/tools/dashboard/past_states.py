"""The states and commands in a document's history, in the JSON form that the UI displays.

A step is a command's number in the history, starting at 1. If earlier commands were erased or have expired, step 0 is the state
that they left.
"""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Any, Final

from cluster.documents.execution.program import DocumentProgram
from cluster.documents.state.patches.differences import diff
from cluster.errors import InvalidRequest, PermissionDenied, ReplayDiffers
from cluster.ids import Principal
from cluster.replay.cursor import Cursor
from cluster.replay.file import position_of
from cluster.replay.roles import AssumedRoles
from cluster.replay.timeline import ABSENT, causes, shown
from cluster.tools.admin.history import what_of
from cluster.tools.rpc.rows import Row

COMMANDS_PER_PAGE: Final = 50


class PastStates:
    """A document's exported history, which can be replayed up to any step. Commands may be appended at any time.

    erasure: the command that erased what came before the history, if any. It is listed as step 0.
    """

    def __init__(self, exported: Row, erasure: Row | None = None) -> None:
        self.exported = exported
        self.commands: list[Row] = exported["commands"]
        self.erasure = erasure
        self._cursor = Cursor(exported)

    @property
    def first(self) -> int:
        """The earliest step."""
        return 1 if self.commands and not self.erasure and "record" not in self.exported else 0

    @property
    def last(self) -> int:
        """The latest step."""
        return len(self.commands)

    def command(self, step: int) -> Row | None:
        """Return the command that led to a step, if it is known."""
        row = self.commands[step - 1] if step else self.erasure
        return None if row is None else listed(row, step)

    def page(self, last: int) -> Row:
        """Return the `commands` up to a step, newest first, and the step at which the `older` ones end."""
        earliest = 0 if self.erasure else 1
        last = min(last, self.last)
        first = max(earliest, last - COMMANDS_PER_PAGE + 1)
        commands = [self.command(step) for step in range(last, first - 1, -1)]
        return {"commands": commands, "older": first - 1 if first > earliest else None}

    def at(self, step: int, who: Principal | None) -> Row:
        """Return the state at a step, with its `command` and the paths that this has `changed`.

        who: see `timeline.shown`. If the gate denies access, `denied` says so.

        Raises InvalidRequest or ReplayDiffers.
        """
        if not self.first <= step <= self.last:
            raise InvalidRequest(f"the history of {self.exported['document']} has no command number {step}")

        roles = AssumedRoles()
        before = None
        with suppress(PermissionDenied, ReplayDiffers):
            self._cursor.go_to(max(step - 1, 0))
            before = self._state(who, roles)["value"]

        self._cursor.go_to(step)
        found: Row = {"command": self.command(step), "value": None, "changed": []}
        try:
            found |= self._state(who, roles)
        except PermissionDenied as error:
            found["denied"] = error.message

        if before is not None and found["value"] is not None:
            found["changed"] = [each["path"] for each in diff(before, found["value"], ordered=False)]
        if roles.unknown:
            found["roles_unknown"] = sorted(roles.unknown)
        return found

    def _state(self, who: Principal | None, roles: AssumedRoles) -> Row:
        """Return the `value` at the cursor, which is None if the document does not exist there. Raises PermissionDenied.

        A table's window is replaced by its rows, and its size moves to `totals`. A path into a view is then also a path into
        the state, unless it starts with a name in `computed`.
        """
        instance = self._cursor.instance
        if instance is None:
            return {"value": None}
        value = shown(instance, who, roles=roles)
        if who is None:
            return {"value": value}

        program = self._cursor.program
        assert isinstance(program, DocumentProgram), "only user documents are replayed"
        fields = program.declaration.fields
        windows = {name: value[name] for name in value if name in fields and fields[name].window is not None}
        return {
            "value": value | {name: window["rows"] for name, window in windows.items()},
            "totals": {name: window["total"] for name, window in windows.items()},
            "computed": [name for name in value if name not in fields],
        }

    def why(self, path: str, count: int) -> Row:
        """Return the last `count` commands that changed the value at a path, newest first. Raises InvalidRequest."""
        found = causes(self.exported, path)
        step_at = {position_of(row): step for step, row in enumerate(self.commands, 1)}
        rows = [
            listed(cause.row, step_at[cause.position]) | {"before": _json(cause.before), "after": _json(cause.after)}
            for cause in found[::-1][:count]
        ]
        return {"causes": rows, "more": len(found) > count, "until": str(position_of(self.exported))}


def listed(row: Row, step: int) -> Row:
    """Convert an exported command to the JSON that the UI displays."""
    return {
        "step": step,
        "position": str(position_of(row)),
        "time_ms": row["time_ms"],
        "sender": row["sender"],
        "what": what_of(row),
        "code": row["code"],
        "answer": row["answer"],
    }


def _json(value: Any) -> str | None:
    return None if value is ABSENT else json.dumps(value, ensure_ascii=False)
