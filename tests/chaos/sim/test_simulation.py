"""Tests for whole simulated clusters under faults, with new seeds and regression seeds, and for the simulator itself."""

from __future__ import annotations

import multiprocessing
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from chaos.determinism.guard import AmbientAccess, sealed
from chaos.mutants.runner import MUTANTS
from chaos.sim import shrink as shrinking
from chaos.sim.batch import Totals, run_seeds, sweep
from chaos.sim.coverage import MARKS
from chaos.sim.report import failure_lines, lines_of, summary
from chaos.sim.run import Outcome, run
from chaos.sim.scenario import Scenario, draw
from chaos.sim.shrink import Shrinker
from tests.seeds import first_seed, share

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[3]
FRESH_SEEDS_MIN, FRESH_SEEDS_MAX = 3, 25
"""They find what a change has broken outright. Rare faults need hundreds: `moot chaos sim --seeds 200`."""
KEPT_SEEDS = 1
"""How many of FOUND_BUGS a gating run replays, newest first. Later changes to the code turn an old seed into another run."""
RARE = {
    "elections",
    "leader_deaths_with_traffic",
    "snapshots_installed",
    "logs_compacted",
    "logs_truncated",
    "restarts",
    "moves_done",
    "leaders_slept",
    "followers_slept",
    "leaderless_slept",
    "woken_by_message",
    "woken_by_liveness",
    "woken_by_request",
    "lease_reads_served",
    "leaders_demoted_by_disk",
    "leaders_without_quorum",
    "leaders_deposed",
    "joint_configurations_left",
    "earlier_terms_committed",
    "committed_without_own_disk",
    "replaced_in_flight",
    "campaigns_called",
    "spaces_deployed_late",
    "alarms_rung",
    "asks_answered",
    "asks_closed",
    "asks_timed_out",
}
"""Marks that THOROUGH_SEEDS meet together. A mark that no seed meets tests nothing."""
THOROUGH_SEEDS = (29000007, 29000048)
UNCOMMON = {"leaders_demoted_by_disk", "replaced_in_flight"}
"""Less than a third of all seeds have these, so the fresh ones may lack them."""
PROCESSES = 1 if "PYTEST_XDIST_WORKER" in os.environ else 2
"""With several pytest workers, other tests use the other cores."""

