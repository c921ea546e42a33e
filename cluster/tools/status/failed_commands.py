"""Reports the spaces that have failed commands that nobody retries."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final

from cluster.tools.rpc.rows import Row

SPACES_SHOWN_MAX: Final = 5
KEYS_SHOWN_MAX: Final = 3


def failing_spaces(statuses: Iterable[Any]) -> list[Row]:
    """Merge the `failing_spaces` of the nodes' GetStatus responses."""
    rows: dict[str, Row] = {}
    for each in [space for status in statuses for space in status.failing_spaces]:
        row = rows.setdefault(each.space, {"space": each.space, "keys": [], "kept": False})
        row["keys"] = sorted({*row["keys"], *each.keys})
        row["kept"] |= each.kept
    return [rows[space] for space in sorted(rows)]


def failure_warnings(spaces: Sequence[Row]) -> Iterator[tuple[str, str]]:
    """Yield a message and a next step for each row of `failing_spaces`."""
    for row in spaces[:SPACES_SHOWN_MAX]:
        space = row["space"]
        names = ", ".join(f"{space}/{key}" for key in row["keys"][:KEYS_SHOWN_MAX]) or f"documents of {space}"
        others = " and others" if len(row["keys"]) > KEYS_SHOWN_MAX else ""
        text = f"alarms or other unattended commands have failed in {names}{others}, and are not retried"
        if row["kept"]:
            yield text, f"list them: moot doc failures {space}; fix the cause, then: moot doc failures {space} --repeat"
        else:
            durable = "to make later failures durable and repeatable: moot node finish-upgrade"
            yield text, f"find them before the nodes restart: moot space errors {space}; {durable}"
    if len(spaces) > SPACES_SHOWN_MAX:
        yield "more spaces have failed commands", "moot status --json lists them as `failing_spaces`"
