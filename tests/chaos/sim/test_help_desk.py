"""Tests the simulator's help desk, and that its checker rejects what it should."""

from dataclasses import replace

import pytest

from chaos.checkers.violation import Violation
from chaos.sim.batch import ROUTINES, sweep
from chaos.sim.report import failure_lines
from chaos.sim.world import World
from cluster.shard.model.entries import SUBSCRIBER, CommandKind, LogCommand
from tests.seeds import first_seed

pytestmark = pytest.mark.slow
REVOCATIONS = ROUTINES["revocations"]


@pytest.fixture
def checker():
    """A checker that knows that Al was removed at time 0, and that Bo is still an agent."""
    checker = World(replace(REVOCATIONS.draw(first_seed()), faults=())).verdicts
    checker.roster_sent("acme", 1, frozenset(("al", "bo")))
    checker.roster_sent("acme", 2, frozenset(("bo",)))
    checker.roster_acknowledged("acme", 2)
    return checker


def test_a_removed_agent_is_admitted_only_within_the_bound(checker):
    checker.admitted("al", "acme", checker.bound_ms, "read")
    checker.admitted("bo", "acme", checker.bound_ms + 1, "read")
    with pytest.raises(Violation, match="after her removal"):
        checker.admitted("al", "acme", checker.bound_ms + 1, "read")


def test_a_stranger_sees_only_the_public_fields_of_open_tickets(checker):
    public = {"org": "acme", "number": 0, "is_open": True}
    checker.shown("sam", "t", public, 0.0)
    for view in (public | {"secret": 0}, public | {"is_open": False}):
        with pytest.raises(Violation, match="never an agent"):
            checker.shown("sam", "t", view, 0.0)


def test_a_permanent_agent_is_never_denied(checker):
    checker.denied("al", "a read")
    with pytest.raises(Violation, match="always been an agent"):
        checker.denied("bo", "a read")


def test_a_ticket_logs_only_what_clients_send(checker):
    with pytest.raises(Violation, match="no client has sent"):
        checker.entry_committed([LogCommand(CommandKind.LINK, "cases", "t", "", b"", SUBSCRIBER, b"", 0, 0, b"")])


@pytest.mark.parametrize("episode", ["revocations", "slow-revocations"])
@pytest.mark.parametrize("seeds", [1, pytest.param(60, marks=pytest.mark.extended)])
def test_revocations_meet_their_bound(episode, seeds):
    suite = ROUTINES[episode]
    totals = sweep(range(first_seed(), first_seed() + seeds), 1, drawn=suite.scenario)
    assert not totals.failures, "\n".join(failure_lines(totals.failures[0], suite=suite))
    assert totals.marks["verdicts_admitted"]
    assert totals.marks["verdicts_denied"]
