"""The results of a measurement: their file, from which it resumes, and their summary."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from chaos.detection.catalog import Fault
from chaos.detection.undo import CannotMeasure


@dataclass(slots=True)
class Result:
    """The outcome of the search for one bug.

    found_by: the search and its failing case; empty if the bug was missed.
    cases: how many cases each search started.
    unconfirmed: the failures that the patch does not explain.
    """

    fault: str
    found_by: str = ""
    seconds: float = 0.0
    output: str = ""
    cases: dict[str, int] = field(default_factory=dict)
    unconfirmed: list[str] = field(default_factory=list)

    def __str__(self) -> str:
        verdict = f"found by {self.found_by}" if self.found_by else "missed"
        cases = ", ".join(f"{count} {search}" for search, count in self.cases.items())
        return "\n  not counted: ".join([f"{self.fault} {verdict} after {self.seconds:.0f} s ({cases})", *self.unconfirmed])


@dataclass(slots=True)
class Measurement:
    """The results for one commit and one time budget, by fault."""

    commit: str
    budget_s: float
    results: dict[str, Result] = field(default_factory=dict)

    def save(self, path: Path) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        draft = path.with_name(f"{path.name}.tmp")
        draft.write_bytes(msgspec.json.format(msgspec.json.encode(self)))
        draft.replace(path)


def resume(path: Path, commit: str, budget_s: float) -> Measurement:
    """The saved measurement, or a new one if there is no file. Raises CannotMeasure."""
    if not path.exists():
        return Measurement(commit, budget_s)
    try:
        saved = msgspec.json.decode(path.read_bytes(), type=Measurement)
    except (OSError, msgspec.DecodeError) as error:
        raise CannotMeasure(f"cannot read the results in {path}: {error}") from error
    if (saved.commit, saved.budget_s) != (commit, budget_s):
        raise CannotMeasure(f"{path} was measured on {saved.commit} with {saved.budget_s:g} s; choose another --output")
    return saved


def summary(faults: Sequence[Fault], results: Mapping[str, Result]) -> Iterator[str]:
    """The detection rate, and the misses by gap."""
    missed = [fault for fault in faults if not results[fault.name].found_by]
    found = len(faults) - len(missed)
    yield f"found {found} of {len(faults)} ({found / len(faults):.0%})"
    for gap in sorted({fault.gap for fault in faults}):
        lines = [f"  {fault.name} {fault.summary}" for fault in missed if fault.gap == gap]
        yield f"{gap}: missed {len(lines)} of {sum(fault.gap == gap for fault in faults)}"
        yield from lines
