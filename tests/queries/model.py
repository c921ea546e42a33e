"""The oracle: the notes in SQLite, which filters, sorts, searches, ranks and sums them without any of Moot's code."""

from __future__ import annotations

import fnmatch
import json
import math
import sqlite3
from collections import Counter, defaultdict
from contextlib import contextmanager
from decimal import Decimal

from tests.queries.notes import INDEXES, SCOPED, VALUES

# SQLite has no decimals, so `price` is in thousandths, and `places` is the number of decimal places as written.
SCHEMA = """
CREATE TABLE notes (
    key TEXT PRIMARY KEY, rank INT, title TEXT, price INT, places INT, weight REAL, due INT,
    labels TEXT, members TEXT, team TEXT, draft INT
);
CREATE VIRTUAL TABLE texts USING fts5(key UNINDEXED, heading, text, tokenize = 'unicode61 remove_diacritics 2');
CREATE VIRTUAL TABLE occurrences USING fts5vocab(texts, instance);
"""
EXPORTS = """
WITH exports AS (
    SELECT key, rank + ? AS rank, title, price, places, weight, due, labels, members, team, score_of(key) AS score
    FROM notes WHERE ? OR NOT draft
)
"""
COUNTS = "SELECT key, col, term, count(*) FROM occurrences JOIN texts ON texts.rowid = doc GROUP BY doc, col, term"
EXACT = 10**6
"""The score of an exact title, which exceeds all others."""
SCALARS = {
    "notes": "count(*)",
    "ranks": "ifnull(sum(rank), 0)",
    "dues": "ifnull(sum(due), 0)",
    "prices": "decimal_text(ifnull(sum(price), 0), ifnull(max(places), 0))",
    "lightest": "min(weight)",
    "first_due": "min(due)",
    "last_title": "max(title)",
}
TOPS = {"dearest": "price DESC, key DESC", "lowest": "rank, key"}
GROUPS = {"per_title": ("title", "notes"), "ranks_per_due": ("due", "ranks"), "prices_per_rank": ("rank", "prices")}


def to_column(name, value):
    return int(Decimal(value) * 1000) if name == "price" else value


def decimal_text(thousandths, places):
    return f"{Decimal(thousandths) / 1000:.{places}f}"


