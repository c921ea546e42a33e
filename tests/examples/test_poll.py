"""Tests for the poll example: secret votes."""

from __future__ import annotations

import pytest

from cluster.chaos import Actor, Chaos, Run, eventually, invariant, rule, shown
from cluster.examples.poll import NoSuchOption, NotYours, Poll
from cluster.pytest_plugin import RunChaos


class Voters(Chaos[Poll]):
    create = {"question": "Tea?", "options": ["yes", "no"]}  # noqa: RUF012 - as an author writes it

    def __init__(self) -> None:
        self.result: dict[str, int] = {}

    @rule(weight=30)
    async def vote(self, me: Actor) -> None:
        await me.vote(option=me.random.choice(["yes", "no"]))

    @rule
    async def close(self, me: Actor) -> None:
        await me.close()

    @invariant
    def the_result_is_final(self, poll: Poll) -> None:
        result = poll.result()
        assert bool(result) == poll.closed
        assert self.result in ({}, result)
        assert sum(result.values()) in (0, poll.voters())
        self.result = result

    @shown
    def votes_are_secret(self, me: Actor, view) -> None:
        assert "votes" not in view
        assert view["closed"] or view["result"] == {}

    @eventually
    def everybody_has_one_of_the_votes_that_they_gave(self, poll: Poll, run: Run) -> None:
        for actor in run.actors:
            given = {call.parameters["option"] for call in run.calls("vote") if call.applied and call.who == actor.who}
            assert poll.mine(actor.who) in (given or {""})


@pytest.mark.extended
def test_a_poll_is_secret_and_its_result_final(chaos: RunChaos) -> None:
    chaos(Voters)


def test_a_poll_needs_at_least_two_different_options() -> None:
    for options in ([], ["only"], ["same", "same"]):
        with pytest.raises(NoSuchOption):
            Poll.simulate(by="ann@acme", question="?", options=options)


def test_only_the_owner_closes_a_poll_and_only_its_options_are_accepted() -> None:
    poll = Poll.simulate(by="ann@acme", question="?", options=["a", "b"])
    ben = poll.visitor("ben@acme")
    with pytest.raises(NotYours):
        ben.close()
    with pytest.raises(NoSuchOption):
        ben.vote(option="c")
    assert ben.view()["voters"] == 0
