"""Saves mutation test results to a file so that an interrupted run can resume, and prints them as a table.

The file has one JSON object per line: first the options of the run, then one result per mutant. An interrupted run can leave an
incomplete last line, which is dropped so that its mutant is tested again.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TextIO

from chaos.mutants.runner import MutantResult


@dataclass(frozen=True, slots=True)
class SeedRange:
    """The seed range of a mutation test run. All results in one file must use the same range."""

    first: int
    seeds_max: int


class Results:
    """An append-only file of mutation test results, from which an interrupted run can resume. Methods may raise OSError."""

    def __init__(self, file: TextIO) -> None:
        self._file = file

    @classmethod
    def begin(cls, path: Path, conditions: SeedRange) -> Results:
        """Create the file, or overwrite it."""
        results = cls(path.open("w", encoding="utf-8"))
        results._add({"first": conditions.first, "seeds_max": conditions.seeds_max})
        return results

    @classmethod
    def resume(cls, path: Path, conditions: SeedRange) -> tuple[Results, list[MutantResult]]:
        """Open a file to continue it. Returns it with the results that it holds.

        Raises ValueError if it is not a file of results or has other conditions. Then the file is not changed.
        """
        whole, _, _ = path.read_text(encoding="utf-8").rpartition("\n")
        try:
            header, *rows = (json.loads(line) for line in whole.splitlines())
            found = [
                MutantResult(**{**row, "sick": tuple(row["sick"]), "stumbled": tuple(row.get("stumbled", ()))}) for row in rows
            ]
            before = SeedRange(**header)
        except (ValueError, TypeError, KeyError) as error:
            raise ValueError(f"{path} holds no results of planted bugs: {error}") from None
        if before != conditions:
            raise ValueError(f"{path} is of seeds from {before.first} on, {before.seeds_max} at most")
        results = cls(path.open("r+", encoding="utf-8"))
        results._file.truncate(len((whole + "\n").encode()))
        results._file.seek(0, 2)
        return results, found

    def add(self, one: MutantResult) -> None:
        """Append a result and flush it, so that it survives the end of this process."""
        self._add(one.row())

    def _add(self, line: dict[str, Any]) -> None:
        self._file.write(json.dumps(line) + "\n")
        self._file.flush()

    def close(self) -> None:
        self._file.close()


def markdown(found: Iterable[MutantResult]) -> str:
    """The results as a Markdown table."""
    lines = ["| planted bug | what it breaks | seeds | of those with | caught by |", "|---|---|---|---|---|"]
    for one in found:
        by = one.checker if one.caught else "**missed**"
        lines.append(f"| `{one.name}` | {one.story} | {one.seeds} | {one.reach} | {by} |")
    return "\n".join(lines)
