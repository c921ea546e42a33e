"""Tests for how deployments and their plans determine a document's next code version."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.shard.model.code.compilations import Compilations
from cluster.shard.model.code.deployments import DEPLOYMENTS_KEPT_MAX, Deployment, Plan, Space, bucket, space_of


def deployed(*versions: int, plan: Plan | None = None) -> Space:
    """A space with these versions; the plan is the newest's."""
    space: Space | None = None
    for version in versions:
        one = Deployment(b"%d" % version, version, "operator@moot", 0, plan if plan and version == versions[-1] else Plan())
        space = space.with_deployment(one) if space is not None else space_of("tally", one)
    assert space is not None
    return space


def walk(space: Space, key: str, code: bytes) -> list[bytes]:
    """Every code that a document goes through."""
    codes = []
    following = space.next_code(key, code)
    while following is not None:
        codes.append(following)
        assert len(codes) <= 2 * DEPLOYMENTS_KEPT_MAX, "the walk does not end"
        following = space.next_code(key, following)
    return codes


def test_unlisted_code_enters_at_its_own_version_only_if_it_cannot_have_been_lost() -> None:
    space = space_of("s", Deployment(b"first", 2, "", 10))
    assert space.entry_points("a", 2, 0) == []
    for build in range(DEPLOYMENTS_KEPT_MAX):
        space = space.with_deployment(Deployment(b"%d" % build, 2, "", 20 + build))
    assert set(space.entry_points("a", 2, 15)) == {space.code_hash}
    assert space.entry_points("a", 2, 25) == space.entry_points("a", 3, 0) == []
    assert space.entry_points("a", 1, 25) == [b"0", space.code_hash]
    canary = space.with_deployment(Deployment(b"canary", 3, "", 500, Plan(keys=("b",))))
    assert [set(canary.entry_points(key, 2, 25)) for key in "ab"] == [set(), {b"canary"}]


def test_a_document_is_upgraded_through_every_version_in_order() -> None:
    space = deployed(1, 2, 3)
    assert walk(space, "a", b"1") == [b"2", b"3"]
    assert walk(space, "a", b"3") == []
    assert space.next_code("a", b"1", directly=True) == b"3"


def test_a_document_whose_code_is_not_in_the_timeline_keeps_it() -> None:
    """A leader that does not know the newest deployment yet must not return a document to older code."""
    assert walk(deployed(1, 2), "a", b"3") == []


def test_a_deployment_that_was_rolled_back_is_skipped_and_replaced() -> None:
    space = deployed(1, 2, 3).rolled_back("operator@moot", 1, returns=True)
    assert (space.code_hash, space.deployments) == (b"2", 4)
    assert walk(space, "a", b"1") == [b"2"]
    assert walk(space, "a", b"3") == [b"2"]
    later = space.with_deployment(Deployment(b"4", 4, "", 0))
    assert walk(later, "a", b"3") == [b"2", b"4"]
    assert later.version_max == 4


def test_a_document_that_cannot_return_waits_for_a_newer_deployment() -> None:
    space = deployed(1, 2).rolled_back("operator@moot", 1, returns=False)
    assert walk(space, "a", b"2") == []
    assert walk(space, "a", b"1") == []
    assert walk(space.with_deployment(Deployment(b"3", 3, "", 0)), "a", b"2") == [b"3"]


def test_a_rollback_can_be_rolled_back_and_ends_where_it_began() -> None:
    space = deployed(1, 2, 3).rolled_back("", 1, returns=True).rolled_back("", 2, returns=True)
    assert space.code_hash == b"1"
    assert walk(space, "a", b"3")[-1] == b"1"
    with pytest.raises(ValueError, match="no earlier deployment"):
        space.rolled_back("", 3, returns=True)


def test_documents_outside_a_rollout_plan_get_the_previous_deployment() -> None:
    space = deployed(1, 2, 3, plan=Plan(keys=("a",)))
    assert [space.code_for("a"), space.code_for("b")] == [b"3", b"2"]
    assert [space.codes_for("a"), space.codes_for("b")] == [[b"3", b"2", b"1"], [b"2", b"1"]]
    assert walk(space, "b", b"1") == [b"2"]
    assert walk(space, "a", b"1") == [b"2", b"3"]


