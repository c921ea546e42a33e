"""The focus of a run that exercises only a few things."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Focus:
    """What a focused run exercises.

    subjects: the names of its feature, mechanisms, fault tracks and BUGGIFY sites.
    branches: whether copies of the run are audited at its rarest moments.
    """

    subjects: tuple[str, ...]
    branches: bool = True
