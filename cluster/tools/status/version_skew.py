"""Determines which Moot and Python versions the nodes of a cluster run, to show the progress of a rolling upgrade."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable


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
