"""Which releases and Python versions the nodes of a cluster have, and so how far an upgrade is."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import Final

from cluster.errors import ClusterError, PermissionDenied, RejectedError
from cluster.overview.calls import Place, ask_one

AMBIGUOUS: Final = "0.1.0"
"""Nodes of 0.2.0 say this of themselves, too."""
MISREPORTED: Final = {"0.3.0.dev0": "0.3.0"}
"""Releases that shipped with a development version number, by the number that their nodes report."""


async def release_of(place: Place, told: str) -> str:
    """The release of the node at a place. told: what it says.

    Its peers know 0.2.0 by the version of its protocol, but only peers of a later release could say so, and there may be none.
    So the node is asked for something that 0.1.0 does not know.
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
    """The release of a node that cannot be asked. told: what others have heard of it."""
    return "0.1.0 or 0.2.0" if told == AMBIGUOUS else MISREPORTED.get(told, told)


def mixture(releases: Iterable[str | None]) -> str:
    """How many nodes have which release, for people; empty if there is only one. releases: of each node, None if not known."""
    return _summary("release", list(releases))


def python_mixture(versions: Iterable[str | None]) -> str:
    """Like `mixture`, for the minor versions of Python. versions: the full version of each node, None if not known."""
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
