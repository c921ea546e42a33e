"""Tests that the arguments of views are bounded in their canonical form, which a node validates again."""

import json

import pytest

from cluster.documents.views.arguments import ARGUMENTS_BYTES_MAX
from cluster.errors import TooLarge

SOURCE = """
from moot import Document, Record, anyone, read

class Filter(Record):
    text: str
    limit: int = 10

class Shop(Document):
    gate = anyone

    @read.view
    def found(self, wanted: Filter | None = None) -> int:
        return 0
"""


def test_arguments_are_bounded_with_their_defaults(stage):
    shop = stage(SOURCE).instance

    def canonical(length):
        return shop.arguments(json.dumps({"found": {"wanted": {"text": "x" * length}}}).encode())

    room = ARGUMENTS_BYTES_MAX - len(canonical(0))
    assert len(canonical(room)) == ARGUMENTS_BYTES_MAX
    with pytest.raises(TooLarge, match="with their defaults"):
        canonical(room + 1)
