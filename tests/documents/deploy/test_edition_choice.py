"""Tests for the edition that code gets, and for the warnings about it."""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path

import pytest

import cluster
from cluster.documents.deploy.bundle import FORMAT, from_source
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.deploy.new_code import choose
from cluster.documents.deploy.old_pins import format_named
from cluster.documents.meter import Meter
from cluster.documents.stored_formats import rules as edition_rules
from cluster.errors import InvalidBundle

HEAD = """from typing import Annotated
from {} import Command, Document, Principal, Record, Table, anyone, field, on, read
class Note(Document{}):
    gate = anyone
"""
PLAIN = HEAD.format("moot", "")
GATE = "    @read.gate\n    def enter(self, who: Principal) -> bool:\n        return who != 'eve@acme'\n"
ADOPT = "    @on.adopt\n    def carry_over(self, ctx: Command, guest: Principal) -> None:\n        pass\n"
PUBLIC_MARKER = "class Row(Record):\n    pin: Annotated[int, field.public()] = 0\n"
"""Only editions up to 0.3 accept this, and it exposes nothing."""
INDEX = """    @read.export
    def summary(self) -> "Summary":
        return Summary(1)
class Summary(Record):
    total: int
from moot import Aggregate, measure
class Notes(Aggregate, source=Note.summary):
    gate = anyone
    by_total = measure.index("total")
"""
PRIVATE_KEYS = """    guests: "Table[Guest]" = field.private(key="mail")
    @on.message
    def come(self, ctx: Command) -> "Table[Guest]":
        return self.guests
class Guest(Record):
    mail: str = field.private("")
"""
STRING = """    @read.view
    def seat(self) -> str:
        return str(Seat("ann"))
class Seat(Record):
    holder: str = field.private()
"""
SOURCES = {
    "plain": PLAIN,
    "guests": HEAD.format("moot", ", guests=True"),
    "ctx.delete": PLAIN + "    @on.message\n    def end(self, ctx: Command) -> None:\n        ctx.delete()\n",
    "route": PLAIN + "    @on.http('/-webhook/paid')\n    def paid(self, ctx: Command) -> None:\n        pass\n",
    "public marker": PLAIN + PUBLIC_MARKER,
    "constant": HEAD.format("cluster", "") + "    count = field.public(0)\n",
    "marker": PLAIN + "class Row(Record):\n    pin: Annotated[int, field.private()] = 0\n",
    "who": PLAIN + "    @read.view\n    def score(self, who: str) -> int:\n        return 0\n",
    "adoption": HEAD.format("moot", ", guests=True").replace("    gate = anyone\n", GATE) + ADOPT,
    "open adoption": HEAD.format("moot", ", guests=True") + ADOPT,
    "index": PLAIN + INDEX,
    "private keys": PLAIN + PRIVATE_KEYS,
    "string": PLAIN + STRING + PUBLIC_MARKER,
    "old route": PLAIN
    + "    @on.http('/-webhook/paid')\n    def paid(self, ctx: Command) -> None:\n        pass\n"
    + PUBLIC_MARKER,
}


def chosen(source, pin=None, current=None, newest=FORMAT):
    """current: the format of the space's code, which has no pin, or the edition that it pins."""
    other = from_source(PLAIN)
    deployed = (
        other.pinned(format_named(current, "")) if isinstance(current, str) else current and replace(other, format=current)
    )
    return choose(from_source(source).pinned(pin), lambda bundle: BundleLoader().load(bundle.encode()), deployed, newest)


