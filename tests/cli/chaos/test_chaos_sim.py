"""Tests for the sweep report of `moot chaos sim`. tests/chaos/sim tests the simulator itself."""

from __future__ import annotations

from itertools import count
from pathlib import Path

import pytest

from chaos.plans.disasters import CommandHalts
from chaos.sim.coverage import DISASTER_MARKS
from chaos.sim.disasters.draw import draw_disasters
from chaos.sim.privacy.paths import PAIRS
from chaos.sim.run import Outcome
from tests.cli.terminal import called


@pytest.mark.parametrize("options", [(), ("--coverage",)])
def test_rare_events_are_listed_only_on_request(
    options: tuple[str, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    passed = Outcome(1, "", "", 100, 1000.0, 0.0, "trace", faults={"leader_crash": 2}, marks={"elections": 3})
    monkeypatch.setattr("chaos.sim.batch.run", lambda scenario, **options: passed)
    shown = called("chaos", "sim", "--seeds", "1", "--jobs", "1", *options, cwd=tmp_path).out
    assert "faults   2 leader crash\nreached  1 of " in shown
    assert "0 of 1 seed failed" in shown
    assert ("elections" in shown) == ("never met" in shown) == bool(options)


@pytest.fixture
def halts_fail(monkeypatch):
    """Replaces the simulation: a run fails if a command halts in it. Returns the first seed that has other disasters too."""

    def halts(scenario):
        return scenario.disasters is not None and any(isinstance(each, CommandHalts) for each in scenario.disasters.disasters)

    def run(scenario, **options):
        verdict = ("still halted", "repairs") if halts(scenario) else ("", "")
        return Outcome(scenario.seed, *verdict, 100, 1000.0, 0.0, "trace", faults={}, marks={"isolations": 1})

    monkeypatch.setattr("chaos.sim.batch.run", run)
    monkeypatch.setattr("chaos.sim.shrink.run", run)
    return next(each.seed for each in map(draw_disasters, count(1)) if halts(each) and len(each.disasters.disasters) > 1)


def test_a_failing_disaster_seed_is_reported_with_the_commands_that_repeat_it(halts_fail, tmp_path):
    arguments = ("chaos", "sim", "--disasters", "--first", str(halts_fail), "--seeds", "1", "--jobs", "1")
    shown = called(*arguments, cwd=tmp_path)
    assert shown.code == 1
    assert f"replay: moot chaos sim --seed {halts_fail} --disasters\n" in shown.out
    assert f"shrink: moot chaos shrink {halts_fail} --disasters\n" in shown.out
    found = called(*arguments, "--json", cwd=tmp_path).json
    assert [each["replay"] for each in found["failures"]] == [f"moot chaos sim --seed {halts_fail} --disasters"]
    assert set(found["marks_unmet"]) == set(DISASTER_MARKS) - {"isolations"}


def test_shrink_removes_the_disasters_that_a_failure_does_not_need(halts_fail, tmp_path):
    small = called("chaos", "shrink", str(halts_fail), "--disasters", "--json", cwd=tmp_path).json
    assert [each.partition("(")[0] for each in small["disasters"]] == ["CommandHalts"]


def test_a_failing_episode_is_reported_with_the_commands_that_repeat_it(monkeypatch, tmp_path):
    def run(scenario, **options):
        (disaster,) = scenario.disasters.disasters
        return Outcome(scenario.seed, f"broken in {disaster.episode}", "repairs", 100, 1000.0, 0.0, "", faults={}, marks={})

    monkeypatch.setattr("chaos.sim.batch.run", run)
    shown = called("chaos", "sim", "--episode", "lost-code", "--seeds", "1", "--jobs", "1", cwd=tmp_path)
    assert shown.code == 1
    assert "broken in lost-code" in shown.out
    assert "replay: moot chaos sim --seed 1 --episode lost-code\n" in shown.out


@pytest.mark.parametrize("options", ["--regions drawn", "--custody --regions 30,70,140 --bandwidth 300KB"])
def test_a_seed_that_fails_across_regions_is_replayed_with_its_topology(options, monkeypatch, tmp_path):
    scenarios = []

    def run(scenario, detailed=False, **options):
        scenarios.append(scenario)
        return Outcome(scenario.seed, "too slow", "liveness", 100, 1000.0, 0.0, "", faults={}, marks={})

    monkeypatch.setattr("chaos.sim.batch.run", run)
    monkeypatch.setattr("chaos.sim.run.run", run)
    found = called("chaos", "sim", *options.split(), "--seeds", "1", "--jobs", "1", "--json", cwd=tmp_path).json
    shown = called(*found["failures"][0]["replay"].split()[1:], cwd=tmp_path)
    swept, replayed = scenarios
    assert swept == replayed
    assert f"network  {swept.topology.options}" in shown.out


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ("--regions 30,70", "--regions has 2 numbers"),
        ("--regions 70 --bandwidth fast", "'fast' is not a rate"),
        ("--bandwidth 300KB", "needs their round trips"),
        ("test_cards.py::Table --regions 70", "cannot be combined with a test file"),
    ],
)
def test_an_invalid_topology_is_refused(options, cause, tmp_path):
    shown = called("chaos", "sim", *options.split(), cwd=tmp_path)
    assert shown.code == 2
    assert cause in shown.err