def weight(fields):
    """The weight of a word, given the weight, the word's count and the length of each field. Divisors are in 256ths."""
    frequency = 0
    for field_weight, count, length in fields:
        rounded = length if length < 16 else math.floor(2 ** ((math.floor(2 * math.log2(length)) + 1) / 2))
        divisor = math.floor(256 * math.sqrt(rounded)) + math.floor(256 * rounded / 20)
        frequency += count * (2**32 * field_weight // divisor)
    return math.floor(8 * math.log2(frequency)) - 79


def score(fields, query):
    """The score of a note, given the weight and the counted words of each searched field."""
    heaviest = max(field_weight for field_weight, _ in fields)
    if (heaviest, Counter(query.rstrip("*").split())) in fields:
        return EXACT
    words = [word for _, counts in fields for word in counts]
    weights = {word: weight([(each, counts[word], counts.total()) for each, counts in fields if counts]) for word in words}
    return sum(max(map(weights.get, fnmatch.filter(words, pattern)), default=0) for pattern in set(query.split()))


def comparable(result):
    """A result of the cluster in the form of `Model.result`, which has no token and says only whether rows follow."""
    if "rows" in result:
        return {"rows": result["rows"], "more": bool(result["next"])}
    return {"documents": result["documents"], "value": result["value"]}


class Model:
    """The notes that the cluster has acknowledged. Each query names the version of the code that exports them."""

    def __init__(self):
        self._scores = Counter()
        self._database = sqlite3.connect(":memory:", isolation_level=None)
        self._database.row_factory = sqlite3.Row
        self._database.create_function("decimal_text", 2, decimal_text)
        self._database.create_function("score_of", 1, lambda key: self._scores[key])
        self._database.executescript(SCHEMA)

    def close(self):
        self._database.close()

    def put(self, key, note):
        """Replace a note, or remove it if `note` is None."""
        execute = self._database.execute
        execute("DELETE FROM notes WHERE key = ?", [key])
        execute("DELETE FROM texts WHERE key = ?", [key])
        if note is None:
            return

        row = note | {name: json.dumps(note[name]) for name in ("labels", "members")}
        row |= {"key": key, "price": to_column("price", note["price"]), "places": len(note["price"].partition(".")[2])}
        execute(
            "INSERT INTO notes VALUES (:key, :rank, :title, :price, :places, :weight, :due, :labels, :members, :team, :draft)",
            row,
        )
        execute("INSERT INTO texts VALUES (:key, :heading, :text)", row)

    @contextmanager
    def supposing(self, writes):
        """Apply pairs of key and note only inside the block."""
        self._database.execute("BEGIN")
        try:
            for key, note in writes:
                self.put(key, note)
            yield
        finally:
            self._database.execute("ROLLBACK")

    def result(self, code, query, after=None):
        """The result of a query. after: the `place` of the last row of the previous page."""
        if not query.index:
            measures = {name: self._measure(code, name) for name in code.measures}
            return {"documents": measures["notes"], "value": measures}

        if query.index in SCOPED:
            value = self._measure(code, SCOPED[query.index], "team = ?", [query.page["where"]["team"]])
            return {"documents": 0, "value": {query.index: value}}

        conditions = list(_conditions(query, after))
        direction = "DESC" if query.page["reverse"] else "ASC"
        order = ", ".join(["score DESC", *(f"{name} {direction}" for name in (*INDEXES[query.index].by, "key"))])
        self._scores = self.scores(query)
        clauses = f"WHERE {' AND '.join(sql for sql, *_ in conditions)} ORDER BY {order}"
        rows = self._rows(code, clauses, [value for _, *values in conditions for value in values])
        return {"rows": rows[: query.page["limit"]], "more": len(rows) > query.page["limit"]}

    def scores(self, query):
        """The score of each note, by key. Empty unless the query is ranked."""
        scores = Counter()
        if query.is_ranked:
            notes = defaultdict(lambda: defaultdict(Counter))
            for key, name, word, count in self._database.execute(COUNTS):
                notes[key][name][word] = count
            for key, counts in notes.items():
                fields = [(each, counts[name]) for name, each in INDEXES[query.index].weights.items()]
                scores[key] = score(fields, query.words.lower().replace("é", "e"))
        return scores

    def place(self, query, row):
        """A row with its current score. The next page starts there, even if the note changes."""
        return row | {"score": self.scores(query)[row["document"]]}

    def feed(self, code, *, public):
        """The values that a consumer holds once it has caught up, by key."""
        listed = " OR ".join(_is_in(each) for each in map(INDEXES.get, code.indexes) if not (each.personal or each.scoped))
        return {row["document"]: row["value"] for row in self._rows(code, f"WHERE {listed}" if public else "")}

    def _measure(self, code, name, condition="TRUE", values=()):
        if name in TOPS:
            return self._rows(code, f"WHERE {condition} ORDER BY {TOPS[name]} LIMIT 2", values)
        if name in GROUPS:
            by, of = GROUPS[name]
            groups = self._select(code, f"{by}, {SCALARS[of]}", f"WHERE {condition} AND {by} IS NOT NULL GROUP BY {by}", values)
            return {str(group): value for group, value in groups}
        return self._select(code, SCALARS[name], f"WHERE {condition}", values)[0][0]

    def _rows(self, code, clauses, values=()):
        return [{"document": row["key"], "value": _visible(code, row)} for row in self._select(code, "*", clauses, values)]

    def _select(self, code, columns, clauses="", values=()):
        sql = f"{EXPORTS} SELECT {columns} FROM exports {clauses}"
        return self._database.execute(sql, [code.bonus, code.exports_drafts, *values]).fetchall()


def _visible(code, row):
    value = {name: row[name] for name in VALUES} | {"price": decimal_text(row["price"], row["places"])}
    return value | {"labels": json.loads(row["labels"])} if code.shows_labels else value


def _is_in(index):
    return " AND ".join(f"{name} IS NOT NULL" for name in (*index.by, "key"))


def _conditions(query, after):
    """Yield each condition on the rows of a page, followed by its parameters."""
    index, where = INDEXES[query.index], dict(query.page["where"])
    columns = (*index.by, "key")
    yield (_is_in(index),)
    if index.personal:
        yield "? IN (SELECT value FROM json_each(members))", query.who
    if index.scoped:
        yield "team = ?", where.pop("team")

    if words := where.pop(index.words_name, ""):
        yield "key IN (SELECT key FROM texts WHERE texts MATCH ?)", f"{{{' '.join(index.weights)}}}: ({words})"
    for label in where.pop("labels", ()):
        yield "? IN (SELECT value FROM json_each(labels))", label

    for name, value in where.items():
        yield f"{name} = ?", to_column(name, value)
    bounded = columns[len(where)]
    for bound, operator in (("start", ">="), ("stop", "<")):
        if bound in query.page:
            yield f"{bounded} {operator} ?", to_column(bounded, query.page[bound])

    if after is not None:
        last = [*(to_column(name, after["value"][name]) for name in index.by), after["document"]]
        follows = f"({', '.join(columns)}) {'<' if query.page['reverse'] else '>'} ({', '.join('?' * len(last))})"
        yield f"(score < ? OR score = ? AND {follows})", after["score"], after["score"], *last
