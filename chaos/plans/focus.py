"""The focus of a run that exercises only a few things."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Focus:
    """What a focused run exercises.

    subjects: the names of its feature, mechanisms, fault tracks and BUGGIFY sites.
    """

    subjects: tuple[str, ...]
