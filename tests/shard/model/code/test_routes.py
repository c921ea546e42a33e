"""Tests of the routes between the codes of a space."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from cluster.shard.model.code.deployments import Deployment, space_of
from cluster.shard.model.code.routes import Route, route_back, route_between


def space_after(steps):
    """Return a space with the code `a`, after deployments of letters, rollbacks (<), and rollbacks that revert nothing (!)."""
    space = space_of("s", Deployment(b"a", 0, "", 0))
    for version, step in enumerate(steps, 1):
        if step in "<!":
            space = space.rolled_back("", 0, returns=step == "<")
        else:
            space = space.with_deployment(Deployment(step.encode(), version, "", 0))
    return space


def route(back, forward):
    return Route(tuple(map(str.encode, back)), tuple(map(str.encode, forward)))


@pytest.mark.parametrize(
    ("steps", "upgrade", "expected"),
    [
        ("bc<<", "ca", route("cba", "a")),
        ("bc<d<<", "da", route("dba", "a")),
        ("bc<<c<", "ca", route("ca", "a")),
        ("b<c", "bc", route("ba", "ac")),  # after a failed upgrade
        ("b!c", "bc", None),
        ("b<bc", "bc", None),
        ("b", "ab", None),
    ],
)
def test_a_document_goes_back_the_way_its_code_came(steps, upgrade, expected) -> None:
    assert route_back(space_after(steps), "key", *map(str.encode, upgrade)) == expected


def test_a_timeline_that_has_forgotten_the_first_deployment_still_leads_back_to_its_code() -> None:
    space = space_after("bc<<")
    assert route_back(replace(space, timeline=space.timeline[1:]), "key", b"c", b"a") == route("cba", "a")


@pytest.mark.parametrize(("before", "after"), ["xc", "cx", "xy"])
def test_the_route_from_or_to_unlisted_code_is_one_step(before, after) -> None:
    assert route_between([b"a", b"b", b"c"], before.encode(), after.encode()) == route(before, before + after)
