"""Tests that the same files and document class count as the same code, however they are deployed."""

from __future__ import annotations

from cluster.documents.deploy.bundle import from_source
from cluster.documents.deploy.same_code import as_deployed
from tests.stored_bundles import stored

NOTE = "from cluster import Document, anyone\n\nclass Note(Document):\n    gate = anyone\n"
CODE = from_source(NOTE, name="note")
NEW, OLD = CODE.encode(), stored(CODE, 1, pinned=False).encode()


def test_the_same_files_with_other_rules_are_other_code() -> None:
    assert as_deployed(NEW, OLD) == NEW
    assert as_deployed(NEW, stored(CODE, CODE.format, pinned=False).encode()) == NEW
    assert as_deployed(NEW, from_source(NOTE + "    text: str = ''\n", name="note").encode()) == NEW
    assert as_deployed(NEW, None) == NEW


def test_a_class_may_be_named_or_not() -> None:
    named = from_source(NOTE, name="note", entry="note:Note").encode()
    assert named != NEW
    assert as_deployed(named, NEW) == NEW
    assert as_deployed(NEW, named) == named
    assert as_deployed(named, OLD) == named


def test_another_class_of_the_same_file_is_other_code() -> None:
    both = NOTE + "\nclass List(Document):\n    gate = anyone\n"
    note, other = (from_source(both, name="note", entry=f"note:{name}").encode() for name in ("Note", "List"))
    assert as_deployed(other, note) == other
