"""The differences from the last release's surface that are intended. Empty the list at each release."""

from __future__ import annotations

from typing import Final

HEADING: Final = "### Upgrading to 0.10"
"""The section of the changelog that must name each break."""
BREAKS: Final[dict[str, str]] = {}
"""The changelog's words for each break, and a regular expression for what `surface.breaks` reports about it."""
