"""Tests that repair leaves no shard dependent on one host or zone, where the nodes allow it."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chaos.checkers.failure_domains import avoidable_risk
from cluster.shard.placement.view import Liveness
from tests.seeds import stride
from tests.shard.placement.executor import Executor, node, nodes

NAMES = "abcdefghijk"


@pytest.mark.parametrize("label", ["hosts", "zones"])
@pytest.mark.parametrize(
    ("places", "before", "after"), [("xyzz", 4, 3), ("xyzzx", 4, 5), ("xyzzz", 5, 3), ("xxyyy", 4, 4), ("wxyzz", 4, 4)]
)
def test_the_system_shard_changes_its_size_only_if_that_helps(label: str, places: str, before: int, after: int) -> None:
    cluster = Executor(nodes(NAMES[: len(places)], **{label: places}), {0: list(NAMES[:before])})
    cluster.settle()
    assert len(cluster.voters(0)) == after
    assert cluster.plan.settled


@pytest.mark.parametrize(
    ("hosts", "expects_hosts", "factor", "voters", "used"),
    [("xxx", True, 3, 1, 1), ("xxx", False, 3, 3, 3), ("", True, 3, 3, 3), ("xxy", True, 3, 3, 3), ("xxx", True, 1, 1, 3)],
)
def test_a_cluster_that_is_reduced_to_one_host_copies_nothing(
    hosts: str, expects_hosts: bool, factor: int, voters: int, used: int
) -> None:
    cluster = Executor(nodes("abc", hosts=hosts), {shard: ["a"] for shard in range(4)}, replication_factor=factor)
    cluster.expects_hosts = expects_hosts
    cluster.settle()
    placed = [cluster.voters(shard) for shard in (1, 2, 3)]
    assert ({len(each) for each in placed}, len(set().union(*placed))) == ({voters}, used)
    assert cluster.plan.settled


def test_no_voter_is_removed_before_the_others_have_registered_their_labels() -> None:
    cluster = Executor(nodes("abc", hosts="xxx") | nodes("de"), {0: list("abcde")})
    cluster.settle()
    assert len(cluster.voters(0)) == 5


@pytest.mark.parametrize(("registered", "voters"), [(False, "abc"), (True, "bcd")])
def test_a_node_without_labels_separates_voters_only_once_it_has_registered(registered: bool, voters: str) -> None:
    cluster = Executor(nodes("abc", zones="xxx") | {"d": node("d", labels_known=registered)}, {1: list("abc")})
    cluster.settle()
    assert sorted(cluster.voters(1)) == list(voters)


@pytest.mark.extended
@given(
    st.lists(st.integers(0, 4), min_size=3, max_size=len(NAMES)), st.integers(1, 4), st.sampled_from([1, 3, 5, 7]), st.data()
)
@settings(max_examples=240 // stride(6), deadline=None)
def test_any_one_host_or_zone_may_fail_after_an_outage(hosts: list[int], zones: int, factor: int, data: st.DataObject) -> None:
    views = {name: node(name, f"z{host % zones}", f"h{host}") for name, host in zip(NAMES, hosts, strict=False)}
    voters = st.lists(st.sampled_from(list(views)), min_size=1, max_size=7, unique=True)
    cluster = Executor(views, {shard: data.draw(voters) for shard in range(3)}, replication_factor=factor)
    for liveness in (Liveness.ALIVE, Liveness.DEAD, Liveness.ALIVE):
        for name in [name for name, view in views.items() if view.host == "h0"]:
            cluster.change(name, liveness=liveness)
        cluster.settle()
        for label in ("host", "zone") if liveness is Liveness.ALIVE else ():
            domains = {name: getattr(view, label) for name, view in cluster.nodes.items()}
            for shard in cluster.shards.values():
                assert not avoidable_risk(shard.id, shard.voters, domains, factor)
