"""Tests that the parts of a diagnosis agree in every combination of faults. The `status-*` episodes test that they are true."""

from __future__ import annotations

from itertools import product

import pytest

from cluster.tools.status.verdict import diagnose
from tests.tools.status.facts import cluster_of

FAULTS = ("", "dead", "silent", "full", "halted", "incomplete", "replaying")
ARCHIVE = dict.fromkeys(("ended", "trouble", "replaces", "keeps_versions", "lacks_files", "archive_id"), "")
ARCHIVE |= {"restorable": [], "probe_trouble": "", "retention_trouble": ""}
ARCHIVE |= {"files_to_fetch": 0, "shards_cut": [], "shards_without_base": [], "shards_without_packs": []}
ARCHIVE |= {"node_id": "n1", "location": "s3://b/moot", "key_file": "", "machine_credentials": False}


def status_of(faults, hosts="abc", archive=None, **more):
    """Diagnose a cluster whose two shards have voters on its first three nodes. n1 leads both, if it can."""
    data = cluster_of() | {"shards_total": 2, "nodes": [], "replicas_incomplete": [], "replicas_replaying": []}
    for number, (fault, host) in enumerate(zip(faults, hosts, strict=True), 1):
        node = f"n{number}"
        address = f"{host}:{number}" if host.strip() else f"127.0.0.1:{number}"
        row = {"node_id": node, "gateway_address": address, "labels": {"host": host.strip()}, "disk_full": fault == "full"}
        row["data_directory_missing"] = fault == "deleted"
        data["nodes"] += cluster_of(**row, state="dead" if fault == "dead" else "alive")["nodes"]
        replica = {"node_id": node, "shard": 1}
        if fault == "silent":
            data["unreachable"].append(address)
        elif fault == "full":
            data["replicas_lagging"].append(replica | {"leader": "n1", "for_ms": 9_000})
        elif fault == "halted":
            data["halted"].append(replica | {"kind": "failed", "raft_index": 7, "cause": "a bug"})
        elif fault == "incomplete":
            data["replicas_incomplete"].append({"node_id": node, "missing": "files", "shards": [1]})
        elif fault == "replaying":
            data["replicas_replaying"].append(replica | {"applied_index": 6, "commit_index": 10, "leads": number == 1})
    data["voter_sets"] = [{"voters": ["n1", "n2", "n3"], "outgoing": [], "shards": [0, 1]}]
    for host in sorted(set(hosts)):
        nodes = [row["node_id"] for row, each in zip(data["nodes"], hosts, strict=True) if each == host]
        reported = {"shards_stopped": [], "why": None, "failures_tolerated": 1, "shards_misplaced": []}
        data["failure_domains"].append({"label": "zone", "name": host, "nodes": nodes, **reported})
    data["archive"] = archive and {"nodes": [archive], "nodes_without": []}
    return diagnose(data | more, 0, whole=True)


def advice(status):
    return " ".join(each["next"] for each in status["findings"])


@pytest.mark.slow
def test_the_verdict_the_table_and_the_remedies_agree_in_every_combination_of_faults():
    for faults in product(FAULTS, repeat=3):
        status = status_of(faults, archive=ARCHIVE)
        found, rows = status["findings"], status["failure_domains"]
        assert status["healthy"] == (set(faults) <= {"", "incomplete"}), faults
        assert status["settled"] == (not any(faults)), faults
        survives = status["tolerance"].startswith("survives 1 more failure")
        assert survives == (all(row["may_be_lost"] for row in rows) and faults.count("incomplete") < 3), faults
        assert all(set(status["shards_unavailable"]) <= set(row["shards_stopped"]) for row in rows), faults
        assert bool(status["shards_unavailable"]) == ("available" in status["summary"] and "All" not in status["summary"])
        assert not (found and found[0]["consequence"]), faults
        absent = faults.count("dead") + faults.count("silent")
        assert ("decommission" in advice(status)) == (absent == 1 and "full" not in faults), faults
        assert ("shards recover --lost" in advice(status)) == (faults.count("dead") > 1), faults
        assert not {"lagging", "copies"} & {each["about"] for each in found}, faults


