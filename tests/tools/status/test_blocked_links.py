"""Tests of what the status concludes from links that lose data."""

from tests.tools.status.facts import cluster_of, findings


def test_a_node_that_is_silent_behind_a_blocked_link_is_not_reported_as_down():
    data = cluster_of() | {"unreachable": ["h:1"]}
    assert "node" in [each["about"] for each in findings(data, 0)]
    data["blocked_links"] = [{"sender": "n2", "receiver": "n1"}]
    topics = [each["about"] for each in findings(data, 0)]
    assert topics[0] == "links"
    assert "node" not in topics