FOUND_BUGS = {
    24035852: "a watch ended because it had been opened again with arguments that were refused a moment later",
    51002065: "simulated connections to a dead process never broke if its host came back and the process could not start",
    24033150: "the simulator lost a survivor that had given up log before it had written its base behind the gap",
    24030290: "the last copy of a file was erased, because its promise ended just after its replica had left the node",
    24033143: "a listing showed an old position of a document that was shelved in the same turn",
    24031849: "the simulator counted decisions to see whether all code was deployed, but placement decides too",
    24023052: "a leader that waited for the third version of some code let the first answer a read, though it had the second",
    24022098: "a frozen document was compared again, and its thaw had to wait 30 s for a voter that was dead",
    24018780: "slow commands rested for seconds on a node that had become idle; the simulator let them disturb its crowd",
    24013954: "a watch that waited while its gateway fell silent was opened afterwards, and its viewer stayed in the document",
    398: "the simulator's own: it held against a gateway that it refused a worker who had left before its first frame came",
    24009307: "a leader that had missed the decision about a diverged document ignored its followers' reminders, and froze it",
    24009877: "the simulator's own: as 24002702, with a node that stayed deaf",
    24003205: "a node that held only the upper half of a shard refused the invitation to the whole: neither half had a leader",
    24002702: "the simulator's own: it asked for ever for the copy of a file that only a lost node could still have",
    23003227: "a peer that was connected and never heard did not count as silent, so clients were not sent elsewhere",
    20000004: "a leader that knew one other clock took the time half way between that and its own, which was a year ahead",
    20000021: "the entry that ends the promises for files had the time of the leader's own clock, which was two hours ahead",
    20000015: "a copy of a document waited for ever for a file that was erased everywhere",
    10000253: "the archiver waited for ever for a file that was taken down before it came",
    11001182: "a watch that waited to be opened again was due earlier than one before it, and nobody noticed when that ended",
    12000046: "a session gave up by the latest time to come again that it was told, and told of an earlier one",
    73: "a read error of the disk was told to a client as STORAGE_ERROR; the node went on",
    406: "a rotten record was told to a client as STORAGE_DAMAGED, while other replicas had it whole",
    498: "a wiped node's vote was counted before its peers had fenced it",
    83: "a delta that the gateway dropped kept its credit: the watch waited for ever",
    109: "the reset after lost frames closed watches that had just been opened again",
    604: "a leader that contradicted its log stayed due for ever, and its node turned without end",
    12122: "doubt about a document withheld the snapshot without which nothing more could be committed or the doubt settled",
    12025: "a leader cut the log that a voter needed to say which of two differing replicas was right",
    12284: "the checker forgot with the nodes' restart that a document had frozen because a voter was away for 30 s",
    158: "a sleeping leader that refused an operator had no timer any more, and never asked its new replica again",
    12228: "the simulator's own: it froze a leader while one follower was damaged and the other needed a snapshot",
    20035: "the simulator's own: it held against a commit that one of those who had acknowledged the entry was wiped since",
    31001: "the simulator's own: one of two voters that could outvote a diverged replica could not be heard for good",
    31067: "a listing answered in the turn that applied a creation did not show it: its record was not written yet",
    1001462: "only the leader knew that a document was in doubt; the next one, itself wrong, made copies of it",
    5005341: "a report said of a voter that has no word what it had said before it became a copy",
    5000591: "a document waited 30 s for the word of a voter that needed the snapshot which doubt withheld",
    1001822: "a sleeping leader woke to replace a lost replica, found that it led no more, and its node ended",
    22021: "a majority that agreed once the wrong one was gone left the report waiting for ever",
    357474087579: "a leader that had taken over what is right stayed unwell, because nobody was right about another document",
    9100016: "the simulator's own: with one replica wrong and another a copy of it there is no majority to know better",
    9300047: "a voter that had given up a leader, which slept, went on promising it not to campaign, and never found it",
    771003: "what was due waited for a clock that was a minute behind its peers', instead of for the time of the shard",
    773006: "credit that a client granted while its watch was being opened again was lost, and it was shown nothing more",
    9400035: "a move took the replacement of a lost replica for its own learner: two voters were left of three, then one",
    6002806: "it was decided who was right; the next leader heard the wrong one alone, forgot that, and froze the document",
    303969651909: "a voter that was only cut off was not waited for, for it had been offered a snapshot that it did not need",
    374295466587: "a later leader's snapshot came for nothing, and the earlier one's was asked on without its generation",
    20000342: "the simulator's own: a message was checked against a document that a lagging leader made again on older code",
    429613448610: "the simulator's own: its operator took the replacement of a lost replica as the end of a move, as 9400035",
    32000145: "a repeat of what a document had answered before it was deleted, made again and upgraded was told KEY_REUSED",
    32000225: "the simulator's own: it asked who had entered a joint configuration of which the log was cut meanwhile",
    32001156: "the simulator's own: it looked at a document whose code its new leader had not fetched yet",
    50001902: "the simulator's own: a key that was forgotten twice let its command run three times, and it knew of two",
    913432073304: "the simulator's own: its operator of forks looked for code at a node that had been wiped",
    60000080: "the simulator's own: a frame overtook another that a cut had met on its way, and a watch outlived its end",
    60010271: "a repeat to a deleted document, by a leader that knew of newer code than it had run, was told KEY_REUSED",
    22842628658: "the simulator's own: its operator created the cluster's document, lost the answer, and found it there",
    80000214: "a report of before a thaw froze again a replica that had come by snapshot, and whose history was on its way",
    2799: "a document froze although the word of the leader that had found it, and was away, stood in the report",
    282148837779: "a watch that was opened twice lost what the second opening brought of cursors: it ended where the first did",
    60020151: "a creation retried behind a deployment changed the code that messages to the first one were checked against",
    82000064: "a restarted node's first heartbeat came behind its watches, and closed them with older ones",
    623996427487: "a copy of a frozen replica and that one outvoted a voter that slept through the freeze, for ever",
    268296878683: "a vote was taken back by a leader that died: the log that gave it could not win, and its owner never stood",
    660900000063: "a gateway whose hint named itself, from when it led, never noticed that it did not reach the leader",
    900000449: "a follower past a split was asked to compare a document that had left, and ended",
    731940109: "a gateway asked the old shard for ever: neither the system shard nor the refusal told it",
    442871023: "a client whose watch had ended at its gateway was told so once more, and showed its cursor to nobody",
    910000830: "a leader whose snapshot transfer had failed was not looked at again: its follower stayed behind for good",
    910000503: "what the clients of a gateway showed stayed to be seen while nobody heard anything of its node",
    920000268: "a cursor that was set while its watch ended at the leader was refused for good, and nobody saw it",
    158005977478: "the simulator's own: it held against a replica what this one alone had run before a thaw undid it",
    930001429: "a newcomer cut the log that it had from the first entry on, and its snapshots lacked a configuration",
    930001671: "the simulator's own: it let a full disk end a new node's first start, and was ended by it",
    930001928: "what a node leads was forgotten for a late heartbeat, and taken for known when its digest came back",
    930001693: "a replica that alone held a document frozen had nothing to tell its leader, and was never found",
    353: "a watch asked for again was opened by its first connect, and the node ended over the second",
    960000277: "the simulator's own: it froze the only node that had the state of a new shard; the others still waited for it",
    178: "a report on a document that left its shard stayed open where it was",
    25: "clocks went ahead while a client was connected: all sessions that it made looked too old, and it never wrote again",
    600004: "the simulator's own: it expected new code from a leader whose peers were down, and which answered by its lease",
    700100: "a node whose replica of the system shard was damaged took tokens that had been revoked 2.5 s before",
    9048: "the simulator's own: two peaks that nobody had any more went round in a ring of links for ever",
    700378: "history asked for before a snapshot was taken for all that was lacking behind it, and the rest never came",
    701556: "a node left a shard and led it as another replica: a voter that lacked both moves saw two leaders in one term",
    700307: "a question about all documents was told of a read error of the disk, as 73; the node went on",
    840101: "a node's log was cut while it was read for the archive, and the object lacked an entry in its middle",
    850006: "a node that lacked a command in the middle of a history stored the rest as whole, and hid what others had stored",
    558: "a viewer kept a field that its policy now hid, because it had read less for another who shared the view",
    850078: "a client whose later writes were answered first sent so many more that the document forgot an earlier answer",
    602106019743: "a document whose past was erased was not restored, because a survivor had shipped the erasure again",
    1590: "the simulator's own: it read a document at a node that had not got its code yet",
    1367: "a node ended because a peer's last piece of history came twice while its log was behind its records",
    1975: "the simulator's own: it waited for a ring of links that was slow before it began to count the updates",
    994467547707: "the simulator's own: it did not know that a ring of links begins again when its documents are loaded",
    7079: "a replica took history from a peer that had split the shard for all of it, and the new shard there had a gap",
    7176: "a node made sessions by the mean of two clocks, the other did not know it, and its new clients could not write",
    7346: "all nodes forgot in a power cut that clocks had been ahead, and a document refused new clients for hours",
    1661: "a node deleted old commands by the mean of two clocks, one of which was a minute ahead",
    948145671394: "the simulator's own: it read a restored document after a link had changed it, in the turn of the replay",
    5300119: "a worker whose refused answer was forgotten gave the question back, and answered it again without an end",
    13001359: "a follower that had just fallen asleep held on to its crashed leader for an election timeout",
    16000103: "the simulator's own: it read a record that it had made rot, to check a history",
    16000202: "the simulator's own: it expected entries of a shard that was just split off",
    18000948: "a damaged replica that had lost sight of its sleeping leader never asked it for a snapshot",
    19000052: "live pages stood still for a minute, because their question was lost at a leader that heard nobody",
    22000306: "a replica that had to win an election led a shard while it compiled code, although another voter had it",
    23001273: "a client gave the numbers of refused writes again, and their lost copies had used them",
    28000315: "an update of a link never came, because its pause was longer than its document's turn",
    28200024: "leaders began one snapshot after the other for a node that was lost, and never slept",
    28200089: "documents with too many links took turns without a pause",
    28300076: "a small command was put back again and again behind dear ones that filled an entry each",
    29000073: "the simulator's own: its operator expected a position that an upgrade had taken",
    29001071: "commands that a full entry had left over counted twice towards their sender's share",
    29002278: "a node took an invitation to a part of a shard that it had just split off, and not opened yet",
    29003148: "timers of live queries that had ended kept a node busy for ever",
    7896032: "the only router was killed in a scenario that bounds the write latency with one dead member",
    9300001: "an inflated cost estimate told a client to stay away from an idle leader for 80 seconds",
    9300237: "the utilization check assumed pipelining, which the seed's bound on unapplied entries had disabled",
    649: "a watch without credit did not fail over, so its document expired",
    1815: "the simulator muted one of a shard's two voters, and still expected progress",
    9400265: "the last purges of a deleted space arrived during a sweep, so an idle replica kept their history",
    7700599: "the copies checker counted log entries and checkpoints that a replica had received for a range that had moved",
    7700319: "the simulator expected a node to release files while its retired copy waited for a lost witness",
    9400224: "a checker ignored clock drift, and reported history that had expired a millisecond early",
    9400218: "a checker expected a retired copy's files to be deleted, although a witness had a lasting fault",
    9400292: "during a leadership transfer, due alarms filled every batch, so that commands were never rejected: a busy loop",
    9500070: "the checker of log sizes counted configurations, which the budget counts as empty entries",
    9500231: "the simulator expected gateways to rebalance clients that had failed over to a router",
}
"""Seeds that failed once, and the bug that each found. Add new ones at the end."""


