"""Tests for a class's policy on who may list its documents."""

from __future__ import annotations

import pytest

from cluster.errors import InvalidBundle
from cluster.ids import Principal
from tests.documents.conftest import loaded

NOTE = """
from cluster import Document, Principal, anyone, field, read


class Note(Document):
    gate = anyone
    owner: str = field.public("")
{0}
"""
STAFF = """
    @read.listing
    def staff(self, who: Principal) -> bool:
        return {0}
"""


@pytest.mark.parametrize(
    ("rule", "admitted"),
    [
        ("", []),
        ("    listing = anyone", ["ann@acme", "olga@staff"]),
        (STAFF.format("who.authority == 'staff'"), ["olga@staff"]),
        (STAFF.format("len(who.authority)"), []),
        (STAFF.format("self.owner == ''"), []),
        (STAFF.format("len([1 for _ in range(100_000)]) > 0"), []),
    ],
)
def test_listing_is_denied_unless_the_class_allows_it(rule: str, admitted: list[str]) -> None:
    program = loaded(NOTE.format(rule))
    assert [who for who in ("ann@acme", "olga@staff") if program.lists_to(Principal.parse(who))] == admitted


@pytest.mark.parametrize(
    ("rule", "reason"),
    [
        ("    listing = anyone" + STAFF.format("True"), "two listing policies"),
        (STAFF.format("True").replace(", who: Principal", ""), "must be .self, who: Principal."),
    ],
)
def test_an_invalid_listing_rule_is_rejected(rule: str, reason: str) -> None:
    with pytest.raises(InvalidBundle, match=reason):
        loaded(NOTE.format(rule))


def test_code_of_older_formats_has_no_listing_rule() -> None:
    """Nodes of older releases, which may be in the cluster, would refuse it."""
    with pytest.raises(InvalidBundle, match="two gates"):
        loaded(NOTE.format("    listing = anyone"), format=2)
