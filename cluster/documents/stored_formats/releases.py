"""What nodes and their tools share to recognize and report earlier releases."""

from __future__ import annotations

from typing import Final

import cluster

MUST_BE_DEPLOYED: Final = "it must be deployed again"
"""The words with which the report of a space introduces an obstacle to restamping it."""


def is_older(release: str) -> bool:
    """Return whether a release has a lower major or minor number than this one."""
    return _series(release) < _series(cluster.__version__)


def _series(release: str) -> list[int]:
    return [int(part) for part in release.split(".")[:2]]