def test_a_node_without_its_data_directory_serves_but_is_no_copy():
    status = status_of(["", "", "deleted"])
    assert (status["state"], status["copies"], status["failures_tolerated"]) == ("degraded", 2, 0)
    assert not status["shards_unavailable"]
    assert advice(status).endswith("(moot node invite), then: moot node decommission n3")
    assert advice(status_of(["deleted"] * 3)).endswith("moot space export SPACE FILE")


def test_a_replay_that_waits_for_code_is_one_finding():
    stalled = {"node_id": "n1", "shard": 1, "kind": "stalled", "raft_index": 7, "cause": "the code is being compiled"}
    status = status_of(["replaying", "", ""], halted=[stalled])
    assert ([each["about"] for each in status["findings"]], status["shards_unavailable"]) == (["halted"], [1])


def test_a_full_disk_is_one_finding_for_all_nodes_of_its_machine():
    (found,) = status_of(["", "", "full", "full"], "abcc")["findings"]
    assert (found["text"], "drain" in found["next"]) == ("n3, n4: the disk is full", False)


def test_a_shard_that_the_map_lacks_is_recovered_if_it_has_lost_a_log():
    lost = {"node_id": "n2", "shard": 2, "kind": "lost", "raft_index": 0, "cause": "LOG_LOST"}
    assert "moot shards recover --shard 2" in advice(status_of(["", "", ""], halted=[lost]))
    assert "recover" not in advice(status_of(["", "", ""], halted=[lost | {"shard": 1}]))
    assert status_of(["", "", ""], halted=[lost], shards_leaderless=[1])["summary"] == "2 shards are unavailable"


def test_a_lost_host_is_one_cause_and_is_removed_as_a_whole():
    found = status_of(["", "", "dead", "dead", ""], "abccd", shards_under_replicated=[0, 1])["findings"]
    assert [(each["about"], each["consequence"]) for each in found] == [("node", False), ("replicas", True)]
    assert found[0]["next"].endswith("lost: moot node decommission --host c")


@pytest.mark.parametrize("fault", ["", "dead"])
def test_a_cut_is_the_only_cause_even_before_the_other_nodes_notice(fault):
    data = status_of(["", "", fault, fault], "abcd")
    for row in data["nodes"][2:]:
        row |= {"process": "running", "cut": "z", "labels": {"zone": "z"}}
    errors = [each for each in diagnose(data, 0, whole=not fault)["findings"] if each["severity"] == "error"]
    causes = [(each["text"], each["next"]) for each in errors if not each["consequence"]]
    assert causes == [("region z (n3, n4) is cut off from the other nodes", "moot heal z")]


def causes_in_zones(faults, hosts, zones):
    data = status_of(faults, hosts)
    for row, zone in zip(data["nodes"], zones, strict=True):
        row["labels"]["zone"] = zone.strip()
    return [each for each in diagnose(data, 0, whole=False)["findings"] if each["about"] == "node"]


@pytest.mark.parametrize(
    ("hosts", "removals"),
    [
        ("abcd", "moot node decommission n3 && moot node decommission n4"),
        ("abcc", "moot node decommission --host c"),
    ],
)
def test_a_lost_zone_is_one_cause(hosts, removals):
    (found,) = causes_in_zones(["", "", "dead", "dead"], hosts, "xyzz")
    assert found["text"] == "zone z (n3, n4) is down"
    assert found["next"].endswith(removals)


@pytest.mark.parametrize(
    ("zones", "text"),
    [("xyzx", "n3 is dead, and zone z has no other node"), ("xyzz", "n3 is dead"), ("xy x", "n3 is dead")],
)
def test_a_zone_is_named_only_if_none_of_its_nodes_is_left(zones, text):
    assert [each["text"] for each in causes_in_zones(["", "", "dead", ""], "abcd", zones)] == [text]


def findings_with(labels, sites="", faults=None, hosts="abcd", one_way=False):
    """Diagnose four nodes with labels such as `eu/a`. Nodes with different letters in `sites` are 30 ms apart."""
    data = status_of(faults or [""] * 4, hosts)
    for at, (row, path) in enumerate(zip(data["nodes"], labels.split(), strict=True)):
        row["labels"] |= zip(("region", "zone"), path.split("/"), strict=True)
        far = [other for other, site in enumerate(sites) if site != sites[at] and not (one_way and other < at)]
        row["distances_ms"] = {f"n{other + 1}": 30 for other in far}
    found = diagnose(data, 0, whole=not faults)["findings"]
    return [f"{each['severity']}: {each['text']}" for each in found if each["about"] in ("labels", "node")]