@pytest.fixture(scope="module")
def first_seeds() -> Totals:
    return sweep(range(first_seed(), first_seed() + FRESH_SEEDS_MIN), PROCESSES)


def test_the_first_seeds_uphold_every_guarantee(first_seeds: Totals) -> None:
    assert not first_seeds.failures, "\n".join(failure_lines(first_seeds.failures[0]))


@pytest.mark.extended
def test_a_range_of_seeds_upholds_every_guarantee(first_seeds: Totals) -> None:
    """Runs as many seeds as it takes to reach every common mark. A failing one is printed with the command that replays it."""
    first, totals = first_seed(), first_seeds
    for seed in range(first + FRESH_SEEDS_MIN, first + FRESH_SEEDS_MAX):
        if totals.failures or (set(totals.marks) >= RARE - UNCOMMON and len(totals.faults) >= 15):
            break
        totals.add(run(draw(seed)))
    told = "\n\n".join("\n".join(failure_lines(outcome)) for outcome in totals.failures[:3])
    assert not totals.failures, f"{len(totals.failures)} of {totals.seeds} seeds from {first} failed\n{told}"
    assert totals.seeds >= FRESH_SEEDS_MIN
    assert set(totals.marks) >= RARE - UNCOMMON, "seeds that go through nothing prove nothing"
    assert len(totals.faults) >= 15, "most kinds of faults took part"


