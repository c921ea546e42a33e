"""Transfers the settings of a space. They are taken from the list that `moot space settings` shows, so none is forgotten.

Invariant: after an import, each exported setting either has its exported value or was reported with the command that sets it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from functools import partial

from cluster.errors import RejectedError
from cluster.foundation.suggestions import moot
from cluster.tools.rpc.consent import consenting
from cluster.tools.transfer.calls import Admin, Report, insist


async def settings_of(admin: Admin, space: str) -> dict[str, str]:
    """Return the settings that a space overrides, as JSON texts by name."""
    listed = (await insist(admin, "GetSpaceSettings", space=space)).settings
    return dict(sorted((each.name, each.value) for each in listed if each.value))


async def apply_settings(admin: Admin, space: str, wanted: Mapping[str, str], report: Report, *, is_new: bool) -> None:
    """Give a new space the settings that it does not override yet, and report all that still differ."""
    present = await settings_of(admin, space) if wanted else {}
    for name, value in wanted.items():
        if present.get(name) == value:
            continue
        cause = "the space already existed"
        if is_new and name not in present:
            try:  # one at a time, because some need the operator role
                await consenting(partial(insist, admin), "ConfigureSpace", space=space, settings={name: value}, reason="import")
                continue
            except RejectedError as error:
                cause = error.message
        command = moot("space settings", space, set=f"{name}={_as_typed(value)}")
        report.on_note(f"the setting {name} is not imported: {cause}. To set it, run: {command}")


def _as_typed(value: str) -> str:
    """Convert a JSON text to the form that --set takes."""
    with suppress(ValueError, TypeError):
        decoded = json.loads(value)
        return ",".join(decoded) if isinstance(decoded, list) else str(decoded)
    return value
