"""Prints docs/consent.md, with current tables from `cluster.node.admin.call_effects`."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from cluster.node.admin.call_effects import CALLS, Safeguard

PAGE: Final = Path(__file__).parents[1] / "consent.md"


def page() -> str:
    """Return the page as Markdown. The text above its first table is written by hand."""
    introduction = PAGE.read_text(encoding="utf-8").partition("\n## ")[0]
    lines = [introduction.rstrip()]
    for safeguard in Safeguard:
        lines += ["", f"## {safeguard.value}", "", "| Call | Command | Effect |", "|---|---|---|"]
        for method, row in CALLS.items():
            if row.safeguard is safeguard:
                command = row.command and f"`moot {row.command}`"
                lines.append(f"| `{method}` | {command} | {row.effects} |")
    return "\n".join(lines) + "\n"


if __name__ == "__main__":
    print(page(), end="")
