"""Tests that today's import stores the documents that each release stored for the same file. See `imports.py`."""

from __future__ import annotations

import pytest

from tests.compatibility.import_inputs import INPUTS
from tests.compatibility.import_results import result_of
from tests.compatibility.imports import RECORDS, recorded, with_import

RESULTS = {(path.stem, each["name"]): each for path in sorted(RECORDS.iterdir()) for each in recorded(path.stem)}

DISPUTED = {
    "0.4.0": {
        "padded cells": "spaces are padding if the type allows None",
        "all text quoted": "Python's csv module writes None as empty quotes, and the type allows None",
        "NA in a string, other text quoted": "the type allows only text",
        "NA in an Enum, other text quoted": "the type declares NA",
        "key beside fields": "the class declares the field, and the file has no other value for it",
    },
    "0.5.0": {
        "empty quotes beside empty cells": "the file writes None differently",
        "empty quotes beside bare text": "the file quotes only where it matters",
        "NA in a string, quoted and bare": "the file quotes NA where it is text",
        "NA in an optional string, other text quoted": "R writes None in this way, and the type allows None",
        "NULL in all columns": "the file writes None as NULL, so an empty cell is text",
        "backslash N in an optional string": "\\N is a null marker, and the type allows None",
        "a decimal comma proves grouping": "a file has one decimal separator",
        "key beside and in fields": "the file has other values for the field",
        "JSON number with a trailing zero": "the numbers are equal, and a Decimal keeps its digits",
    },
}
"""The inputs on which releases disagree, under the release whose documents are kept, with the reason."""
WITHOUT_DOUBT = {"key beside and in fields", "JSON number with a trailing zero"}
"""The disputed inputs that need no note."""
REFUSED = {
    ("0.4.0", "PostgreSQL's text format"): ({"a", "b"}, "it stored null markers and escape sequences as text"),
    ("0.4.0", "an integer that must be grouped"): ({"a"}, "1.250 in the same column suggests that 12.000 is not 12"),
}
"""The keys that a release imported with wrong values, and that are now refused, with the reason."""


@pytest.mark.parametrize(("version", "name"), RESULTS)
@pytest.mark.slow
async def test_a_file_keeps_the_documents_that_a_release_stored(version, name):
    then, notes = RESULTS[version, name], []
    now = await result_of(then, notes)
    expected = then["documents"]
    if kept := next((each for each in DISPUTED if name in DISPUTED[each]), None):
        expected = RESULTS[kept, name]["documents"]
        assert notes or name in WITHOUT_DOUBT, "the command names the doubt"
    if (version, name) in REFUSED:
        refused, _ = REFUSED[version, name]
        assert expected.keys() - now["documents"].keys() == refused
        expected = {key: expected[key] for key in expected.keys() - refused}
    else:
        assert now["exit"] <= then["exit"], "a scheduled import must not start to fail"
    assert {key: now["documents"].get(key) for key in expected} == expected


@pytest.mark.parametrize("name", [name for names in DISPUTED.values() for name in names])
def test_releases_disagree_on_every_disputed_input(name):
    results = [result["documents"] for (_, each), result in RESULTS.items() if each == name]
    assert any(one[key] != other[key] for one in results for other in results for key in one.keys() & other.keys())


def test_every_release_is_recorded():
    assert with_import().keys() <= {version for version, _ in RESULTS}, "run python -m tests.compatibility.imports VERSION"


def test_a_recorded_input_never_changes():
    for (_, name), result in RESULTS.items():
        if name in INPUTS:
            assert INPUTS[name]._asdict().items() <= result.items(), f"give the changed input {name!r} a new name"
