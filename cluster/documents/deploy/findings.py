"""`Finding`: a reason not to deploy, as every check reports it. And the error that lists them."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from cluster.documents.sandbox.author_types import as_named
from cluster.errors import InvalidBundle

FINDINGS_SHOWN_MAX: Final = 100


@dataclass(frozen=True, slots=True, order=True)
class Finding:
    """One reason not to deploy."""

    file: str
    line: int
    code: str
    reason: str
    replacement: str

    def __str__(self) -> str:
        return f"{self.file}:{self.line}: {self.code}: {self.reason}; {self.replacement}"


def invalid(findings: list[Finding]) -> InvalidBundle:
    """The error that lists findings by file and line. Of very many it shows the first."""
    ordered = sorted(findings)
    lines = [str(finding) for finding in ordered[:FINDINGS_SHOWN_MAX]]
    if len(ordered) > len(lines):
        lines.append(f"and {len(ordered) - len(lines)} more")
    return InvalidBundle(as_named("\n".join(lines)), findings=len(ordered), first=ordered[0].code)
