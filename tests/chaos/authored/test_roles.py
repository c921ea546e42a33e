"""Tests that the runners of a chaos test accept views that change without a command, when a verdict does."""

import pytest

from chaos.authored import single_node
from chaos.sim.authored_seeds import run_seed
from cluster.chaos import Chaos, eventually, rule
from cluster.chaos.declaration import read_declaration
from tests.simulate.roles_desk import Organization, Ticket


class Reassigning(Chaos[Ticket]):
    given = ((Organization, "acme", {}),)

    @rule
    async def reassign(self, me):
        await me.reassign(agents=me.random.choice([[], [me.who]]))

    @rule
    async def note(self, me):
        await me.note(text=me.who)

    @eventually
    def at_most_one_sees_the_notes(self, ticket, run):
        assert sum("notes" in (actor.view or {}) for actor in run.actors) <= 1


@pytest.mark.parametrize("run", [single_node.run, pytest.param(run_seed, marks=pytest.mark.slow)])
def test_watches_restart_at_the_same_position(run):
    assert run(read_declaration(Reassigning), 1) is None
