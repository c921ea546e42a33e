"""Tests for which commands fail when they make an export too large for its index."""

import json

import pytest

from cluster.documents.runtime import Code, Invocation
from cluster.documents.stored_formats.rules import CLIENT_INDEX_LIMITS, INDEX_LIMITS
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import loaded

SOURCE = """
from moot import Aggregate, Command, Document, Record, anyone, field, measure, on, read
class Row(Record):
    text: str
class Note(Document):
    gate = anyone
    size: int = field.public(0)
    @on.construct
    def begin(self, ctx: Command, size: int) -> None:
        self.size = size
    @read.export
    def row(self) -> Row:
        return Row("x" * self.size)
class Notes(Aggregate, source=Note.row):
    gate = anyone
    every = measure.index()
"""


@pytest.mark.parametrize(
    ("format", "sender", "code"),
    [
        (INDEX_LIMITS - 1, "ann@acme", Code.OK),
        (INDEX_LIMITS, "ann@acme", Code.BUDGET),
        (None, "ann@acme", Code.OK),
        (CLIENT_INDEX_LIMITS - 1, "document:notes/a@moot", Code.BUDGET),
        (CLIENT_INDEX_LIMITS, "document:notes/a@moot", Code.OK),
        (CLIENT_INDEX_LIMITS, "document:notes/a@acme", Code.BUDGET),
        (CLIENT_INDEX_LIMITS, "operator@moot", Code.BUDGET),
    ],
)
def test_an_oversized_export_fails_a_creation_that_someone_can_retry(format, sender, code):
    note = loaded(SOURCE, format=format).new(DocumentId("notes", "one"))
    payload = json.dumps({"size": 70_000}).encode()
    assert note.run(Invocation("", payload, Principal.parse(sender), 0, bytes(32), 1)).code is code
