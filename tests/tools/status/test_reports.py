"""Tests for how `moot status` merges and words what the nodes report."""

import pytest

from cluster.tools.status.findings import WAL_DELETED_ERROR_MS
from cluster.tools.status.halts import KEYS_SHOWN_MAX, SPACES_SHOWN_MAX, failing_spaces, failure_warnings
from cluster.tools.status.lost_code import find_lost
from cluster.tools.status.model import ClusterModel, find_cut_off
from cluster.tools.status.readiness import is_healthy
from cluster.v1.admin_pb2 import GetStatusResponse
from tests.tools.status.facts import cluster_of, findings
from tests.tools.stub_nodes import StubNodes

ROUTER = "r1+1"
NOW_MS = 10**12


def cluster_with(*rows, **facts):
    """Return the facts about nodes n1, n2, … with these values."""
    nodes = [cluster_of(node_id=f"n{number}", **row)["nodes"][0] for number, row in enumerate(rows, 1)]
    return cluster_of() | {"nodes": nodes} | facts


def about(topic, data, member="text"):
    return [each[member] for each in findings(data, NOW_MS) if each["about"] == topic]


def link(sender, receiver):
    return {"sender": sender, "receiver": receiver}


def test_the_failures_of_a_space_are_merged_across_nodes():
    reports = [[{"space": "s", "keys": ["b", "c"], "kept": True}], [{"space": "s", "keys": ["a", "b"]}, {"space": "r"}]]
    assert failing_spaces(GetStatusResponse(failing_spaces=each) for each in reports) == [
        {"space": "r", "keys": [], "kept": False},
        {"space": "s", "keys": ["a", "b", "c"], "kept": True},
    ]


@pytest.mark.parametrize("extra", [0, 1])
def test_more_failures_are_announced_only_if_some_are_omitted(extra):
    row = {"space": "s", "keys": ["k"] * (KEYS_SHOWN_MAX + extra), "kept": True}
    texts = [text for text, _ in failure_warnings([row] * (SPACES_SHOWN_MAX + extra))]
    assert ("and others" in texts[0]) == bool(extra)
    assert texts[SPACES_SHOWN_MAX:] == ["more spaces have failed commands"] * extra


@pytest.mark.parametrize(("age_ms", "severity"), [(WAL_DELETED_ERROR_MS - 1, "error"), (WAL_DELETED_ERROR_MS, "warning")])
def test_a_deleted_log_is_an_error_only_while_it_is_recent(age_ms, severity):
    data = cluster_of() | {"wal_deleted_ms": {"n1": NOW_MS - age_ms}}
    assert about("data_directory", data, "severity") == [severity]


async def test_code_is_lost_only_if_no_other_node_has_it():
    nodes = StubNodes("n1", "n2", "n3", GetBundle={"bundle": b"code"})
    reports = [[{"code_hash": b"a"}], [{"code_hash": b"a", "current": True}], []]
    statuses = {route: GetStatusResponse(code_lost=each) for route, each in zip(nodes.routes, reports, strict=True)}
    nodes.down = {"n1", "n2"}
    assert await find_lost(statuses) == []
    nodes.down = {"n3"}
    assert [(row["code_hash"], row["current"]) for row in await find_lost(statuses)] == [(b"a".hex(), True)]


@pytest.mark.parametrize(
    ("blocked", "problem"),
    [(link("n1", "n2"), "data from n1 does not reach n2"), (link(ROUTER, "n2"), ""), (link("n1", ROUTER), "")],
)
async def test_only_a_blocked_link_between_members_makes_a_cluster_unhealthy(blocked, problem):
    nodes = StubNodes("n1", GetStatus={"healthy": True, "shard_map_version": 1, "blocked_links": [blocked]})
    assert await is_healthy(nodes.routes) == problem


@pytest.mark.parametrize(("receivers", "severity"), [([ROUTER], "warning"), ([ROUTER, "n2"], "error")])
def test_blocked_links_are_a_warning_if_they_lead_only_to_routers(receivers, severity):
    data = cluster_of() | {"blocked_links": [link("n1", receiver) for receiver in receivers]}
    assert about("links", data, "severity") == [severity]


