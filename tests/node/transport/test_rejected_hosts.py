"""Tests for the report of hosts that keep failing to authenticate on the peer port."""

from cluster.node.transport.rejected_hosts import FORGOTTEN_S, HOSTS_MAX, PERSISTENT_S, RejectedHosts
from tests.tools.status.facts import cluster_of, findings


def test_a_host_is_reported_only_while_it_keeps_trying():
    hosts = RejectedHosts()
    hosts.record("scanner", 0)
    hosts.record("peer", 0)
    hosts.record("peer", PERSISTENT_S)
    hosts.record("scanner", FORGOTTEN_S)
    assert hosts.list_persistent(FORGOTTEN_S) == ["peer"]
    assert hosts.list_persistent(PERSISTENT_S + FORGOTTEN_S) == []


def test_the_number_of_hosts_is_bounded():
    hosts = RejectedHosts()
    for now_s in (0, PERSISTENT_S):
        for number in range(2 * HOSTS_MAX):
            hosts.record(str(number), now_s)
    assert len(hosts.list_persistent(PERSISTENT_S)) == HOSTS_MAX


def test_rejected_hosts_degrade_only_a_single_node_cluster():
    def list_severities(data):
        return [each["severity"] for each in findings(data, 0) if "10.0.0.2" in each["text"]]

    data = cluster_of() | {"rejected_hosts": {"n1": ["10.0.0.2"]}}
    assert list_severities(data) == ["error"]
    data["nodes"].append(data["nodes"][0] | {"node_id": "n2"})
    assert list_severities(data) == ["warning"]
