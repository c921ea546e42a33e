"""One finding of `moot status`: a problem or ongoing work, with a next step.

An error marks the cluster as degraded, a warning will become an error if it is ignored, and a note describes work in progress.
"""

from __future__ import annotations

from typing import TypedDict


class Finding(TypedDict):
    """A finding, as `moot status --json` shows it.

    severity: error, warning or note.
    about: the topic. Programs depend on these values.
    next: the possible actions, least data loss first. May be empty.
    consequence: whether the findings before it are its cause.
    """

    severity: str
    about: str
    text: str
    next: str
    consequence: bool


def finding(severity: str, about: str, text: str, next_step: str = "") -> Finding:
    """Return a finding that is not the consequence of another."""
    return Finding(severity=severity, about=about, text=text, next=next_step, consequence=False)
