"""Determines which Moot and Python versions the nodes of a cluster run, to show the progress of a rolling upgrade."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import Final

from cluster.errors import ClusterError, PermissionDenied, RejectedError
from cluster.tools.rpc.calls import NodeRoute, ask_one

AMBIGUOUS: Final = "0.1.0"
"""Nodes of release 0.2.0 also report this version."""
MISREPORTED: Final = {"0.3.0.dev0": "0.3.0", "0.4.0.dev0": "0.4.0", "0.5.0.dev0": "0.5.0"}
"""Releases that shipped with a development version number, by the number that their nodes report."""


async def release_of(place: NodeRoute, told: str) -> str:
    """Return the actual release of a node that reports the version `told`.

    Only peers on a later release could identify 0.2.0 by its protocol version, and there may be none. The node is therefore
    probed with a call that 0.1.0 does not support.
    """
    if told != AMBIGUOUS:
        return release_heard(told)
    try:
        await ask_one(place, "GetCounters")
    except PermissionDenied:
        return "0.2.0"  # 0.1.0 has no roles
    except RejectedError:
        return "0.1.0"
    except ClusterError:
        return release_heard(told)
    return "0.2.0"


def release_heard(told: str) -> str:
    """Return the release of a node that cannot be probed, from the version `told` that other nodes report for it."""
    return "0.1.0 or 0.2.0" if told == AMBIGUOUS else MISREPORTED.get(told, told)


def mixture(releases: Iterable[str | None]) -> str:
    """Describe how many nodes run each release, or return an empty string if all run the same one.

    releases: the release of each node, or None if it is unknown.
    """
    return _summary("release", list(releases))


def python_mixture(versions: Iterable[str | None]) -> str:
    """Like `mixture`, for minor versions of Python. `versions` has each node's full version, or None if it is unknown."""
    return _summary("Python", [".".join(version.split(".")[:2]) if version else None for version in versions])


def _summary(what: str, versions: list[str | None]) -> str:
    counts = Counter(version for version in versions if version is not None).most_common()
    if len(counts) < 2:
        return ""
    (version, count), *others = counts
    first = f"{count} of {len(versions)} nodes {_have(count)} {what} {version}"
    return ", ".join([first, *[f"{count} {_have(count)} {version}" for version, count in others]])


def _have(count: int) -> str:
    return "has" if count == 1 else "have"
