"""Reports how long the archive keeps data that a command has erased or deleted."""

from __future__ import annotations

from typing import Any

from cluster.cli.output import say, suggest
from cluster.foundation.humanize import day


def expiry_json(answer: Any) -> dict[str, Any]:
    """Return the JSON keys for the archive's fields of an EraseDocumentResponse or a DeleteSpaceResponse."""
    return {
        "archive_clear": day(answer.archive_clear_ms),
        "archive_keeps": answer.archive_keeps,
        "archive_keeps_versions": answer.archive_keeps_versions,
        "archive_clear_unknown": answer.archive_clear_unknown,
    }


def warn_of_store(answer: Any) -> None:
    """Print why such a response has no date, if the store is the cause."""
    if answer.archive_clear_unknown:
        suggest("the archive may keep the data, because deleting from it is not known to work; see moot status", "yellow")
    if answer.archive_keeps_versions:
        say(
            "the bucket keeps deleted objects as old versions until its lifecycle rule for noncurrent versions expires them",
            "yellow",
        )
