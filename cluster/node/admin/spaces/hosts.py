"""Validates and commits changes to the host names of spaces."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import msgspec
from msgspec.structs import asdict

from cluster.errors import InvalidSetting, PermissionDenied
from cluster.foundation.decoding import UNDECODABLE
from cluster.foundation.suggestions import moot
from cluster.node.admin.context import AdminContext, Row
from cluster.shard.system import access, hosts
from cluster.shard.system.hosts import SPACE_HOSTS_MAX, AssignHosts, hosts_of
from cluster.shard.system.program import HOSTS_CHANNEL

SETTING: Final = "hosts"
LEGAL: Final = f"at most {SPACE_HOSTS_MAX} host names"


def parse(encoded: str) -> tuple[str, ...]:
    """Parse the setting's JSON: a list, a comma-separated string or null. Raises InvalidSetting."""
    try:
        value = msgspec.json.decode(encoded, type=list[str] | str | None) or []
    except UNDECODABLE:
        excerpt = encoded[:200]
        why = f"{SETTING} = {excerpt} is not valid; expected {LEGAL}"
        raise InvalidSetting(why, setting=SETTING, value=excerpt, legal=LEGAL) from None
    return normalize_hosts(value.split(",") if isinstance(value, str) else value)


def normalize_hosts(names: Iterable[str]) -> tuple[str, ...]:
    """Return host names as browsers send them."""
    return tuple(name.strip().lower() for name in names)


def would_change(context: AdminContext, request: AssignHosts) -> bool:
    """Whether a request would change anything. Raises InvalidRequest or PermissionDenied if it would be rejected."""
    metadata = context.core.metadata.current
    current = set(hosts_of(request.space, metadata))
    wanted = set(request.hosts)
    if wanted == current or (request.adds and wanted < current):
        return False
    try:
        access.check_sender(context.system_document.sender, metadata.access, request)
    except PermissionDenied:
        why = f"only an operator can change host names, with: {moot('space settings', request.space, set=f'{SETTING}=NAME')}"
        raise PermissionDenied(why, role="operator") from None
    return hosts.decide(request, metadata, "", 0) is not metadata


async def commit(context: AdminContext, request: AssignHosts) -> int:
    """Commit a request that `would_change` has accepted, and return the new metadata version. Raises ClusterError."""
    version: int = (await context.system_document.decide(HOSTS_CHANNEL, asdict(request)))["version"]
    return version


def setting_row(context: AdminContext, space: str) -> Row:
    """Describe the host names of a space as one of its settings."""
    names = hosts_of(space, context.core.metadata.current)
    return {
        "name": SETTING,
        "value": msgspec.json.encode(names).decode() if names else "",
        "usual": "none",
        "legal": LEGAL,
        "about": "the host names at whose root the public page is served; only operators can change this",
    }