@dataclass(frozen=True)
class Swept:
    """A sweep, and the outcome of each of its seeds."""

    totals: Totals
    outcomes: dict[int, Outcome]


@pytest.fixture(scope="module")
def thorough() -> Swept:
    """THOROUGH_SEEDS, run once for all tests that look at passing runs."""
    outcomes: list[Outcome] = []
    totals = sweep(THOROUGH_SEEDS, 1, outcomes.append)
    return Swept(totals, {outcome.seed: outcome for outcome in outcomes})


@pytest.mark.extended
def test_a_few_seeds_reach_all_rare_events(thorough: Swept) -> None:
    """When scenarios are drawn in another way, other seeds must be chosen."""
    assert set(thorough.totals.marks) >= RARE
    assert not thorough.totals.failures


@pytest.fixture(scope="module")
def replayed(request: pytest.FixtureRequest) -> Iterator[Callable[[int], Outcome]]:
    """Runs all seeds that the tests need, in several processes if possible."""
    if PROCESSES == 1:
        yield lambda seed: run(draw(seed))
        return
    functions = [item for item in request.session.items if isinstance(item, pytest.Function)]
    asked = [str(function.callspec.id) for function in functions if "replayed" in function.fixturenames]
    with ProcessPoolExecutor(PROCESSES, mp_context=multiprocessing.get_context("spawn")) as pool:
        runs = {seed: pool.submit(run_seeds, [seed]) for seed in map(int, asked)}
        yield lambda seed: runs[seed].result()[0]
        pool.shutdown(cancel_futures=True)


@pytest.mark.parametrize("seed", share([*reversed(FOUND_BUGS)], KEPT_SEEDS), ids=str)
@pytest.mark.extended
def test_seeds_that_found_bugs_pass(seed: int, replayed: Callable[[int], Outcome]) -> None:
    outcome = replayed(seed)
    assert not outcome.failed, f"{FOUND_BUGS[seed]}\n" + "\n".join(failure_lines(outcome))


@pytest.mark.extended
@pytest.mark.parametrize("offset", range(FRESH_SEEDS_MIN, 8))
def test_a_further_seed_passes(offset: int) -> None:
    outcome = run(draw(first_seed() + offset))
    assert not outcome.failed, "\n".join(failure_lines(outcome))


@pytest.mark.extended
def test_a_seed_is_reproducible(thorough: Swept) -> None:
    """The digests of all events are equal, also in another process with other string hashes."""
    seeds = list(THOROUGH_SEEDS)
    code = f"from chaos.sim.run import run; from chaos.sim.scenario import draw; print([run(draw(s)).trace for s in {seeds}])"
    environment = {**os.environ, "PYTHONHASHSEED": "4711", "PYTHONPATH": str(ROOT)}
    other = subprocess.run([sys.executable, "-c", code], env=environment, capture_output=True, text=True, check=True)
    own = [thorough.outcomes[seed].trace for seed in seeds]
    assert len({outcome.trace for outcome in thorough.outcomes.values()}) == len(THOROUGH_SEEDS), "other seeds are other runs"
    assert other.stdout.strip() == str(own)


