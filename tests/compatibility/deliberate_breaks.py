"""The differences from the last release's surface that are intended. Empty the list at each release."""

from __future__ import annotations

from typing import Final

HEADING: Final = "### Upgrading to 0.9"
"""The section of the changelog that must name each break."""
BREAKS: Final = {
    "`moot space check`": r"(cli moot|json moot !) space check\b.* was removed",
    "`moot node drop-indexes`": r"(cli|json) moot node drop-indexes\b.* was removed",
    "`moot secrets status --node-data`": r"cli moot secrets status lost --node-data=",
    "the key `edition`": r"json moot .* lost \S*\.edition(\.\w+)?",
    # The warning was all that `moot dev` printed for the observed document.
    "`EditionWarning`": r"python cluster\.errors\.EditionWarning was removed|json moot dev .* lost \.printed",
    "the key `viewers_chosen`": r"json moot .* lost \S*\.viewers_chosen",
    "the key `warns`": r"json moot space explain .* lost \.warns",
    "`--cluster-only`": r"cli moot (context add|token create) lost --cluster-only",
    "`grpc_server`": r"(setting grpc_server|variable MOOT_GRPC_SERVER) was removed|cli moot .* lost --grpc-server=",
}
"""The changelog's words for each break, and a regular expression for what `surface.breaks` reports about it."""
