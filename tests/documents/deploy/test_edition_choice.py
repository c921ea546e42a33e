"""Tests for the edition that code gets, and for the warnings about it."""

from __future__ import annotations

import pytest

from cluster.documents.deploy.bundle import FORMAT, from_source
from cluster.documents.deploy.edition_choice import choose
from cluster.documents.deploy.loader import BundleLoader
from cluster.errors import InvalidBundle

HEAD = """from typing import Annotated
from {} import Command, Document, Record, anyone, field, on, read
class Note(Document{}):
    gate = anyone
"""
PLAIN = HEAD.format("moot", "")
SOURCES = {
    "plain": PLAIN,
    "guests": HEAD.format("moot", ", guests=True"),
    "ctx.delete": PLAIN + "    @on.message\n    def end(self, ctx: Command) -> None:\n        ctx.delete()\n",
    "route": PLAIN + "    @on.http('/-webhook/paid')\n    def paid(self, ctx: Command) -> None:\n        pass\n",
    "public marker": PLAIN + "class Row(Record):\n    pin: Annotated[int, field.public()] = 0\n",
    "constant": HEAD.format("cluster", "") + "    count = field.public(0)\n",
    "marker": PLAIN + "class Row(Record):\n    pin: Annotated[int, field.private()] = 0\n",
    "who": PLAIN + "    @read.view\n    def score(self, who: str) -> int:\n        return 0\n",
}


def chosen(source, pin=None, current=None, newest=FORMAT):
    return choose(from_source(source).pinned(pin), lambda bundle: BundleLoader().load(bundle.encode()), current, newest)


@pytest.mark.parametrize(
    ("code", "given", "expected", "warning"),
    [
        ("plain", {}, FORMAT, ""),
        ("plain", {"newest": 3}, 3, ""),
        ("plain", {"current": 3}, 3, ""),
        ("plain", {"current": 3, "pin": 4}, 4, ""),
        ("plain", {"current": 5, "pin": 3}, 3, ""),
        ("plain", {"current": 2}, 3, "because edition 0.2 rejects it"),
        ("guests", {"current": 3}, 4, 'add `edition = "0.4"`'),
        ("ctx.delete", {"current": 3}, 4, "document.py:7: edition"),
        ("route", {}, FORMAT, 'add `edition = "0.3"`'),
        ("route", {"current": 3}, 3, "in edition 0.3, a route under /-webhook/ needs no signature"),
        ("route", {"pin": 3}, 3, ""),
        ("public marker", {}, 3, 'add `edition = "0.3"`'),
        ("constant", {}, 1, "count has no type annotation"),
        ("who", {}, FORMAT, "could choose `who`"),
        ("who", {"current": 4}, 5, "could choose `who`"),
        ("who", {"current": 3}, 3, "security advisory"),
        ("who", {"pin": 3}, 3, "security advisory"),
    ],
)
def test_code_gets_its_pin_or_the_nearest_edition_that_accepts_it(code, given, expected, warning):
    choice = chosen(SOURCES[code], **given)
    assert (choice.bundle.format, choice.program.semantics) == (expected, expected)
    assert warning in "\n".join(choice.warnings()) if warning else choice.warnings() == []


@pytest.mark.parametrize(
    ("code", "given", "reason"),
    [
        ("guests", {"pin": 3}, "guests"),
        ("guests", {"newest": 3}, "guests"),
        ("ctx.delete", {"pin": 3}, "edition 0.3 does not have a feature"),
        ("public marker", {"current": 4}, "marker would be ignored"),
        ("constant", {"pin": 5}, "no type annotation"),
        ("who", {"pin": 4}, "could choose `who`"),
        ("who", {"pin": 5}, "could choose `who`"),
        *(("marker", given, "marker would be ignored") for given in ({}, {"current": 3}, {"pin": 3}, {"newest": 3})),
    ],
)
def test_code_that_no_candidate_accepts_is_rejected(code, given, reason):
    with pytest.raises(InvalidBundle, match=reason):
        chosen(SOURCES[code], **given)


def test_an_earlier_edition_does_not_guess_among_several_classes():
    with pytest.raises(InvalidBundle) as rejected:
        chosen(HEAD.format("cluster", "") + "class Other(Document):\n    gate = anyone\n")
    assert rejected.value.details["classes"] == "Note Other"