@pytest.mark.parametrize(
    ("code", "given", "expected", "warning"),
    [
        ("plain", {}, 6, ""),
        ("plain", {"newest": 3}, 3, ""),
        ("plain", {"current": 3}, 3, ""),
        ("plain", {"current": 3, "pin": 4}, 4, ""),
        ("plain", {"current": 5, "pin": 3}, 3, ""),
        ("plain", {"current": 2}, 3, "because edition 0.2 rejects it"),
        ("guests", {"current": 3}, 4, 'add `edition = "0.4"`'),
        ("ctx.delete", {"current": 3}, 4, "document.py:7: edition"),
        ("route", {}, 6, 'add `edition = "0.3"`'),
        ("route", {"current": 3}, 3, "in edition 0.3, a route under /-webhook/ needs no signature"),
        ("route", {"pin": 3}, 3, ""),
        ("public marker", {}, 3, 'add `edition = "0.3"`'),
        ("constant", {}, 1, "count has no type annotation"),
        ("who", {}, 6, "could choose `who`"),
        ("who", {"current": 4}, 6, "could choose `who`"),
        ("who", {"current": 4, "newest": 5}, 5, "could choose `who`"),
        ("plain", {"newest": 5}, 5, ""),
        ("plain", {"current": 5}, 5, ""),
        ("plain", {"current": 6}, 6, ""),
        ("plain", {"current": "0.5"}, 5, ""),
        ("open adoption", {}, 6, ""),
        *(
            row
            for code in ("adoption", "index")
            for row in (
                (code, {}, 6, 'add `edition = "0.5"`'),
                (code, {"current": 4}, 4, 'add `edition = "0.5"`'),
                (code, {"current": 5}, 5, 'add `edition = "0.4"`'),
                (code, {"pin": 5}, 5, ""),
            )
        ),
        ("private keys", {"current": 3}, 3, "security advisory"),
        ("private keys", {"pin": 3}, 3, "security advisory"),
        ("who", {"current": 3}, 3, "security advisory"),
        ("who", {"pin": 3}, 3, "security advisory"),
    ],
)
def test_code_gets_its_pin_or_the_nearest_edition_that_accepts_it(code, given, expected, warning):
    choice = chosen(SOURCES[code], **given)
    assert (choice.bundle.format, choice.program.semantics) == (expected, min(expected, 5))
    assert warning in "\n".join(choice.warnings()) if warning else choice.warnings() == []


@pytest.mark.parametrize(
    ("code", "given", "reason"),
    [
        ("guests", {"pin": 3}, "guests"),
        ("guests", {"newest": 3}, "guests"),
        ("ctx.delete", {"pin": 3}, "edition 0.3 does not have a feature"),
        ("public marker", {"current": 4}, "marker would be ignored"),
        ("constant", {"pin": 5}, "no type annotation"),
        ("plain", {"current": "0.6"}, 'needs a pin; add `edition = "0.6"`'),
        ("private keys", {}, r'(?s)keyed by mail.*0.3 accepts the code, but may expose data.*add `edition = "0.3"`'),
        ("string", {}, "may expose data: document.py:7: the string of a record shows its hidden fields"),
        ("old route", {}, "may expose data: document.py:5: a route under /-webhook/ needs no signature"),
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


@pytest.mark.parametrize("code", ["plain", "guests", "route", "who", "adoption", "index"])
def test_no_later_edition_reaches_unpinned_code(code, monkeypatch):
    """Every rule of the runtime derives from these values, so they must be the same in every future release."""
    seen = set()
    begin = Meter.begin

    def noting(meter, steps, depth, semantics, zoned=False):
        seen.add(semantics)
        begin(meter, steps, depth, semantics, zoned)

    monkeypatch.setattr(Meter, "begin", noting)
    source = f"{SOURCES[code]}# not compiled yet"
    assert chosen(source, newest=FORMAT + 3).bundle.format == 6, "nodes of release 0.6 can run it"
    for format in range(6, FORMAT + 1):  # also a bundle that a program has encoded itself
        declaration = BundleLoader().load(replace(from_source(source), format=format).encode()).declaration
        assert (declaration.semantics, declaration.conflict_semantics, declaration.is_strict) == (5, 4, False)
        assert declaration.gates_asks
    assert seen == {5}


@pytest.mark.slow
def test_no_further_rule_depends_on_the_format_of_a_bundle():
    """A rule that compares the format with 6 or more reaches unpinned code. A new one has to read `Bundle.semantics`."""
    comparison = re.compile(r"(?:\bformat|format_of\(\w+\)) *[<>]=? *([A-Z_0-9]+)")
    sources = Path(cluster.__file__).parent.rglob("*.py")
    found = [(path.name, rule) for path in sources for rule in comparison.findall(path.read_text())]
    found = [(file, rule) for file, rule in found if getattr(edition_rules, rule, 0) >= 6]
    assert found == [("bundle.py", "ASK_GATING")], "`gates_asks` is part of what format 6 has fixed for unpinned code"
