"""The patches that bring fixed bugs back. chaos/README.md describes their headers."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from email.parser import HeaderParser
from pathlib import Path

from chaos.detection.catalog import Fault

UNDOS = Path(__file__).with_name("undos")
HEADERS = {"Note", "Proof", "Without", "Obsolete"}
SAMPLE_SIZE = 30


class CannotMeasure(Exception):
    """A problem with the patches, the checkout or the saved results, which would falsify the measurement."""


@dataclass(frozen=True, slots=True)
class Undo:
    """A patch that reverts one fix.

    proof: the pytest node ID or the episode that fails with the patch.
    without: the tests, episodes and simulator functions that were written for the fix, including the proof.
    obsolete: why the bug cannot be brought back, in which case the patch is empty.
    """

    path: Path
    files: tuple[str, ...]
    proof: str
    without: tuple[str, ...]
    obsolete: str


def read_undo(path: Path) -> Undo:
    """Raises CannotMeasure."""
    text = path.read_text()
    headers = HeaderParser().parsestr(text)
    if unknown := set(headers) - HEADERS:
        raise CannotMeasure(f"{path.name} has the unknown header {min(unknown)}")
    files = tuple(line.removeprefix("+++ b/") for line in text.splitlines() if line.startswith("+++ b/"))
    proof, obsolete = headers.get("Proof", ""), " ".join(headers.get("Obsolete", "").split())
    if not obsolete and not (proof and files):
        raise CannotMeasure(f"{path.name} needs either a Proof header and a diff, or an Obsolete header")
    return Undo(path, files, proof, (proof, *headers.get_all("Without", [])), obsolete)


def sample(candidates: Iterable[Fault], directory: Path = UNDOS, size: int = SAMPLE_SIZE) -> dict[Fault, Undo]:
    """The first `size` candidates that can be undone, and the obsolete ones among them. Raises CannotMeasure."""
    undos, missing, left = {}, [], size
    for fault in candidates:
        if not left:
            break
        if (path := directory / f"{fault.name}.patch").exists():
            undos[fault] = read_undo(path)
            left -= not undos[fault].obsolete
        else:
            missing.append(f"{path.name}: {fault.summary}")
            left -= 1
    if missing:
        raise CannotMeasure("\n  ".join([f"these patches are missing from {directory}:", *missing]))
    return undos
