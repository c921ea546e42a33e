"""Tests that nodes give up links that lose data and no others, and that the simulator notices if they do not."""

from __future__ import annotations

import pytest

from chaos.mutants.runner import MUTANTS
from chaos.sim import connections
from chaos.sim.bottleneck import Bottleneck
from chaos.sim.path_faults import PathFaults
from chaos.sim.run import run
from chaos.sim.scenario import Scenario, resized
from cluster.node.core.peers import flows
from tests.chaos.sim.scenarios import SMALL, failing

pytestmark = pytest.mark.slow


def scenario(seed, routers=0):
    return Scenario(seed, resized(SMALL, 3), 1, (), (), sites=False, path_faults=True, routers=routers)


@pytest.mark.parametrize("routers", [0, 1])
def test_writes_resume_after_links_fail_without_closing(routers):
    outcome = run(scenario(1, routers))
    assert not outcome.violation
    assert [outcome.marks[mark] for mark in ("paths_slowed", "connections_forgotten", "large_packets_dropped")] == [1, 1, 1]
    assert outcome.marks["bursts_overtaken"] == 1


@pytest.mark.extended
@pytest.mark.parametrize(
    ("flow_of", "violation"), [(lambda operation: (), "waited for a burst"), (lambda operation: (operation.id,), "overtaken")]
)
def test_too_much_or_too_little_order_among_forwarded_calls_is_detected(monkeypatch, flow_of, violation):
    monkeypatch.setattr(flows, "_document_of", flow_of)
    _, outcome = failing(map(scenario, range(1, 4)))
    assert violation in outcome.violation


def test_an_episode_waits_for_the_connections_that_the_last_one_broke(monkeypatch):
    def break_connections(phase, leader):
        for link in phase._links_from(leader):
            phase._world.network.break_off(link)

    def note_connections(phase, leader):
        connected.extend(link.up for link in phase._links_from(leader))

    connected = []
    monkeypatch.setattr(PathFaults, "_slow_down", break_connections)
    monkeypatch.setattr(PathFaults, "_forget_connections", note_connections)
    assert not run(scenario(1)).violation
    assert connected == [True, True]


@pytest.mark.extended
def test_a_leader_that_stays_behind_blocked_links_is_detected():
    with MUTANTS["leader_behind_blocked_links_goes_on"].planted():
        _, outcome = failing(map(scenario, range(1, 4)))
    assert outcome.checker == "paths"


@pytest.mark.extended
def test_a_node_that_never_redials_is_detected(monkeypatch):
    monkeypatch.setattr(connections.SimulatedConnections, "redial", lambda *_: None)
    _, outcome = failing(map(scenario, range(1, 4)))
    assert outcome.checker == "paths"


@pytest.mark.extended
def test_a_redial_because_of_a_thin_link_is_detected(monkeypatch):
    monkeypatch.setattr(Bottleneck, "count_partial", lambda *_: 0)
    _, outcome = failing(map(scenario, range(1, 10)))
    assert "because of thin links" in outcome.violation
