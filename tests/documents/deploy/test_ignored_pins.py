"""Tests for the warnings about comments that resemble an edition pin."""

from __future__ import annotations

import pytest

from cluster.documents.deploy.bundle import Bundle, from_source
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.deploy.new_code import choose
from cluster.errors import InvalidBundle

PIN = '# moot: edition = "0.7"'
CODE = "\nfrom moot import Document, anyone\nclass Note(Document):\n    gate = anyone\n"


def load(files):
    return BundleLoader().load(files.encode())


def slips():
    """Yield the pin with each single typing error before its value."""
    for at in range(1, PIN.index("=")):
        before, letter, after = PIN[:at], PIN[at], PIN[at + 1 :]
        yield before + after
        yield before + after[0] + letter + after[1:]
        for typed in (letter.upper(), letter * 2, "x", "\u00a0", f"\u200b{letter}"):
            yield before + typed + after


def test_every_slip_is_honored_rejected_or_reported():
    reported = 0
    for line in slips():
        try:
            files = from_source(line + CODE)
        except InvalidBundle:
            continue
        warnings = list(files.ignored_pins())
        assert (files.semantics, len(warnings)) in ((7, 0), (5, 1)), line
        reported += len(warnings)
    assert reported


@pytest.mark.parametrize(
    "line",
    [
        f" {PIN}",
        f"#{PIN}",
        f"import math  {PIN}",
        '# edition = "0.7"',
        '# moot: version = "0.7"',
        '# tool.moot.edition = "0.7"',
        "# Moot edition 0,7",
        "# Moot\uff1aedition = \u201c0.7\u201d for the scopes",
    ],
)
def test_a_near_miss_keeps_the_edition_and_names_the_line_to_write(line):
    choice = choose(from_source(f'"""A note."""\r{line}{CODE}'), load)
    (warning,) = choice.warnings()
    assert choice.bundle.semantics == 5
    assert warning.startswith("document.py:2: ")
    assert f"`{PIN}`" in warning


@pytest.mark.parametrize(
    "line",
    [PIN, "# edition 0.7 added scopes", "# Moot 0.7", "# second edition: 0.7", "# edition = 2", f"{PIN}\n {PIN}"],
)
def test_prose_and_a_pin_that_changes_nothing_get_no_warning(line):
    assert list(from_source(line + CODE).ignored_pins()) == []


def test_a_second_pin_is_reported():
    (warning,) = from_source(f"{PIN}\n{PIN.replace('7', '6')}{CODE}").ignored_pins()
    assert warning.startswith("document.py:2: this edition pin has no effect; only the first")


def test_a_pin_in_another_module_is_reported_unless_the_code_has_one():
    files = Bundle("shop", (("shop/__init__.py", b""), ("shop/note.py", (PIN + CODE).encode()))).with_own_pin()
    (warning,) = files.ignored_pins()
    assert warning.startswith("shop/note.py:1: ")
    assert list(files.pinned(6).ignored_pins()) == []


def test_a_rejection_names_the_pin_that_would_have_prevented_it():
    with pytest.raises(InvalidBundle, match=r"needs a pin.*\ndocument.py:1: this edition pin has no effect"):
        choose(from_source(PIN.title() + CODE), load, deployed=from_source(PIN + CODE))
