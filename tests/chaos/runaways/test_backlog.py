"""Tests that a client's request goes before the background upgrades of its space."""

import pytest

from chaos.mutants.runner import hunt
from chaos.runaways.backlog import CAUSES, Backlog, check, measure_share
from cluster.foundation.session.operations import Kind
from cluster.shard.scheduling.upgrade_pace import SHARE
from tests.seeds import seeds

pytestmark = pytest.mark.slow

CHEAP_MS, EXPENSIVE_MS = 20.0, 400.0
"""The first is limited by its handler's window, and the second by the slow lane."""


@pytest.mark.parametrize("seed", seeds(range(1)))
@pytest.mark.parametrize("hook_ms", [CHEAP_MS, EXPENSIVE_MS])
@pytest.mark.parametrize("cause", CAUSES)
def test_a_request_waits_for_few_upgrades_of_other_documents(cause, hook_ms, seed):
    check(Backlog(cause, hook_ms, seed))


def test_upgrades_get_most_of_the_time_of_an_idle_node():
    assert measure_share(4.0, beside=None) > 1 / 2


@pytest.mark.parametrize("kind", [Kind.READ, Kind.SEND], ids=["reads", "writes"])
def test_upgrades_get_their_share_and_no_more_beside_a_light_client(kind):
    assert 0.8 * SHARE <= measure_share(4.0, beside=kind) <= SHARE


def test_the_check_notices_a_request_that_loses_its_precedence():
    result = hunt("awaited_upgrade_not_preferred")
    assert result.caught, result
    assert "waited for the upgrades" in result.what
