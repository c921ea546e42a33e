"""The result of a run, and its verdict. A run passes only if it found nothing wrong and was in a position to."""

from __future__ import annotations

from collections import Counter
from dataclasses import asdict, dataclass
from typing import Any, Literal

from chaos.checkers.linearizability import Verdict
from chaos.live.history.check import CheckResult
from chaos.live.history.nemesis import KINDS, Injection
from chaos.live.history.operations import Operation, Outcome
from chaos.live.history.porcupine_check import ExternalVerdict


@dataclass(frozen=True, slots=True)
class Recording:
    """What happened in a run.

    planted: whether the nodes had the planted bug.
    clients: the description of each client, by number.
    breakdown: why the run ended early, if it did.
    """

    planted: bool
    clients: list[str]
    history: list[Operation]
    injections: list[Injection]
    breakdown: str = ""


@dataclass(frozen=True, slots=True)
class Result:
    """A recording with the verdicts of the checkers. `porcupine` is None if it is not installed."""

    recording: Recording
    checked: CheckResult
    porcupine: ExternalVerdict | None

    @property
    def verdict(self) -> Literal["passed", "failed", "inconclusive"]:
        return "failed" if self._failures() else "inconclusive" if self._doubts() else "passed"

    @property
    def reason(self) -> str:
        """The explanation of the verdict."""
        return (
            "; ".join(self._failures() or self._doubts()) or "the history is linearizable, and every kind of fault took effect"
        )

    def _failures(self) -> list[str]:
        found = [f"list {each.stuck.key} is not linearizable at {each.stuck}" for each in self.checked.anomalies[:1]]
        if self.porcupine and self.porcupine.verdict is Verdict.NOT_LINEARIZABLE:
            found.append("Porcupine rejects the history")
        if self.recording.breakdown:
            found.append(f"the run ended early: {self.recording.breakdown}")
        return found

    def _doubts(self) -> list[str]:
        found = [f"no {kind} fault took effect" for kind, count in self._confirmed().items() if not count]
        began_ns = min((each.began_ns for each in self.recording.injections), default=0)
        ended_ns = max((each.ended_ns for each in self.recording.injections), default=0)
        during = (each for each in self.recording.history if began_ns <= each.began_ns <= ended_ns)
        served = {each.kind for each in during if each.outcome is Outcome.OK}
        found += [f"no {kind} succeeded during the faults" for kind in ("append", "read") if kind not in served]
        found += [f"the search gave up on list {key}" for key in self.checked.undecided]
        if self.porcupine and self.porcupine.verdict is Verdict.UNDECIDED:
            found.append(f"Porcupine is {self.porcupine}")
        if self.recording.planted:
            found.append("the planted bug was not detected")
        return found

    def _confirmed(self) -> dict[str, int]:
        return {kind: sum(each.confirmed for each in self.recording.injections if each.kind == kind) for kind in KINDS}

    def _outcomes(self) -> dict[str, int]:
        counts = Counter(each.outcome for each in self.recording.history)
        return {outcome.name.lower(): counts[outcome] for outcome in Outcome}

    def facts(self) -> list[str]:
        """Summarize the run in a few lines."""
        return [
            *(["Planted bug: stale reads"] if self.recording.planted else []),
            "Operations: " + ", ".join(f"{count:,} {name}" for name, count in self._outcomes().items()),
            "Confirmed faults: " + ", ".join(f"{count} {kind}" for kind, count in self._confirmed().items()),
            f"Built-in checker: {self.checked.verdict.value}",
            f"Porcupine: {self.porcupine or 'not run, because moot-porcupine is not installed'}",
        ]

    def row(self) -> dict[str, Any]:
        """Return the result as a dictionary with stable keys."""
        return {
            "passed": self.verdict == "passed",
            "verdict": self.verdict,
            "reason": self.reason,
            "planted": self.recording.planted,
            "operations": self._outcomes(),
            "faults": [asdict(each) for each in self.recording.injections],
            "checker": self.checked.verdict.value,
            "porcupine": self.porcupine.verdict.value if self.porcupine else None,
            "anomalies": [asdict(each.stuck) for each in self.checked.anomalies],
        }