@pytest.mark.extended
def test_removing_a_fault_leaves_the_others_unchanged(thorough: Swept) -> None:
    """Or shrinking would look at another story every time."""
    scenario = draw(THOROUGH_SEEDS[-1])
    fewer = replace(scenario, faults=scenario.faults[1:])
    assert len(scenario.faults) > 3
    assert fewer.faults == scenario.faults[1:]
    assert fewer.work == scenario.work
    assert run(fewer).trace != thorough.outcomes[scenario.seed].trace


def test_simulated_code_can_not_reach_the_real_world() -> None:
    with sealed(), pytest.raises(AmbientAccess, match="monotonic"):
        time.monotonic()
    with sealed(), pytest.raises(AmbientAccess, match="urandom"):
        os.urandom(1)
    assert time.monotonic() > 0, "and it is there again afterwards"


def verdict(scenario: Scenario, guilty: bool) -> Outcome:
    """Stands for a run that failed or passed."""
    return Outcome(scenario.seed, "broken" if guilty else "", "a checker", 0, 0.0, 0.0, "", {}, {})


def test_a_failing_seed_shrinks_to_the_smallest_failing_scenario(monkeypatch: pytest.MonkeyPatch) -> None:
    """Here a run fails if one certain fault and one certain call are in it."""
    scenario = draw(38)
    fault, call = max(scenario.faults, key=lambda fault: fault.end_ms - fault.start_ms), scenario.work[len(scenario.work) // 3]

    def judged(scenario: Scenario) -> Outcome:
        guilty = call in scenario.work and any(
            type(each) is type(fault) and each.start_ms == fault.start_ms for each in scenario.faults
        )
        return verdict(scenario, guilty)

    monkeypatch.setattr(shrinking, "run", judged)
    small = Shrinker(scenario).shrink()
    (left,) = small.scenario.faults
    assert (type(left), left.start_ms) == (type(fault), fault.start_ms)
    assert left.end_ms - left.start_ms < 50.0
    assert small.scenario.work == (call,)
    assert small.scenario.errands == ()
    with pytest.raises(ValueError, match="does not fail"):
        Shrinker(replace(scenario, work=()))


def test_shrinking_runs_no_scenario_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    scenario = draw(38)
    calls = scenario.work[3], scenario.work[200]
    tried: list[Scenario] = []

    def judged(scenario: Scenario) -> Outcome:
        assert scenario not in tried
        tried.append(scenario)
        return verdict(scenario, all(call in scenario.work for call in calls))

    monkeypatch.setattr(shrinking, "run", judged)
    assert Shrinker(scenario).shrink().scenario.work == calls


def test_a_shrunk_scenario_replays_and_fails_only_with_the_bug() -> None:
    with MUTANTS["quorum_one_short"].planted():
        small = Shrinker(draw(2), runs_max=5).shrink()
        assert len(small.scenario.faults) < len(draw(2).faults)
        assert run(small.scenario).trace == small.outcome.trace
    assert not run(small.scenario).failed


def test_a_failing_seed_reports_its_scenario_and_how_to_reproduce_it() -> None:
    with MUTANTS["quorum_one_short"].planted():
        outcome = run(draw(2))
    assert outcome.failed
    lines = failure_lines(outcome)
    assert outcome.checker in lines[0]
    assert "  replay: moot chaos sim --seed 2" in lines
    whole = lines_of(draw(2), outcome)
    assert len(outcome.ring) == 40
    assert set(outcome.ring) <= {line.removeprefix("  ") for line in whole}


def test_events_that_no_seed_reached_are_listed(thorough: Swept) -> None:
    totals = Totals()
    assert summary(totals, 1, 1.0)["marks_unmet"] == sorted(MARKS)
    totals.add(thorough.outcomes[THOROUGH_SEEDS[0]])
    told = summary(totals, 3, 1.0)
    assert "answers" not in told["marks_unmet"]
    assert set(told["marks_unmet"]) == {mark for mark in MARKS if told["marks"][mark]["count"] == 0}


def test_a_sweep_totals_its_results(thorough: Swept) -> None:
    told = summary(thorough.totals, 1, 1.0)
    assert told["seeds"] == len(THOROUGH_SEEDS)
    assert told["events"] == sum(outcome.events for outcome in thorough.outcomes.values())
    assert told["faults"] == dict(sorted(thorough.totals.faults.items()))
    assert told["failures"] == []
