"""Tests for the order of encoded sort values, and for which stored contributions newer code may include."""

from datetime import UTC, timedelta
from decimal import Decimal
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.documents.state.types import Use
from cluster.documents.state.values.scalars import ScalarType
from cluster.documents.views.contributions import decode_outline, encode_sortable
from cluster.documents.views.indexes import LAST, comparable
from cluster.ids import Principal
from tests.documents.conftest import Stage
from tests.shard.indexes.stored import SOURCE, declare

SORTABLE = {
    "int": st.integers() | st.integers(-110, 110),
    "float": st.floats(allow_nan=False, allow_infinity=False),
    "bool": st.booleans(),
    "str": st.text() | st.text("\0\1a\xff\uffff\U00010000", max_size=3),
    "Decimal": st.builds("{}E{}".format, st.integers(), st.integers(-2, 2) | st.sampled_from([-6176, 6111])).map(Decimal),
    "datetime": st.datetimes().map(lambda at: at.replace(microsecond=at.microsecond // 1000 * 1000, tzinfo=UTC)),
    "date": st.dates(),
    "timedelta": st.timedeltas(timedelta(-9999), timedelta(9999)),
    "Principal": st.builds(Principal, *[st.text("ab", min_size=1, max_size=2)] * 2),
    "Literal[-1, 2, 10]": st.sampled_from([-1, 2, 10]),
    'Literal["b", "a"]': st.sampled_from("ba"),
}


def kind_of(name):
    return declare(f"value: {name}", 'every = measure.index("value")').kinds["value"]


def test_every_sortable_scalar_has_examples():
    sortable = {each for each in ScalarType.__subclasses__() if each.uses & (Use.INDEX | Use.RANK)}
    assert sortable <= {type(kind_of(name)) for name in SORTABLE}


@pytest.mark.parametrize("name", SORTABLE)
def test_encodings_sort_like_their_values_and_none_is_a_prefix_of_another(name):
    kind = kind_of(name)

    @given(st.lists(SORTABLE[name], min_size=4, max_size=4))
    def check(values):
        pairs = [(str(each) if name == "Principal" else each, encode_sortable(comparable(kind, each))) for each in values]
        for (value, encoded), (other, other_encoded) in product(pairs, repeat=2):
            assert (encoded < other_encoded, encoded.startswith(other_encoded)) == (value < other, value == other)
            assert encoded < LAST

    check()


FIELDS = "rank: Literal[1, 2]; cents: int; note: str; details: list[Detail]; owner: Principal; cost: int = field.private(0)"
MEASURES = 'count = measure.count(); mine = measure.index("rank", of="owner")'
POLICY = "@read.{}\n    def admits(self, who: Principal) -> bool: return who.agent == 'ann'"
GATES = (POLICY.format("gate"), "gate = anyone")
FEEDS = ("", POLICY.format("feed").replace("admits", "follows"), "feed = anyone")
"""Audiences, from the narrowest to the widest."""
ALL = {"measures", "index", "feed"}
CHANGES = {
    # The old and the new text, and the queries that still include the old documents.
    "another index": ("count =", 'other = measure.index("cents"); count =', ALL),
    "a public sum": ("count =", 'cents = measure.sum("cents"); count =', ALL),
    "a renamed measure": ("count =", "number =", ALL),
    "a new field": ("note: str", "note: str; more: int", ALL),
    "an optional field": ("note: str", "note: str | None", ALL),
    "another option": ("[1, 2]", "[1, 2, 3]", ALL),
    "a private sum": ("count =", 'cost = measure.sum("cost", disclose=True); count =', ALL - {"measures"}),
    "a group": ("count =", 'notes = measure.group("note"); count =', ALL - {"measures"}),
    "a removed option": ("[1, 2]", "[1]", ALL - {"index"}),
    "another sort type": ("Literal[1, 2]", "str", ALL - {"index"}),
    "an index for everyone": (', of="owner"', "", ALL - {"index"}),
    "searched words": ('of="owner"', 'of="owner", words="note"', ALL - {"index"}),
    "a removed field": ("note: str; ", "", set()),
    "a published field": ("field.private(0)", "0", set()),
    "a hidden field": ("owner: Principal", "owner: Principal = field.private()", set()),
    "a hidden nested field": ("size: int", "size: int = field.private(0)", set()),
    "another container": ("list[Detail]", "dict[str, Detail]", set()),
}


@pytest.mark.parametrize("change", CHANGES)
def test_new_code_includes_old_documents_only_where_it_reveals_the_same(change):
    old, new, expected = CHANGES[change]
    outline = declare(FIELDS, MEASURES).outline
    includes = declare(*[each.replace(old, new) for each in (FIELDS, MEASURES, "size: int")]).includes
    found = {"measures": includes(outline), "index": includes(outline, "mine"), "feed": includes(outline, feed=True)}
    assert set(filter(found.get, found)) == expected


def test_recursive_records_are_compared():
    old, wider, narrower = (
        declare(FIELDS, MEASURES, f'parts: list["Detail"]; {more}') for more in ("a: int", "a: int; b: int", "b: int")
    )
    assert (wider.includes(old.outline), narrower.includes(old.outline)) == (True, False)


def test_a_wider_audience_excludes_old_documents():
    def declare_with(gate, feed):
        source = SOURCE.replace("gate = anyone\n    {measures}", f"{GATES[gate]}\n    {FEEDS[feed]}\n    {MEASURES}")
        return Stage(source.format(fields=FIELDS, detail="size: int")).program.aggregates["Market"]

    versions = {widths: declare_with(*widths) for widths in product(range(len(GATES)), range(len(FEEDS)))}
    for ((old_gate, old_feed), old), ((gate, feed), new) in product(versions.items(), repeat=2):
        assert new.includes(old.outline) == new.includes(old.outline, "mine") == (gate <= old_gate)
        assert new.includes(old.outline, feed=True) == (gate <= old_gate and feed <= old_feed)


POLICIES = """
    @read.gate
    def enter(self, who: Principal) -> bool:
        return is_staff(who)
    @read.feed
    def follow(self, who: Principal) -> bool:
        return who.agent == "search"
    {measures}
STAFF = ["ann"]
OTHERS = ["bob"]
def is_staff(who: Principal) -> bool:
    return who.agent in STAFF  # for now
"""


def declare_policies(old="", new=""):
    source = SOURCE.replace("gate = anyone\n    {measures}", POLICIES.replace(old, new).lstrip())
    return Stage(source.format(fields=FIELDS, measures=MEASURES, detail="size: int")).program.aggregates["Market"]


@pytest.mark.parametrize(
    ("old", "new", "in_queries", "in_feeds"),
    [
        ("return is_staff(who)", "return True", False, False),
        (" in STAFF", " not in STAFF", False, False),
        ('"ann"', '"ann", "bob"', False, False),
        ('"search"', '"mail"', True, False),
        ('"bob"', '"cy"', True, True),
        ("for now", "for good", True, True),
    ],
)
def test_a_policy_excludes_old_documents_if_anything_that_it_names_has_changed(old, new, in_queries, in_feeds):
    outline = declare_policies().outline
    changed = declare_policies(old, new)
    assert (changed.includes(outline), changed.includes(outline, feed=True)) == (in_queries, in_feeds)


def test_the_stored_fingerprints_of_policies_are_the_same_on_every_python():
    assert decode_outline(declare_policies().outline).policies == {"gate": "3dc605881bd549be", "feed": "744d39f6032f3280"}
