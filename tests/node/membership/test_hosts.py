"""Tests for the default `host` label, and for the separation of hosts in the first shard map."""

from collections import Counter

import pytest

from cluster.foundation.config import InitialNode, NodeConfig
from cluster.ids import NodeId
from cluster.node.membership.hosts import host_label, with_host_label
from cluster.node.membership.new_cluster import cluster_id_of, first_hosts, new_cluster
from cluster.shard.map.map import bootstrap
from cluster.shard.map.nodes import MAINTAINED_HOST_CHARACTERS_MAX


def listing(hosts: str) -> NodeConfig:
    """A configuration with one initial node for each letter, which is its address."""
    nodes = [InitialNode(NodeId(f"{host}{at}"), host, at, 10 + at, 20 + at) for at, host in enumerate(hosts, 1)]
    return NodeConfig("other", "data", initial_nodes=tuple(nodes))


@pytest.mark.parametrize(
    ("address", "label"),
    [("127.0.0.2", None), ("0.0.0.0", None), ("10.0.0.1", "10.0.0.1"), ("FD00::1", "fd00--1"), ("::ffff:a00:1", "ffff-a00-1")],
)
def test_the_default_label_is_the_advertised_address(address: str, label: str | None) -> None:
    assert with_host_label(NodeConfig("a", "data", host=address)).labels.get("host") == label
    assert with_host_label(NodeConfig("a", "data", host=address, labels={"host": "own"})).labels == {"host": "own"}


def test_long_addresses_get_distinct_labels() -> None:
    one, other = (host_label(f"{'x' * 60}.{domain}") for domain in "ab")
    assert one != other
    assert len(one) == MAINTAINED_HOST_CHARACTERS_MAX


@pytest.mark.parametrize("layout", ["aabc", "aaabc", "aabbcc", "aaabbc", "abccccd"])
def test_the_first_map_survives_the_loss_of_any_host(layout: str) -> None:
    hosts = first_hosts(new_cluster(listing(layout)))
    first = bootstrap(list(hosts), 12, 3, hosts)
    assert first == bootstrap(list(hosts)[::-1], 12, 3, hosts)
    assert {place.node for shard in first.shards for place in shard.replicas} == set(hosts)
    for shard in first.shards:
        assert 2 * max(Counter(hosts[place.node] for place in shard.replicas).values()) < len(shard.replicas)


@pytest.mark.parametrize(("layout", "differs"), [("abcd", False), ("aaaa", False), ("aab", False), ("aabc", True)])
def test_older_releases_compute_the_same_map_or_another_cluster_id(layout: str, differs: bool) -> None:
    config = listing(layout)
    old_id, new = cluster_id_of(config.initial_nodes), new_cluster(config)
    assert (new.cluster_id != old_id, bool(first_hosts(new))) == (differs, differs)
    upgraded = new_cluster(config, old_id)
    assert (upgraded.cluster_id, first_hosts(upgraded)) == (old_id, {})
