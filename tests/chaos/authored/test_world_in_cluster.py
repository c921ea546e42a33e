"""Tests what the checks of a `World` see in a simulated cluster, and how its runs are reported."""

import re
from dataclasses import replace
from functools import partial

import pytest

from chaos.authored.coverage import ChaosCoverage
from chaos.plans.faults import LeaderCrash
from chaos.sim.authored.plan import plan_of
from chaos.sim.authored_seeds import draw_test, run_seed
from chaos.sim.batch import sweep
from chaos.sim.run import run
from chaos.sim.scenario import Scenario
from cluster.chaos import Chaos, World, answers, eventually, invariant, rule, settled
from cluster.chaos.declaration import read_declaration
from tests.chaos.authored.audits import AUDITOR, Audit, Phase, Relay
from tests.chaos.authored.deliveries import Deliveries, RacyDeliveries
from tests.chaos.authored.runners import HERE, found, moot
from tests.chaos.sim.scenarios import SMALL
from tests.seeds import first_seed

pytestmark = pytest.mark.slow

KEYS = [f"r{number}" for number in range(6)]


def small_run(test, steps=120, **more):
    """Run a test on three nodes and three shards, without faults unless `more` has some."""
    plan = plan_of(read_declaration(test), 1)
    limits = replace(SMALL, shards=3, cache_bytes_max=1)
    scenario = Scenario(1, limits, len(plan.declaration.actors), (), (), sites=False)
    return run(replace(scenario, authored=replace(plan, steps=plan.steps[:steps]), **more), detailed=True)


class Relays(Chaos[World]):
    given = tuple((Relay, key, {}) for key in KEYS)

    def __init__(self):
        self.events = 0

    @rule
    async def start(self, me):
        await me.at(Relay, me.random.choice(KEYS)).start(to=me.random.choice(KEYS))

    @invariant
    def every_state_is_seen_after_its_cause(self, world):
        sent = sum(relay.sent for relay in world.all(Relay))
        received = sum(relay.received for relay in world.all(Relay))
        assert received <= sent
        assert sent + received - self.events in (0, 1)
        self.events = sent + received
        if received < sent:
            self.reached("a message is in flight")

    @settled
    def nothing_is_lost(self, world):
        assert sum(relay.sent - relay.received for relay in world.all(Relay)) == 0

    @eventually
    def calls_are_matched(self, world, run):
        assert sum(relay.sent for relay in world.all(Relay)) == sum(call.applied for call in run.calls("start")) > 0


def test_checks_see_every_state_in_causal_order_across_shards_leaders_and_splits():
    crashes = tuple(LeaderCrash(700.0 * shard, 700.0 * shard + 300, shard, "applied", 0.0) for shard in (1, 2, 3))
    outcome = small_run(Relays, steps=60, faults=crashes, splits_ms=(300.0, 1_500.0))
    assert outcome.violation == ""
    assert outcome.faults["leader_crash"]
    assert outcome.marks["shards_divided"]
    assert ChaosCoverage(outcome.marks).missed(read_declaration(Relays)) == []


def test_a_check_of_one_document_compares_the_enum_that_the_test_imported():
    class Used(Chaos[Relay]):
        beside = (Audit,)

        @rule
        async def start(self, me):
            await me.start(to="document")

        @invariant
        def is_never_used(self, relay):
            assert relay.phase is not Phase.USED

    assert small_run(Used, steps=3).checker == "is_never_used"


@pytest.mark.parametrize("recipient", ["worker", "actor"])
def test_an_ask_reaches_a_recipient_whom_a_remote_policy_admits_and_may_end_its_document(recipient):
    class Audits(Chaos[World]):
        actors = ("ann@test", "bob@test")
        given = ((Relay, "r0", {}), (Audit, "a", {"recipient": str(AUDITOR) if recipient == "worker" else "bob@test"}))

        @rule
        async def answer(self, me):
            for ask in me.at(Audit, "a").asks():
                await ask.answer(True)
            if me.who == "ann@test":
                await me.at(Audit, "a").read()

        @answers(str(AUDITOR))
        def audit(self, request):
            return True

        @eventually
        def the_audit_has_ended(self, world, run):
            assert "a" not in world.all(Audit)
            assert run.calls("read")[-1].outcome == "DocumentDeleted"

    assert small_run(Audits).violation == ""


@pytest.mark.extended
def test_a_correct_project_passes_and_reports_its_progress():
    declaration, coverage, progress = read_declaration(Deliveries), ChaosCoverage(), []
    assert run_seed(declaration, first_seed(), coverage, progress.append) is None
    assert not any("checks that never ran" in line for line in coverage.missed(declaration))
    assert progress == sorted(set(progress))
    assert (progress[-1].step, progress[-1].day) == (progress[-1].steps, 10)


@pytest.mark.extended
def test_worker_processes_report_their_progress():
    seen = []
    drawn = partial(draw_test, f"{HERE / 'deliveries.py'}::Deliveries")
    sweep([7], 2, drawn=drawn, on_progress=lambda seed, progress: seen.append((seed, progress.days)))
    assert set(seen) == {(7, 10)}


@pytest.mark.extended
def test_a_race_between_documents_is_found_shrunk_and_replayed():
    failure = found(RacyDeliveries)
    assert failure.check == "parcels_and_banks_agree"
    done = moot("deliveries.py::RacyDeliveries", "--seed", str(failure.seed), "--jobs", "1")
    assert re.search(r"parcels/\w+ create\(.*banks/\w+ receives reserve.*parcels/\w+ receives hear", done.stdout, re.DOTALL)
    again = re.search(r"^again    moot chaos sim (.* --only .*)$", done.stdout, flags=re.MULTILINE)
    assert "FAILED  parcels_and_banks_agree" in moot(*again[1].split()).stdout
