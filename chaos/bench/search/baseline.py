"""The benchmark's notes in SQLite, in this process: a contentless FTS5 table, and tables of members and lengths."""

from __future__ import annotations

import sqlite3
from pathlib import Path
from typing import Final

from chaos.bench.search.corpus import PAGE_SIZE, Note, Search

SCHEMA: Final = """
    create virtual table words using fts5(text, content='', detail=none);
    create table members(who, title, id, primary key (who, title)) without rowid;
    create table lengths(id integer primary key, length);
"""


class Baseline:
    """An index of notes in a new database file. Writes join one transaction until `commit`."""

    def __init__(self, file: Path) -> None:
        self.file = file
        self._database = sqlite3.connect(file)
        self._database.executescript(SCHEMA)

    def insert(self, number: int, note: Note) -> None:
        self._database.executemany("insert into members values (?, ?, ?)", [(who, note.title, number) for who in note.members])
        self._index(number, note.text)

    def edit(self, number: int, before: str, after: str) -> None:
        self._database.execute("insert into words(words, rowid, text) values ('delete', ?, ?)", (number, before))
        self._index(number, after)

    def _index(self, number: int, text: str) -> None:
        self._database.execute("insert into words(rowid, text) values (?, ?)", (number, text))
        self._database.execute("replace into lengths values (?, ?)", (number, len(text)))

    def commit(self) -> None:
        self._database.commit()

    def answer(self, search: Search | None) -> list[str] | int:
        """Return the keys on the first page of a search, or without one the sum of all lengths."""
        if search is None:
            return int(self._database.execute("select sum(length) from lengths").fetchone()[0])
        match = "and +id in (select rowid from words where words match :text)" if search.text else ""
        statement = f"select title from members where who = :who {match} order by title limit {PAGE_SIZE}"
        return [title for (title,) in self._database.execute(statement, search._asdict())]

    def reopen(self) -> None:
        """Empty SQLite's caches, as a restart would."""
        self.close()
        self._database = sqlite3.connect(self.file)

    def close(self) -> None:
        self._database.close()
