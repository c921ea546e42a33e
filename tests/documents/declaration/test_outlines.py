"""Tests for what an aggregate's outline says about its outlets and audiences, and for the limits of its declaration."""

from textwrap import indent

import pytest

from cluster.documents.declaration.aggregates import AGGREGATES_MAX, COUNTED_BYTES_MAX, EXPORT_BYTES_MAX, decode_outline
from cluster.errors import InvalidBundle
from tests.documents.conftest import deployed, loaded

SOURCE = """from moot import Aggregate, Document, Principal, Record, anyone, measure, read
class Row(Record):
    team: str
    size: int
    owner: Principal
class Box(Document):
    gate = anyone
    @read.policy
    def sees(self, who: Principal) -> bool: ...
    @read.export
    def row(self) -> Row: ...
{}
class Boxes(Aggregate, source=Box.row):
    gate = anyone
"""
FEED = "@read.feed\ndef follows(self, who: Principal) -> bool: ...\n"
OPEN = "every = measure.index()\n"
OWNED = "mine = measure.index(of='owner', words='team')\n"
COUNT = "count = measure.count()\n"


def program(measures, members=""):
    return loaded(SOURCE.format(members) + indent(measures, "    "))


def boxes(measures):
    return program(measures).aggregates["Boxes"]


def test_only_the_indexes_without_owners_are_public():
    both = boxes(OPEN + OWNED)
    assert decode_outline(both.outline).public_indexes == {both.indexes["every"].id}
    assert (both.names_readers, boxes(OPEN).names_readers) == (True, False)


def test_only_a_feed_needs_the_audience_of_the_feed_policy():
    granted = boxes(COUNT + FEED)
    closed = boxes(COUNT)
    assert [granted.includes(closed.outline, feed=feed) for feed in (False, True)] == [True, False]
    assert closed.includes(granted.outline, feed=True)


def test_a_measure_named_feed_grants_nothing():
    assert boxes("feed = measure.index()\n").feed is None


@pytest.mark.parametrize(
    ("measures", "members", "reason"),
    [
        (COUNT + FEED + "feed = anyone\n", "", "two feed policies"),
        (COUNT + "def feed(self, who: Principal) -> bool: ...\n", "", "would grant nothing"),
        (COUNT + FEED.replace(", who: Principal", ""), "", "signature"),
        (COUNT, indent(FEED, "    "), "belongs to an aggregate"),
    ],
)
def test_a_feed_policy_that_cannot_work_is_rejected(measures, members, reason):
    with pytest.raises(InvalidBundle, match=reason):
        program(measures, members)


@pytest.mark.parametrize("measure", ["index(scope='team')", "index(allow=Box.sees)", "count(scope='team')"])
def test_a_scope_needs_both_options(measure):
    with pytest.raises(InvalidBundle, match="needs both"):
        program(f"some = measure.{measure}")


def test_an_index_whose_policy_could_belong_to_two_spaces_is_reported_and_not_deployable():
    heirs = "class A(Box, space='a'):\n    pass\nclass B(Box, space='b'):\n    pass\nEITHER = (A.sees, B.sees)"
    source = SOURCE.format(heirs) + "    some = measure.index(scope='team', allow=EITHER[0])"
    (exposure,) = loaded(source, entry="document:Box").declaration.exposures
    assert exposure.endswith("allow= could mean A.sees or B.sees, so the index admits nobody")
    with pytest.raises(InvalidBundle, match="could mean"):
        deployed(source, "document:Box")


def test_a_class_has_a_limited_number_of_aggregates():
    others = [f"class More{at}(Aggregate, source=Box.row):\n    gate = anyone\n    {COUNT}" for at in range(AGGREGATES_MAX)]
    assert len(program(COUNT, "".join(others[1:])).aggregates) == AGGREGATES_MAX
    with pytest.raises(InvalidBundle, match=f"more than {AGGREGATES_MAX} aggregates"):
        program(COUNT, "".join(others))


def test_a_top_that_shows_fields_lowers_the_size_limit_of_an_indexed_export():
    limits = [
        list(program(OPEN + COUNT + top).declaration.indexed.values()) for top in ("", "best = measure.top(3, by='size')")
    ]
    assert limits == [[EXPORT_BYTES_MAX], [COUNTED_BYTES_MAX]]


def test_an_outline_includes_an_index_although_its_other_outlets_differ():
    closed = SOURCE.format("").replace(
        "Box.row):\n    gate = anyone", "Box.row):\n    @read.gate\n    def enter(self, who: Principal) -> bool: ..."
    )
    versions = [loaded(closed + indent(each, "    ")).aggregates["Boxes"] for each in (OPEN, OPEN + OWNED)]
    assert versions[1].includes(versions[0].outline, "every")
    assert not versions[1].includes(versions[0].outline, "mine")
