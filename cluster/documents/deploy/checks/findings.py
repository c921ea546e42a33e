"""`Finding`, the common result type of all deployment checks, and the error that lists findings."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from cluster.documents.sandbox.author_types import as_named
from cluster.errors import InvalidBundle

FINDINGS_SHOWN_MAX: Final = 100


@dataclass(frozen=True, slots=True, order=True)
class Finding:
    """An error that prevents a bundle from being deployed, with its location, rule code and suggested fix."""

    file: str
    line: int
    code: str
    reason: str
    replacement: str

    def __str__(self) -> str:
        return f"{self.file}:{self.line}: {self.code}: {self.reason}; {self.replacement}"


def invalid(findings: list[Finding]) -> InvalidBundle:
    """Return the error that lists findings by file and line, up to `FINDINGS_SHOWN_MAX`."""
    ordered = sorted(findings)
    lines = [str(finding) for finding in ordered[:FINDINGS_SHOWN_MAX]]
    if len(ordered) > len(lines):
        lines.append(f"and {len(ordered) - len(lines)} more")
    return InvalidBundle(as_named("\n".join(lines)), findings=len(ordered), first=ordered[0].code)
