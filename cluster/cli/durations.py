"""Parses durations on the command line, such as 90s, 30m, 2h and 7d."""

from __future__ import annotations

import re
from typing import Final

from cluster.foundation.command_errors import WrongUsage

_SECONDS: Final = {"s": 1, "m": 60, "h": 3600, "d": 86_400}


def length_ms(text: str) -> int:
    """Parse a duration into milliseconds. Raises CommandFailed."""
    found = re.fullmatch(r"([1-9][0-9]{0,7})([smhd])", text)
    if found is None:
        raise WrongUsage(
            f"{text!r} is not a valid duration", state="nothing changed", next_step="use a duration such as 90s, 30m or 2h"
        )
    return int(found[1]) * _SECONDS[found[2]] * 1000