@pytest.mark.parametrize(("receiver", "severity"), [(ROUTER, "warning"), ("n2", "error")])
async def test_a_slow_link_is_named_with_its_rate(receiver, severity):
    links = [link("n1", receiver) | {"bytes_per_second": 512_000}]
    data = cluster_of() | {"slow_links": links}
    assert about("links", data, "severity") == [severity]
    assert "too slow for the load: it carries 500" in about("links", data, "text")[0]
    nodes = StubNodes("n1", GetStatus={"healthy": True, "shard_map_version": 1, "slow_links": links})
    assert ("too slow" in await is_healthy(nodes.routes)) == (severity == "error")


def test_the_member_with_the_most_blocked_links_to_members_is_cut_off():
    assert find_cut_off([link("n1", "n3"), link("n3", "n2")]) == {"n3"}
    assert find_cut_off([link("n1", ROUTER)]) == set()


def test_a_node_that_is_cut_off_does_not_count_as_a_copy():
    voters = [{"voters": ["n1", "n2", "n3"], "outgoing": [], "shards": [0]}]
    model = ClusterModel(cluster_with({}, {}, {}, voter_sets=voters, blocked_links=[link("n1", "n3")]))
    assert (model.copies, model.failures_tolerated) == (2, 0)


def test_a_shard_is_short_of_voters_until_both_halves_of_its_configuration_have_enough():
    voters = [{"voters": ["n1", "n2", "n3"], "outgoing": ["n1"], "shards": [0]}]
    assert ClusterModel(cluster_with({}, {}, {}, voter_sets=voters)).short_of_voters == {0}


@pytest.mark.parametrize(
    ("second", "is_local"),
    [
        ({"gateway_address": "localhost:2"}, True),
        ({"gateway_address": "h:2"}, False),
        ({"gateway_address": "localhost:2", "labels": {"host": "a"}}, False),
    ],
)
def test_a_cluster_is_local_if_all_nodes_are_on_loopback_without_a_host(second, is_local):
    assert ClusterModel(cluster_with({"gateway_address": "127.0.0.1:1"}, second)).is_local is is_local


def test_a_zone_is_not_reported_as_lost_if_the_absence_of_a_node_has_a_known_cause():
    dead = {"state": "dead", "labels": {"zone": "a"}}
    assert about("node", cluster_with({}, dead, dead)) == ["zone a (n2, n3) is down"]
    data = cluster_with({}, dead | {"process": "stopped"}, dead)
    assert about("node", data) == ["n2 is dead: its process is stopped", "n3 is dead"]


def test_a_conflict_of_shard_maps_quotes_the_first_node():
    data = cluster_of() | {"shard_map_conflicts": {"n10": ["of n10"], "n2": ["of n2"]}}
    assert about("shard_map", data) == ["the nodes have different shard maps, so documents can exist twice: of n2"]


@pytest.mark.parametrize(("leads", "suffix"), [(False, ""), (True, "; requests to shard 2 wait until then")])
def test_requests_wait_only_for_the_replay_of_a_leader(leads, suffix):
    replaying = {"node_id": "n1", "shard": 2, "applied_index": 6, "commit_index": 10, "leads": leads}
    data = cluster_of() | {"replicas_replaying": [replaying]}
    assert about("replay", data) == [f"n1 is replaying the log of shard 2: 4 entries left{suffix}"]


def test_background_work_is_described_by_its_sums_and_by_the_part_that_takes_longest():
    parts = [{"done": 1, "total": 4, "remaining_ms": 3_000}, {"done": 2, "total": 6, "remaining_ms": 5_000}]
    shared = {"node_id": "n1", "applied_index": 6, "commit_index": 10, "leads": False, "documents": 1}
    rows = [shared | {"shard": shard, "progress": part} for shard, part in enumerate(parts, 1)]
    upgrades = [{"space": "chat", "progress": parts[0] | {"remaining_ms": None}}]
    data = cluster_of() | {"replicas_replaying": rows, "index_builds": rows, "upgrades": upgrades}
    states = [text.partition(": ")[2] for topic in ("replay", "index_builds", "upgrades") for text in about(topic, data)]
    assert states == ["3 of 10 entries, about 5.0 s left", "3 of 10 documents, about 5.0 s left", "1 of 4 documents"]


def test_a_single_copy_is_described_in_the_singular():
    data = cluster_of() | {"copies": 1, "voter_sets": [{"voters": ["n1"], "outgoing": [], "shards": [0]}], "copies_wanted": 3}
    assert "there is only 1 copy of some shards, not 3" in about("copies", data)
