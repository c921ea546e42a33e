"""Tests of every short sequence of deployments and rollbacks, against a list of the versions that remain."""

from __future__ import annotations

from itertools import product

import pytest

from cluster.shard.model.code import deployments
from cluster.shard.model.code.deployments import Deployment, Plan, Space, bucket, space_of

PLANS = {"all": Plan(), "ours": Plan(prefix="k"), "others": Plan(keys=("other",))}


def test_the_code_of_a_key_follows_the_deployments_that_remain() -> None:
    for actions in product([*PLANS, "back"], repeat=4):
        space, plans = space_of("s", Deployment(b"5", 0, "", 0)), {b"5": "all"}
        for version, (action, code) in enumerate(zip(actions, [b"7", b"3", b"8", b"1"], strict=True), 1):
            if action != "back":
                space, plans[code] = space.with_deployment(Deployment(code, version, "", 0, PLANS[action])), action
            elif len(plans) > 1:
                space, (withdrawn, _) = space.rolled_back("", 0, returns=True), plans.popitem()
                plans[list(plans)[-1]] = "all"
                assert space.next_code("key", withdrawn) == list(plans)[-1]
            else:
                assert space.behind() is None
                break
            newest = list(reversed(plans))
            ours = [each for each in newest if plans[each] != "others"]
            assert (space.code_hash, space.deployments, space.code_for("key")) == (newest[0], version + 1, ours[0])
            assert list(dict.fromkeys(space.codes_for("key"))) == ours
            assert space.served_codes == newest[: [plans[each] for each in newest].index("all") + 1]
            path = newest[newest.index(ours[0]) :]
            assert [space.next_code("key", each) for each in path] == [None, *path[:-1]]
            assert [space.next_code("key", each, directly=True) for each in path] == [None] + path[:1] * (len(path) - 1)
            assert all(map(space.lists, plans))
            assert not space.lists(b"6")


def test_a_percentage_selects_exactly_the_buckets_below_it() -> None:
    keys = {bucket("s", str(number)): str(number) for number in range(1_500)}
    assert sorted(keys) == list(range(100))
    for percent in (0, 1, 99, 100):
        plan = Plan(percent=percent)
        assert sorted(at for at, key in keys.items() if plan.includes("s", key)) == list(range(percent))
        assert plan.selects_all == (percent == 100)


def test_unlisted_code_enters_at_the_nearest_safe_versions(monkeypatch: pytest.MonkeyPatch) -> None:
    listed = tuple(Deployment(name, int(name[:1]), "", 5 + at) for at, name in enumerate([b"1a", b"1b", b"2a", b"2b", b"3a"]))
    space = Space("s", b"3a", 5, "", 9, listed)
    for kept, recovered_ms in product([4, 5, 6], repeat=2):
        monkeypatch.setattr(deployments, "DEPLOYMENTS_KEPT_MAX", kept)
        found = [b" ".join(dict.fromkeys(space.entry_points("key", version, recovered_ms))) for version in range(5)]
        if kept <= 5 and recovered_ms < 5:
            assert found == [b"1a 3a", b"1b 2a 3a", b"2b 3a", b"3a", b""]
        else:
            assert found == [b"1a 3a", b"2a 3a", b"3a", b"", b""]


def test_unlisted_code_ends_at_the_last_deployment_that_selects_its_key() -> None:
    for plans in product(["ours", "others"], repeat=3):
        space = Space(
            "s", b"2", 3, "", 0, tuple(Deployment(b"%d" % at, 1, "", 0, PLANS[plan]) for at, plan in enumerate(plans))
        )
        assert space.entry_points("key", 0, 0)[-1:] == [b"%d" % at for at, plan in enumerate(plans) if plan == "ours"][-1:]
