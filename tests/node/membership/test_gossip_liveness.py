"""Tests for the liveness that gossip reports to the placement controller."""

from types import SimpleNamespace

import pytest

from cluster.gossip.messages import State
from cluster.node.membership.gossip import GossipLiveness


@pytest.mark.parametrize(
    ("seen", "published", "liveness"),
    [
        (State.ALIVE, State.DEAD, "DEAD"),
        (State.DEAD, State.ALIVE, "ALIVE"),
        (State.ALIVE, None, "ALIVE"),
        (State.SUSPECT, State.ALIVE, "SUSPECT"),
    ],
)
def test_a_suspicion_counts_at_once_but_a_death_or_a_return_only_once_it_is_published(seen, published, liveness):
    gossip = SimpleNamespace(members=lambda: [SimpleNamespace(node="n2", state=seen)], published_state=lambda node: published)
    found, since_ms = GossipLiveness(gossip, lambda: 5.0)()["n2"]
    assert (found.name, since_ms) == (liveness, 5.0)
