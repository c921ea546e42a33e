"""The wording for failed commands that `moot doc failures` and the dashboard share."""

from __future__ import annotations

from cluster.documents.execution.unattended import UNKNOWN
from cluster.foundation.humanize import counted
from cluster.tools.rpc.rows import Row


def failed_command_text(row: Row) -> str:
    """Describe the command of a row of ListFailures."""
    if row["dropped"]:
        return f"{counted(row['dropped'], 'command')}, not kept"
    words = ["unknown outcome of" if row["kind"] == UNKNOWN else row["kind"]]
    if not row["channel"].startswith("-"):
        words.append(row["channel"])
    if row["peer"]:
        words.append(f"({row['peer']})")
    return " ".join(filter(None, words))
