"""The file in which a worker names each case before it starts. The last line is the one that failed, crashed or hung."""

from __future__ import annotations

from pathlib import Path


class Journal:
    """The file of started cases. earlier: those of previous processes."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self.earlier = set(path.read_text().splitlines())

    def start(self, case: object) -> None:
        with self._path.open("a") as file:
            print(case, file=file)
