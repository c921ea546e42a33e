"""Tests what `moot chaos sim` and `moot chaos live` report of an author's test. The runs are replaced by their outcomes."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from chaos.live.authored.record import FailedCheck, LiveCall
from chaos.live.authored.schedule import Schedule
from chaos.sim import authored_seeds
from chaos.sim.run import Outcome
from cluster.chaos.declaration import read_declaration
from cluster.cli.chaos import authored, live
from cluster.foundation.command_errors import Exit
from tests.chaos.authored.planted import Players
from tests.cli.printed_rows import rows_in
from tests.cli.terminal import called

TEST = "cards.py::Players"
AGAIN = f"moot chaos sim {TEST} --seed 7"
FAILED = "seed 7 FAILED | secret: it shows"


@pytest.fixture
def chaos(monkeypatch, tmp_path):
    """Run `moot chaos` on a test whose simulated runs all fail."""
    declaration = read_declaration(Players)

    def run(scenario, **options):
        return Outcome(scenario.seed, "it shows", "secret", 1, 1.0, 0.0, "", faults={}, marks={}, story=["ann draws"])

    for module in ("batch", "shrink", "authored_seeds", "run"):  # the others import it from the last
        monkeypatch.setattr(f"chaos.sim.{module}.run", run)
    monkeypatch.setattr(authored_seeds, "load_test", lambda place: declaration)
    for module in (authored, live):
        monkeypatch.setattr(module, "load_chaos_test", lambda place: declaration)
    return lambda command, options: called("chaos", command, TEST, *options.split(), cwd=tmp_path, PYTHONHASHSEED="0")


def test_a_failing_seed_is_reported_at_once_and_again_after_shrinking(chaos):
    done = chaos("sim", "--first 7 --seeds 1 --jobs 1")
    assert (done.code, rows_in(done.err)[:2]) == (Exit.NO, [FAILED, f"again | {AGAIN}"])
    failed, shrunk, story, again, *_ = rows_in(done.out)
    assert (failed, shrunk.startswith("shrunk from "), story) == (FAILED, True, "ann draws")
    assert again.startswith(f"again | {AGAIN} --only ")


def test_json_lists_each_failure_with_its_command(chaos):
    failure = {"seed": 7, "check": "secret", "what": "it shows", "replay": AGAIN}
    assert chaos("sim", "--first 7 --seeds 1 --jobs 1 --json").json == {
        "test": TEST,
        "seeds": 1,
        "first": 7,
        "failures": [failure],
    }


def test_a_seed_is_repeated_with_only_known_parts(chaos):
    done = chaos("sim", "--seed 7 --only s0")
    assert (done.code, rows_in(done.out)) == (Exit.NO, [FAILED, "ann draws", f"again | {AGAIN} --only s0"])
    done = chaos("sim", "--seed 7 --only x9")
    assert (done.code, "seed 7 has no part 'x9'" in done.err) == (Exit.USAGE, True)


def test_a_seed_of_a_missing_test_is_wrong_usage(tmp_path):
    done = called("chaos", "sim", TEST, "--seed", "7", cwd=tmp_path, PYTHONHASHSEED="0")
    assert (done.code, "file cards.py does not exist" in done.err) == (Exit.USAGE, True)


@pytest.fixture
def runs(monkeypatch, tmp_path):
    """Replaces live runs on a new cluster and on the staging cluster, which allows no faults."""
    sent = {"actor": 0, "channel": "draw", "parameters": {}, "began_s": 0, "ended_s": 1, "applied": False}
    calls = [LiveCall(outcome=outcome, **sent) for outcome in ("done", "done", "Empty")]
    broken = FailedCheck(check="secret", what="it shows", at_s=1, position="", state=None, before=["ann draws"])
    record = SimpleNamespace(seed=7, calls=calls, violations=[broken], marks={}, warnings=[], faults=[], positions=3)
    runs = SimpleNamespace(own=AsyncMock(return_value=record), staging=AsyncMock(return_value=record))
    monkeypatch.setattr("chaos.live.authored.run.run_live", runs.own)
    monkeypatch.setattr("chaos.live.authored.run.run_there", runs.staging)
    monkeypatch.setattr("chaos.live.authored.guard.guarded", lambda: nullcontext(tmp_path))
    monkeypatch.setattr(live, "resolve_cluster", Mock())
    monkeypatch.setattr(live, "_draw_for", lambda cluster, seed, seconds: Schedule(seconds=seconds, faults=[]))
    return runs


@pytest.mark.parametrize("options", ["", "--regions 30,70,140", "--context staging"])
def test_a_live_failure_is_reported_with_the_command_for_the_same_cluster(chaos, runs, options):
    done = chaos("live", f"--seed 7 {options}")
    is_staging = "staging" in options
    assert (runs.own.called, runs.staging.called, "starting 3 nodes" in done.err) == (
        not is_staging,
        is_staging,
        not is_staging,
    )
    schedule = (runs.staging if is_staging else runs.own).call_args.args[2]
    assert bool(schedule.faults) == (not is_staging)
    assert (done.code, rows_in(done.out)) == (
        Exit.NO,
        [
            FAILED,
            "ann draws",
            f"again | moot chaos live {TEST} --seconds 60 --seed 7 {options}".strip(),
            "message | done | no answer | refused",
            "draw | 2 | 0 | 1 Empty",
            "checks that never ran: cards_of_others_are_secret",
            "3 messages, 0 faults, seed 7; 3 states of the document checked",
            "1 check failed",
        ],
    )


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ("--bandwidth 300KB", "--bandwidth requires --regions"),
        ("--regions 70 --context staging", "--regions applies only to a cluster that the test starts"),
    ],
)
def test_a_topology_needs_regions_and_a_new_cluster(chaos, runs, options, cause):
    done = chaos("live", options)
    assert (done.code, cause in done.err) == (Exit.USAGE, True)