def test_another_plan_for_the_same_code_replaces_the_plan() -> None:
    space = deployed(1, 2, plan=Plan(percent=0))
    wider = space.with_deployment(Deployment(b"2", 2, "", 0))
    assert len(wider.all_deployments) == 2
    assert [space.code_for("a"), wider.code_for("a")] == [b"1", b"2"]


@given(st.text(min_size=1, max_size=20), st.integers(0, 100), st.integers(0, 100))
def test_a_higher_percentage_only_adds_documents(key: str, less: int, more: int) -> None:
    less, more = sorted((less, more))
    assert Plan(percent=more).includes("s", key) or not Plan(percent=less).includes("s", key)
    assert 0 <= bucket("s", key) < 100


def test_percent_takes_about_that_share_within_a_prefix() -> None:
    plan = Plan(prefix="k", percent=30)
    taken = sum(plan.includes("s", f"k{number}") for number in range(2_000))
    assert 500 < taken < 700
    assert not plan.includes("s", "other")


@given(st.lists(st.sampled_from(["deploy", "back", "stay", "some"]), max_size=12))
def test_whatever_is_deployed_upgrades_end_at_the_code_of_a_new_document(steps: list[str]) -> None:
    """Unless it cannot return: then it waits for the next deployment for all."""
    space = deployed(1)
    for step in steps:
        if step in ("deploy", "some"):
            version = space.version_max + 1
            plan = Plan(percent=0) if step == "some" else Plan()
            space = space.with_deployment(Deployment(b"%d" % version, version, "", 0, plan))
        elif space.behind() is not None:
            space = space.rolled_back("", 0, returns=step == "back")
    for code in {each.code_hash for each in space.all_deployments}:
        walked = walk(space, "a", code)
        withdrawn = {each.code_hash for each in space.all_deployments if each.withdrawn}
        standing = {each.code_hash for each in space.all_deployments if not each.withdrawn}
        assert not set(walked) & (withdrawn - standing), "nobody is given what was rolled back"
    version = space.version_max + 1
    last = space.with_deployment(Deployment(b"last", version, "", 0))
    assert all(([code, *walk(last, "a", code)])[-1] == b"last" for code in {each.code_hash for each in last.all_deployments})


def test_a_timeline_is_bounded() -> None:
    space = deployed(*range(1, DEPLOYMENTS_KEPT_MAX + 20))
    assert len(space.all_deployments) == DEPLOYMENTS_KEPT_MAX
    assert walk(space, "a", b"1") == [], "code that is forgotten is left alone"


def test_a_compilation_counts_until_the_connection_to_its_node_breaks() -> None:
    compilations = Compilations()
    node, code = deployed(1).name, b"x"
    revision = compilations.revision
    assert compilations.note_compiled(node, code)  # type: ignore[arg-type]
    assert compilations.revision > revision, "documents are looked at again"
    assert not compilations.note_compiled(node, code)  # type: ignore[arg-type]
    compilations.forget_node(node)  # type: ignore[arg-type]
    assert not compilations.has(node, code)  # type: ignore[arg-type]


def test_code_that_no_space_uses_is_forgotten() -> None:
    compilations = Compilations()
    compilations.want(b"old")
    compilations.want(b"new")
    compilations.keep([b"new"])
    assert list(compilations.wanted) == [b"new"]


def test_recent_code_versions_are_those_that_a_key_has_had() -> None:
    space = space_of("site", Deployment(b"first", 1, "", 0))
    space = space.with_deployment(Deployment(b"withdrawn", 1, "", 0)).rolled_back("", 0, returns=True)
    space = space.with_deployment(Deployment(b"preview", 1, "", 0, Plan(keys=("staff",))))
    assert space.recent_codes("home") == [b"withdrawn"]
    assert space.recent_codes("staff") == [b"first", b"withdrawn"]


def test_code_that_was_deployed_twice_stands_at_its_latest_deployment() -> None:
    space = deployed(1, 2, 1, 3)
    assert space.codes_after(b"1", None) == [b"3"]
    assert [each.withdrawn for each in space.rolled_back("", 0, returns=True).timeline] == [False, False, False, True, False]


def test_only_the_latest_code_upgrades_directly_to_a_new_deployment() -> None:
    assert deployed(1, 2).predecessors(b"3") == [b"2"]
