"""Tests the suite of large clusters."""

from __future__ import annotations

from dataclasses import replace

import pytest

from chaos.mutants.runner import hunt
from chaos.plans.large import Member
from chaos.sim.batch import ROUTINES
from chaos.sim.large.draw import draw_large
from chaos.sim.run import run
from chaos.sim.scenario import Scenario, node_names, resized
from chaos.sim.world import World
from tests.seeds import first_seed


def miniature(nodes: int) -> Scenario:
    """A short run without faults that starts with four nodes on three hosts. A whole seed is too expensive for CI."""
    drawn = draw_large(1)
    assert drawn.large is not None
    members = tuple(Member(name, "z", f"h{at % 3}", 0.0 if at >= 4 else None) for at, name in enumerate(node_names(nodes)))
    return replace(
        drawn,
        limits=replace(resized(drawn.limits, 4), shards=3),
        faults=(),
        work=tuple(each for each in drawn.work if each.at_ms < 1_000.0),
        large=replace(drawn.large, members=members, lasts_ms=1_000.0),
    )


def test_seeds_have_25_to_50_nodes() -> None:
    sizes = [draw_large(seed).nodes for seed in range(20)]
    assert (min(sizes), max(sizes)) == (25, 50)


@pytest.mark.slow
def test_nodes_join_and_receive_replicas() -> None:
    outcome = run(miniature(9))
    assert not outcome.violation
    assert outcome.marks["nodes_joined"] == 5
    assert outcome.marks["placement_evens_out"]


@pytest.mark.slow
def test_a_node_that_restarts_in_a_final_phase_dials_its_peers() -> None:
    world = World(miniature(4))
    for each in world.nodes.values():
        each.boot()
    world.dismiss_workloads()
    node, *peers = world.running()
    node.kill(1.0)
    node.restart()
    assert world.run_until(5_000.0, lambda: all(world.network.links[node.name, peer.name].up for peer in peers))


@pytest.mark.extended
def test_a_system_shard_that_depends_on_one_host_is_detected() -> None:
    assert hunt("placement_keeps_four_voters", first_seed()).caught


@pytest.mark.slow
@pytest.mark.parametrize("episode", ROUTINES)
@pytest.mark.extended
def test_an_episode_passes(episode: str) -> None:
    """Some marks are rare, so seeds run until all have been reached."""
    suite = ROUTINES[episode]
    missing = set(suite.marks)
    for seed in range(40):
        outcome = run(suite.draw(seed))
        assert not outcome.violation
        missing -= outcome.marks.keys()
        if not missing:
            break
    assert not missing
