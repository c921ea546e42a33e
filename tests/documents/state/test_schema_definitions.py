"""Tests when a schema describes its tuples once, and the names that typed services then depend on."""

import pytest

from cluster.documents.state.schema_definitions import REPEATED_ITEMS_MAX, Definitions, TooRepetitive
from cluster.documents.state.values.annotations import state_type

PAIR = state_type(tuple[int, int], owner=Definitions)
OUTER = state_type(tuple[tuple[int, int], str], owner=Definitions)


def test_shared_tuples_are_numbered_from_one_and_described_once():
    definitions = Definitions(shares_tuples=True)
    assert [definitions.describe_tuple(kind, 2) for kind in (OUTER, PAIR, OUTER)] == [
        ({"$ref": "#/$defs/tuple-1"}, {}),
        ({"$ref": "#/$defs/tuple-2"}, {}),
        ({"$ref": "#/$defs/tuple-1"}, None),
    ]


def test_tuples_within_tuples_may_repeat_up_to_the_limit():
    definitions = Definitions(shares_tuples=False)
    definitions.describe_tuple(OUTER, 2)
    for _ in range(2):
        definitions.describe_tuple(PAIR, REPEATED_ITEMS_MAX)
    with pytest.raises(TooRepetitive):
        definitions.describe_tuple(PAIR, 1)
