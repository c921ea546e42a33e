"""Tests that every runner of a chaos test creates the documents in `given`."""

import pytest

from chaos.authored import single_node
from chaos.live.authored.run import run_live
from chaos.live.authored.schedule import Schedule
from chaos.sim.authored_seeds import run_seed
from cluster.chaos import Chaos, eventually, rule
from cluster.chaos.declaration import read_declaration
from cluster.errors import InvalidName
from tests.chaos.authored.teams import Task, Team

RUNNERS = [single_node.run, pytest.param(run_seed, marks=pytest.mark.slow)]


class Signing(Chaos[Task]):
    given = ((Team, "red", {"staff": ["bob@test"]}), (Task, "parent", {"title": "Move"}))

    @rule
    async def sign(self, me):
        await me.sign()

    @eventually
    def only_the_staff_has_signed(self, task, run):
        assert dict(task.signed) == {"bob@test": "Move"}


def declare(given):
    return read_declaration(type("Variant", (Signing,), {"given": given}))


@pytest.mark.parametrize("run", RUNNERS)
def test_links_find_the_given_documents(run):
    assert run(read_declaration(Signing), 1) is None


@pytest.mark.slow
@pytest.mark.extended
async def test_links_find_the_given_documents_on_real_nodes(tmp_path):
    record = await run_live("test_given.py", read_declaration(Signing), Schedule(seconds=3, faults=[]), 1, tmp_path / "cluster")
    assert record.violations == []


@pytest.mark.slow
def test_a_document_that_is_not_given_does_not_exist():
    assert single_node.run(declare(Signing.given[1:]), 1).check == "only_the_staff_has_signed"


@pytest.mark.parametrize("run", RUNNERS)
def test_a_failed_creation_names_its_document(run):
    assert run(declare([(Team, "red", {})]), 1).check == "create Team red"


@pytest.mark.parametrize("given", [Team, (Team, "red", {}), [(Team, "red")], [(dict, "red", {})], [(Team, 1, {})]])
def test_a_malformed_entry_is_rejected(given):
    with pytest.raises(TypeError, match="given must list"):
        declare(given)


@pytest.mark.parametrize("entry", [(Team, "", {}), (Team, "", "hire", {}), (Team, "red", "no name", {})])
def test_an_invalid_key_or_message_name_is_rejected(entry):
    with pytest.raises(InvalidName):
        declare([entry])


def test_the_other_classes_of_given_documents_are_deployed_once():
    assert declare([*Signing.given, (Team, "blue", {})]).beside == (Team,)


@pytest.mark.parametrize(("given", "named"), [((), "beside"), (Signing.given, "beside and given")])
def test_two_classes_in_one_space_are_rejected(given, named):
    with pytest.raises(TypeError, match=f"Variant.{named}: two of its documents are in the same space"):
        read_declaration(type("Variant", (Signing,), {"given": given, "beside": (Task,)}))