@pytest.mark.parametrize("command", [("sim",), ("shrink", "1")])
def test_an_unknown_episode_is_refused_with_the_known_ones(command, tmp_path):
    refused = called("chaos", *command, "--episode", "flood", cwd=tmp_path)
    assert refused.code == 2
    assert "there is no episode 'flood'" in refused.err
    assert "lost-code" in refused.err


@pytest.mark.parametrize(
    "option",
    [
        ("--disasters",),
        ("--composed",),
        ("--custody",),
        ("--episode", "lost-code"),
        ("--privacy",),
        ("--large",),
        ("--aimed",),
        ("--focused",),
    ],
)
def test_disasters_are_refused_for_the_test_of_an_author(option, tmp_path):
    refused = called("chaos", "sim", "test_cards.py::Table", *option, "--json", cwd=tmp_path)
    assert refused.code == 2
    assert option[0] in refused.json["error"]["message"]


@pytest.mark.parametrize(("reached", "code"), [(PAIRS, 0), (PAIRS[1:], 1)], ids=["all", "all but one"])
def test_a_privacy_sweep_fails_if_it_misses_a_pair(reached, code, monkeypatch, tmp_path):
    passed = Outcome(1, "", "", 100, 1000.0, 0.0, "trace", faults={}, marks=dict.fromkeys(reached, 1))
    monkeypatch.setattr("chaos.sim.batch.run", lambda scenario, **options: passed)
    shown = called("chaos", "sim", "--privacy", "--seeds", "1", "--jobs", "1", cwd=tmp_path)
    assert shown.code == code
    assert (f"no seed has reached {PAIRS[0]};" in shown.out) == bool(code)


def test_shrink_removes_the_privacy_episodes_that_do_not_leak(monkeypatch, tmp_path):
    def run(scenario, **options):
        leaks = any(episode.name[1] == "late_edit.live" for episode in scenario.privacy.episodes)
        return Outcome(scenario.seed, "leaks" * leaks, "noninterference" * leaks, 100, 1000.0, 0.0, "", faults={}, marks={})

    monkeypatch.setattr("chaos.sim.shrink.run", run)
    (episode,) = called("chaos", "shrink", "1", "--privacy", "--json", cwd=tmp_path).json["episodes"]
    assert "/late_edit.live: " in episode


def test_an_episode_cannot_be_combined_with_another_suite(tmp_path):
    refused = called("chaos", "shrink", "1", "--episode", "flood", "--custody", cwd=tmp_path)
    assert (refused.code, "--custody cannot be combined with --episode" in refused.err) == (2, True)


@pytest.mark.parametrize("regions", [(), ("--regions", "70")])
def test_a_planted_bug_is_shrunk_in_one_region_unless_others_are_named(regions, monkeypatch, tmp_path):
    topologies = []

    def run(scenario, **options):
        topologies.append(scenario.topology)
        return Outcome(scenario.seed, "", "", 100, 1000.0, 0.0, "", faults={}, marks={})

    monkeypatch.setattr("chaos.sim.shrink.run", run)
    passed = called("chaos", "shrink", "1", "--mutant", "replay_off_by_one", "--custody", *regions, cwd=tmp_path)
    assert [each is not None for each in topologies] == [bool(regions)]
    assert f"--regions {'70' if regions else 'none'}" in passed.err