@pytest.mark.parametrize(
    ("labels", "expected"),
    [
        ("eu/a ap/a us/a us/b", ["error: region us (n3, n4) is down"]),
        ("eu/a us/b us/a us/a", ["error: zone us/a (n3, n4) is down"]),
    ],
)
def test_an_outage_is_named_after_the_widest_domain_that_it_covers(labels, expected):
    assert findings_with(labels, faults=["", "", "dead", "dead"]) == expected


@pytest.mark.parametrize(
    ("labels", "sites", "expected"),
    [
        ("/a /b /c /d", "xxxx", ""),
        ("/a /b /c /d", "xxyz", "warning: the nodes are far apart (n1 n2; n3; n4), but have no region label; losing n1 n2 tog"),
        ("/a /b /c /a", "xyzx", "note: the nodes are far apart (n1 n4; n2; n3), but have no region label"),
        ("eu/a us/a ap/a eu/b", "xyzx", ""),
        ("eu/a us/a ap/a eu/b", "xxxx", ""),
        ("eu/a us/a ap/a eu/b", "xyzy", "warning: region eu has nodes that are far apart (n1; n4)"),
        ("eu/a us/a ap/a /b", "xyzx", "warning: n4: no region label"),
    ],
)
def test_labels_are_compared_with_the_measured_distances(labels, sites, expected):
    assert [each[: len(expected)] for each in findings_with(labels, sites)] == [expected] * bool(expected)


def test_load_is_not_mistaken_for_distance():
    assert not findings_with("/a /b /c /d", "xxyz", one_way=True)
    assert not findings_with("/ / / /", "xxyz", hosts="    ")


@pytest.mark.parametrize(
    ("hosts", "exception", "topics"),
    [
        ("abc", "", []),
        ("aab", ", but not the loss of host a", []),
        ("aaa", ", but not the loss of host a", ["one_host"]),
        ("   ", ", but not the loss of its machine", []),
    ],
)
def test_copies_on_one_machine_are_healthy_but_no_protection_against_its_loss(hosts, exception, topics):
    status = status_of(["", "", ""], hosts)
    assert (status["settled"], status["tolerance"]) == (True, f"survives 1 more failure{exception}")
    assert [each["about"] for each in status["findings"]] == topics


def test_a_shard_without_a_current_base_may_still_be_restorable():
    (found,) = status_of(["", "", ""], archive=ARCHIVE | {"shards_without_base": [1]})["findings"]
    assert "older base" in found["text"]
    assert "moot backup list" in found["next"]


@pytest.mark.parametrize("fault", ["", "dead"])
def test_a_stalled_replica_needs_nodes_started_only_if_one_is_down(fault):
    stalled = {"node_id": "n2", "shard": 1, "kind": "stalled", "raft_index": 7, "cause": "the code is missing"}
    assert ("start the nodes" in advice(status_of(["", "", fault], halted=[stalled]))) == bool(fault)


def test_an_index_build_is_no_fault_but_delays_a_rolling_restart():
    builds = [{"node_id": "n2", "shard": 1, "documents": 700}]
    before, during = (status_of(("", "", ""), index_builds=rows) for rows in ([], builds))
    assert (before["settled"], during["settled"]) == (True, False)
    assert (during["summary"], during["tolerance"]) == (before["summary"], before["tolerance"])
    (note,) = [each for each in during["findings"] if each not in before["findings"]]
    assert (note["severity"], note["text"]) == ("note", "n2 is building the indexes of shard 1: 700 documents so far")


def test_the_address_of_a_decommissioned_node_does_not_degrade_the_cluster():
    status = status_of(("", "", ""), unreachable=["gone:4"])
    (found,) = status["findings"]
    assert (status["state"], found["severity"]) == (status_of(("", "", ""))["state"], "warning")
    assert status["state"] != "degraded"
