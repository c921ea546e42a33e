"""Decides whether and when a node's process is restarted."""

from __future__ import annotations

from typing import Final

from cluster.foundation.command_errors import Exit

REMOVED: Final = 78
"""The `--removed-exit-code` of supervised nodes."""
DELAY_S_MIN: Final = 0.5
DELAY_S_MAX: Final = 30.0
STABLE_S: Final = 60.0
"""How long a process must run before its earlier crashes are forgotten."""


def restart_delay_s(code: int, ran_s: float, last_delay_s: float) -> float | None:
    """Return the delay before a process that exited with `code` is restarted, or None if it needs an operator.

    A process that stopped gracefully is restarted too, so an operator can restart a single node with SIGTERM.
    """
    if code in (Exit.USAGE, Exit.OPERATOR, REMOVED):
        return None
    if ran_s >= STABLE_S:
        return DELAY_S_MIN
    return min(max(DELAY_S_MIN, 2 * last_delay_s), DELAY_S_MAX)
