"""Tests that quotation marks never join the rows of an imported table silently, and that markup never becomes data."""

from __future__ import annotations

import csv
import io
import random

import pytest

from cluster.documents.deploy.bundle import from_source
from tests.tools.transfer.importer import import_file

BUNDLE = from_source("""
from moot import Document, anyone

class Review(Document):
    gate = anyone
    title: str = ""
    body: str = ""
""").encode()


async def imported(text, **options):
    """Return the cells by key, the refusals and the notes."""
    notes = []
    states, problems = await import_file(BUNDLE, text.encode(), notes=notes, **options)
    return {key: [state["title"], state["body"]] for key, state in states.items()}, problems, notes


def random_table(rng, cells):
    return {f"r{number}": [rng.choice(cells), rng.choice(cells)] for number in range(rng.randint(2, 6))}


@pytest.mark.parametrize("delimiter", ",;\t|")
async def test_a_file_without_quoting_loses_no_row_silently(delimiter):
    rng = random.Random(delimiter)
    joined = 0
    for _ in range(20):
        table = random_table(rng, ["fine", "fine", "", '"Best ever', 'the 27"'])
        text = "".join(delimiter.join([key, *cells]) + "\n" for key, cells in ({"key": ["title", "body"]} | table).items())
        assert await imported(text, quoting="none") == (table, [], []), text

        stored, problems, _ = await imported(text)
        assert stored.items() <= table.items(), text
        assert stored == table or problems, text
        assert all("--quoting none" in each.cause for each in problems), text
        joined += any("could also be separate rows" in each.cause for each in problems)
    assert joined


@pytest.mark.parametrize("delimiter", ",;\t|")
async def test_a_file_with_quoting_is_read_exactly_or_names_the_option(delimiter):
    rng = random.Random(delimiter)
    like_rows = delimiter.join(["a", "b", "c\nd", "e", "f"])
    refused = 0
    for _ in range(20):
        table = random_table(rng, ["fine", "fine", "fine", "two\r\nlines", 'a 27" screen', like_rows])
        out = io.StringIO()
        csv.writer(out, delimiter=delimiter).writerows([("key", "title", "body"), *([key, *row] for key, row in table.items())])
        text = out.getvalue()
        assert await imported(text, quoting="csv") == (table, [], []), text

        stored, problems, notes = await imported(text)
        doubtful = {key for key, cells in table.items() if like_rows in cells}
        has_proof = any(cells != ["fine", "fine"] for key, cells in table.items() if key not in doubtful)
        assert stored == {key: cells for key, cells in table.items() if has_proof or key not in doubtful}, text
        assert ["--quoting csv" in each.cause for each in problems] == [True] * (len(table) - len(stored)), text
        assert len(notes) == bool(doubtful and has_proof), text
        refused += len(problems)
    assert refused


async def test_a_file_that_shows_no_quoting_loses_no_quotation_marks():
    text = 'key,title,body\na,"Great",\nb,the 27",\n'
    stored, (problem,), notes = await imported(text)
    assert (stored, problem.line, notes) == ({"b": ['the 27"', ""]}, 2, [])
    assert (await imported(text, quoting="none"))[0]["a"] == ['"Great"', ""]
    assert (await imported(text, quoting="csv"))[0]["a"] == ["Great", ""]


async def test_a_stray_quotation_mark_outweighs_the_proof_of_quoting():
    stored, (problem,), _ = await imported('key,title,body\na,"x, y",\nb,"Best,\nc,the 27",\nd,the 24",\n')
    assert (list(stored), problem.line) == (["a", "d"], 3)


@pytest.mark.parametrize(
    ("rows", "stored", "note"),
    [
        ('"=""007""",="01",x\n', {"007": ["01", "x"]}, 'line 2: a formula such as ="007" is read as its text'),
        ("---,-----,----\na,---,-\n", {"a": ["---", "-"]}, "line 2: rules across the table are skipped"),
        ("a,b,c\nkey,title,body\n", {"a": ["b", "c"]}, "line 3: repetitions of the header are skipped"),
        ('a,"Good, big",the 27"\n', {"a": ["Good, big", 'the 27"']}, "line 2: the quotation marks around a cell are removed"),
    ],
)
async def test_a_note_names_what_is_left_out(rows, stored, note):
    found, problems, notes = await imported("key,title,body\n" + rows)
    assert (found, problems, [each[: len(note)] for each in notes]) == (stored, [], [note])


async def test_stated_quoting_keeps_a_formula():
    assert await imported('key,title,body\na,"=""007""",\n', quoting="csv") == ({"a": ['="007"', ""]}, [], [])
