"""Tests of the states through which a linked copy passes, and of the operations that each state admits."""

from __future__ import annotations

import math
from itertools import product
from types import SimpleNamespace

import pytest

from cluster.documents.runtime import CONNECT_CHANNEL, DELETE_CHANNEL, DELIVER_CHANNEL, HTTP_CHANNEL, LinkUses
from cluster.errors import Unavailable
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import DocumentId
from cluster.shard.model.link_freshness import DOUBT_MAX, GRACE_MS, Freshness, LinkFreshness, Unconfirmed, links_read_by

NAME, LINK, PREFIXES = DocumentId("s", "a"), "teams.members/secret", frozenset(["teams.members"])
LINKED = SimpleNamespace(id=NAME, instance=SimpleNamespace(links=SimpleNamespace(wanted={LINK})))


def error_of(links: LinkFreshness, kind: Kind = Kind.READ, who: str = "ann@acme") -> type[Exception] | None:
    """The error of an operation on a document in which only the view reads the link."""
    try:
        links.check(LINKED, Operation(1, kind, *NAME, who), LinkUses(view=PREFIXES))
    except Unavailable as error:
        return type(error)
    return None


@pytest.mark.parametrize(("is_new", "has_value"), list(product([False, True], repeat=2)))
def test_an_unconfirmed_value_is_stale_after_its_grace_period(is_new: bool, has_value: bool) -> None:
    links = LinkFreshness()

    def check(freshness: Freshness, deadline_ms: float, *, changed: bool) -> None:
        assert (links.of(NAME, PREFIXES), links.deadline_ms, bool(links.changed)) == (freshness, deadline_ms, changed)
        assert bool(links.confirming) == (freshness is Freshness.CONFIRMING)
        assert links.doubt(LINKED, PREFIXES) == (DOUBT_MAX if freshness else 0)
        links.changed.clear()
        assert error_of(links) is [None, Unconfirmed, Unavailable][freshness]
        assert error_of(links, Kind.SEND) is None

    links.follow(NAME)
    check(Freshness.CURRENT, math.inf, changed=True)
    (links.open if is_new else links.suspend)(NAME, LINK, has_value=has_value)
    meanwhile = Freshness.CONFIRMING if is_new else Freshness.CURRENT
    check(meanwhile, -math.inf, changed=is_new)
    links.tick(5)
    links.suspend(NAME, LINK, has_value=False)
    links.tick(4 + GRACE_MS)
    check(meanwhile, 5 + GRACE_MS, changed=False)
    links.tick(5 + GRACE_MS)
    check(Freshness.STALE if has_value else Freshness.CURRENT, math.inf, changed=has_value or is_new)
    links.confirm(NAME, LINK)
    check(Freshness.CURRENT, math.inf, changed=has_value)


def test_doubt_decreases_with_each_link() -> None:
    assert DOUBT_MAX == 8, "the manual promises chains of eight links"
    links = LinkFreshness()
    links.follow(NAME)
    links.open(NAME, LINK, has_value=True)
    for reported, passed_on, changed in [(4, 3, True), (4, 3, False), (None, 3, False), (1, 0, True), (0, DOUBT_MAX, True)]:
        links.changed.clear()
        links.suspend(NAME, LINK, has_value=True, doubt=reported)
        assert (links.doubt(LINKED, PREFIXES), bool(links.changed)) == (passed_on, changed)
    links.forget(NAME)
    assert (links.follows(NAME), links.confirming, links.deadline_ms) == (False, set(), math.inf)


def test_operations_wait_until_links_are_followed_and_keep_their_order() -> None:
    links = LinkFreshness()
    assert links.doubt(SimpleNamespace(id=NAME, instance=None), PREFIXES) == 0
    assert (error_of(links), links.doubt(LINKED, PREFIXES), list(links.requested)) == (Unconfirmed, DOUBT_MAX, [NAME])
    links.follow(NAME)
    assert error_of(links) is Unconfirmed
    links.changed.clear()
    links.queue(Operation(1, Kind.SEND, *NAME, "ann@acme"))
    assert (error_of(links, Kind.SEND), error_of(links, Kind.SEND, "ben@acme"), error_of(links)) == (Unconfirmed, None, None)


def test_each_kind_of_operation_depends_on_its_own_links() -> None:
    uses = LinkUses({"gate"}, {"view"}, {"watch"}, {"answer"}, lambda channel, _: {channel})
    for kind, channel, expected in [
        (Kind.UPLOAD, "", {"gate"}),
        (Kind.ANSWER, "", {"answer"}),
        (Kind.WATCH, "", {"watch", CONNECT_CHANNEL}),
        (Kind.READ, "", {"view"}),
        (Kind.READ, HTTP_CHANNEL, {HTTP_CHANNEL}),
        (Kind.SEND, "go", {"go"}),
        (Kind.IMPORT, "", {""}),
        (Kind.DELETE, "", {DELETE_CHANNEL}),
        (Kind.DELIVER, "", {DELIVER_CHANNEL}),
    ]:
        assert links_read_by(Operation(1, int(kind), *NAME, "ann@acme", channel), uses) == expected
