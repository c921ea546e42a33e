"""Tests how the nodes of a local cluster are spread over regions, and which links a cut affects."""

from collections import Counter
from itertools import permutations
from random import Random

import pytest

from cluster.cli.local.regions import number_to_add, numbers_to_remove, region_of, settings_for, topology_of
from cluster.cli.local.relay_process import cut_links
from cluster.tools.local.network import LocalNetwork, RelayedServer

THREE = topology_of("30,70,140")


@pytest.mark.parametrize("seed", range(10))
def test_regions_stay_even_however_the_cluster_is_resized(seed):
    source = Random(seed)
    numbers = [1, 2, 3]
    highest = 3
    for _ in range(30):
        count = source.randint(3, 15)
        for number in numbers_to_remove(THREE, numbers, (), count):
            numbers.remove(number)
        while len(numbers) < count:
            added = number_to_add(THREE, numbers, highest + 1)
            assert added > highest, "names are never reused"
            highest = added
            numbers.append(added)
        sizes = Counter(region_of(THREE, number) for number in numbers)
        assert sorted(sizes.values()) == sorted((count + extra) // 3 for extra in range(3))


@pytest.mark.parametrize("regions", ["", "50"])
def test_without_shared_regions_the_newest_nodes_leave_and_no_number_is_skipped(regions):
    assert numbers_to_remove(topology_of(regions), [1, 2, 3, 5, 6], (), 3) == [6, 5]
    assert number_to_add(topology_of(regions), [1, 2, 3], 7) == 7


def test_a_node_that_is_already_leaving_goes_first():
    assert numbers_to_remove(THREE, [1, 2, 3, 4, 5, 6], {2}, 4) == [2, 6]


def test_every_region_has_a_name_of_its_own():
    assert [region_of(THREE, name) for name in ("n1", "n2", "n3", "n4", "r2")] == list("abcab")
    assert len({region_of(topology_of("50"), number) for number in range(1, 100)}) == 99


def test_only_distant_regions_raise_the_election_timeout():
    assert settings_for(THREE) == {}
    assert settings_for(topology_of("30,70,300")) == {"election_timeout_ms": 1800}


@pytest.mark.parametrize("cuts", [{"a": ["n1", "n4"]}, {"n2": ["n2"]}, {"a": ["n1", "n4"], "n4": ["n4"], "n3": ["n3"]}])
def test_the_relay_cuts_exactly_the_links_that_commands_consider_cut(cuts):
    network = LocalNetwork(relayed=dict.fromkeys(("n1", "n2", "n3", "n4"), RelayedServer(0, 0)), cuts=cuts)
    expected = {way for way in permutations(network.relayed, 2) if network.cuts_of(way[0]) != network.cuts_of(way[1])}
    assert {way for way, link in cut_links(network).items() if link.cut} == expected
