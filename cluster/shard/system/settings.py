"""Applies changes to the settings of spaces. `cluster.shard.model.settings` defines their meaning and valid values."""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from cluster.errors import InvalidRequest
from cluster.foundation.access import AccessChange
from cluster.shard.model.settings import NEWER, SETTINGS, SpaceSettings

CHANGES_KEPT_MAX = 20
NUMBER_MAX = (1 << 53) - 1

Number = Annotated[int, Meta(ge=0, le=NUMBER_MAX)]
"""Wider than the valid range, because other releases may have other bounds. The receiving node has validated the value."""
Origin = Annotated[str, Meta(max_length=300)]


class Configure(Struct, forbid_unknown_fields=True, frozen=True):
    """A request to update the settings of a space. Unset fields stay unchanged, and None restores the default."""

    space: str
    steps_max: Number | UnsetType | None = UNSET
    state_bytes_max: Number | UnsetType | None = UNSET
    asks_bytes_max: Number | UnsetType | None = UNSET
    file_bytes_max: Number | UnsetType | None = UNSET
    files_bytes_max: Number | UnsetType | None = UNSET
    """The three fields above are sent only if all nodes support them."""
    history_days: Number | UnsetType | None = UNSET
    http_origins: Annotated[tuple[Origin, ...], Meta(max_length=1000)] | UnsetType | None = UNSET
    reason: Annotated[str, Meta(max_length=1_000)] = ""
    page_policy: Annotated[str, Meta(max_length=4_096)] | UnsetType | None = UNSET
    """Sent only with log version 5."""
    page_spaces: Annotated[tuple[Annotated[str, Meta(max_length=300)], ...], Meta(max_length=1000)] | UnsetType | None = UNSET
    """Sent only with log version 6."""
    expected_history_days: Number | UnsetType | None = UNSET
    """The value from which the change of `history_days` was planned. Sent only with log version 9."""


def needs_newer_nodes(request: Configure) -> bool:
    """Return whether the request changes a setting that releases before 0.3 do not support."""
    return any(getattr(request, name) is not UNSET for name in NEWER)


def decide(request: Configure, known: tuple[SpaceSettings, ...], by: str, now_ms: int) -> tuple[SpaceSettings, ...]:
    """Return the settings of all spaces after a request, sorted by space, or the same object if nothing changes.

    Raises InvalidRequest if the request expects another retention.
    """
    by_space = {each.space: each for each in known}
    before = by_space.get(request.space, SpaceSettings(request.space))
    if request.expected_history_days not in (UNSET, before.history_days):
        raise InvalidRequest("history_days was changed concurrently; review it, and try again")

    given = {name: getattr(request, name) for name in SETTINGS}
    changed = {name: value for name, value in given.items() if value is not UNSET and value != getattr(before, name)}
    if not changed:
        return known
    change = AccessChange(
        now_ms, by, ", ".join(f"{name} {_format_value(value)}" for name, value in changed.items()), request.reason
    )
    changes = (*before.changes, change)[-CHANGES_KEPT_MAX:]
    by_space[request.space] = msgspec.structs.replace(before, **changed, changes=changes)
    return tuple(by_space[name] for name in sorted(by_space))


def _format_value(value: int | str | tuple[str, ...] | None) -> str:
    if value is None:
        return "as usual"
    return f"= {value}" if isinstance(value, int | str) else f"= {', '.join(value) or 'none'}"
