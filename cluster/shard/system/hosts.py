"""Assigns host names to spaces. Gateways serve a space's public page at `/` of its names (`cluster.router.http.virtual_hosts`).

Only operators assign names. Nodes accept requests and issue certificates for these names, so an owner who could choose one
could capture the origin of another space's pages, or of the nodes themselves.

Invariant: a host name belongs to at most one space.
"""

from __future__ import annotations

import re
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from cluster.errors import InvalidRequest
from cluster.foundation.access import AccessChange
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.system.access import Reason, append_change

SPACE_HOSTS_MAX: Final = 16
NAME_CHARACTERS_MAX: Final = 253
_LABEL: Final = r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
_NAME: Final = re.compile(rf"(?:{_LABEL}\.)+(?=[a-z]){_LABEL}")
"""Matches neither `localhost` nor IP addresses, which therefore always serve all spaces."""


class AssignHosts(Struct, forbid_unknown_fields=True, frozen=True):
    """A request to set the host names of a space. adds: whether the space also keeps its current names."""

    space: str
    hosts: tuple[str, ...]
    adds: bool = False
    reason: Reason = ""


def hosts_of(space: str, metadata: ClusterMetadata) -> list[str]:
    """Return the host names of a space, sorted."""
    return [name for name, owner in metadata.hosts if owner == space]


def decide(request: AssignHosts, now: ClusterMetadata, by: str, now_ms: int) -> ClusterMetadata:
    """Return the metadata with a space's new names, or the same object if nothing changes. Raises InvalidRequest."""
    space = request.space
    before = hosts_of(request.space, now)
    names = sorted({*request.hosts, *(before if request.adds else ())})
    if names == before:
        return now

    if len(names) > SPACE_HOSTS_MAX:
        raise InvalidRequest(f"a space can have at most {SPACE_HOSTS_MAX} host names")
    others = {name: owner for name, owner in now.hosts if owner != space}
    for name in names:
        if len(name) > NAME_CHARACTERS_MAX or not _NAME.fullmatch(name):
            raise InvalidRequest(
                f"invalid host name {name[:NAME_CHARACTERS_MAX]!a}: expected an ASCII domain name with a dot and without a "
                "scheme or port, such as quiz.example or quiz.localhost"
            )
        if name in others:
            raise InvalidRequest(
                f"the host name {name} belongs to space {others[name]}; to release the names of that space, run: "
                f"moot space settings {others[name]} --reset hosts"
            )

    change = AccessChange(now_ms, by, f"host names of {space}: {', '.join(names) or 'none'}", request.reason)
    return replace(
        now,
        version=now.version + 1,
        hosts=tuple(sorted((others | dict.fromkeys(names, space)).items())),
        access=append_change(now.access, change) if now.access.secure else now.access,
    )
