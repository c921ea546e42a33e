"""Tests that in every runner, actors can identify, and another document can create the one under test."""

import pytest

from chaos.authored import single_node
from chaos.live.authored.run import run_live
from chaos.live.authored.schedule import Schedule
from chaos.sim.authored_seeds import run_seed
from cluster.chaos import Chaos, eventually, rule
from cluster.chaos.declaration import read_declaration
from tests.chaos.authored.club import Club, Match

RUNNERS = [single_node.run, pytest.param(run_seed, marks=pytest.mark.slow)]


class Joining(Chaos[Club]):
    @rule
    async def join(self, me):
        await me.identify(email=me.who.replace("@test", "@Example.com"), groups=["players"])

    @eventually
    def only_the_invited_user_has_joined(self, club, run):
        assert list(club.members) == ["bob@test"]
        assert {call.who for call in run.calls("-identify") if call.applied} == {"bob@test"}


class Playing(Chaos[Match]):
    key = "final"
    create = None
    given = ((Club, "main", {}), (Club, "main", "start", {"key": "final"}))

    @rule
    async def send_the_message_that_is_named_like_the_method(self, me):
        await me.identify(name=me.who)

    @eventually
    def the_club_has_opened_the_match(self, match, run):
        assert match.opener == "document:clubs/main@moot"
        assert len(match.names) == sum(call.applied for call in run.calls("identify")) > 0


def playing(**changes):
    return read_declaration(type("Variant", (Playing,), changes))


@pytest.mark.parametrize("test", [Joining, Playing])
@pytest.mark.parametrize("run", RUNNERS)
def test_the_checks_pass(run, test):
    assert run(read_declaration(test), 1) is None


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.parametrize("test", [Joining, Playing])
async def test_the_checks_pass_on_real_nodes(tmp_path, test):
    record = await run_live("test_club.py", read_declaration(test), Schedule(seconds=2, faults=[]), 1, tmp_path / "cluster")
    assert record.violations == []


@pytest.mark.parametrize("run", RUNNERS)
def test_a_document_that_nobody_creates_fails_the_test(run):
    assert "no document in `given` created matches/other" in run(playing(key="other"), 1).what


def test_creating_the_document_twice_names_the_remedy():
    assert "set `create = None`" in single_node.run(playing(create={}), 1).what


@pytest.mark.parametrize("changes", [{"key": ""}, {"given": ()}])
def test_a_document_that_cannot_be_found_is_rejected(changes):
    with pytest.raises(TypeError, match="with create = None"):
        playing(**changes)


def test_groups_must_be_a_list():
    class Mistaken(Joining):
        @rule
        async def join(self, me):
            await me.identify(groups="players")

    assert "groups=['players']" in single_node.run(read_declaration(Mistaken), 1).what
