"""Tests that generated, pinned programs behave as they did on the previous release."""

import os
import sys
from pathlib import Path

import pytest

from tests.compatibility.behavior.comparison import differences, generate, run
from tests.compatibility.behavior.corrections import CORRECTIONS, Correction
from tests.seeds import at_both_sizes, first_seed
from tests.upgrade.release import ROOT, earlier_releases, packed, unpacked

pytestmark = pytest.mark.slow

SEEDS_IN_CI = 3
SEEDS_IN_FULL = 30
BREAKS_OF_0_6_0 = {
    "A page reads an isolated space": Correction("project", r'/page/\w+ "PERMISSION_DENIED" -> "readable"'),
    "An unlisted class is deployed": Correction("project", r"/spaces/\w+a0/class None -> .+", code='a1"\nspaces'),
    "A chat cannot regenerate": Correction("chat", r'/result/refusal None -> "ToolHasRun"'),
    "A handler fails with its link": Correction("document", r'/result/error None -> "UNAVAILABLE"'),
}


@pytest.fixture
def observe(request, tmp_path_factory):
    """A function that runs scenarios on a release, or on today's code if the version is empty."""
    if sys.version_info >= (3, 14):
        pytest.skip("earlier releases do not run on Python 3.14: use `make test-slow PYTHON=python3.13`")
    releases = {release.version: release for release in packed()}
    cache = Path(request.config.cache.mkdir("releases"))

    def observe(version, scenarios):
        return run(unpacked(releases[version], cache) if version else ROOT, scenarios, tmp_path_factory.mktemp("behavior"))

    return observe


def corrected(found, corrections, observe):
    """Yield each difference that a correction explains, with that correction."""
    matches = [(difference, each) for difference in found for each in corrections if each.matches(difference)]
    restored = {}
    for version in sorted({each.restores for _, each in matches} - {""}):
        scenarios = {difference.scenario.name: difference.scenario for difference, each in matches if each.restores == version}
        restored[version] = observe(version, list(scenarios.values()))

    for difference, each in matches:
        scenario, step, path, _, new = difference
        steps = restored[each.restores][scenario.name] if each.restores else None
        # A project that the restored release could not deploy has no result to compare with.
        if not steps or steps[step].get(path) == new or steps[0].get("/result/error") == '"INVALID_REQUEST"':
            yield difference, each


@at_both_sizes
def test_pinned_programs_differ_from_the_previous_release_only_by_corrections(observe, in_full):
    old, _, new = os.environ.get("BEHAVIOR_RELEASES", earlier_releases()[-1].version).partition(",")
    ranges = [part.split("-") for part in os.environ.get("BEHAVIOR_SEEDS", "").split(",") if part]
    named = [seed for ends in ranges for seed in range(int(ends[0]), int(ends[-1]) + 1)]
    seeds = named or (range(first_seed(), first_seed() + SEEDS_IN_FULL) if in_full else range(SEEDS_IN_CI))
    scenarios, corrections = generate(seeds, old), CORRECTIONS.get(old, [])
    examples = [scenario for each in corrections for scenario in generate([each.seed], old) if scenario.kind == each.kind]
    scenarios = list({each.name: each for each in scenarios + examples}.values())

    before = observe(old, scenarios)
    working = {each.kind for each in scenarios if not before[each.name][0].keys() & {"/load/error", "/result/error"}}
    assert named or working == {each.kind for each in scenarios}, "equal rejections of all code would prove nothing"

    found = list(differences(scenarios, before, observe(new, scenarios)))
    explained = list(corrected(found, corrections, observe))
    unexplained = [str(each) for each in found if not any(each is difference for difference, _ in explained)]
    assert not unexplained, "\n".join([f"results differ from {old}; each name contains its seed:", *unexplained])

    stale = set(corrections) - {correction for _, correction in explained}
    assert not stale, "these corrections explain no difference: delete them, or name a seed that shows one"


@pytest.mark.extended
def test_the_comparison_finds_what_0_6_0_broke(observe):
    scenarios = [each for each in generate(range(SEEDS_IN_FULL), "0.5.0") if each.edition == "0.5"]
    found = list(differences(scenarios, observe("0.5.0", scenarios), observe("0.6.0", scenarios)))
    assert [name for name, each in BREAKS_OF_0_6_0.items() if not any(map(each.matches, found))] == []


@pytest.mark.extended
def test_the_comparison_finds_that_0_7_0_began_to_honor_the_idempotency_header(observe):
    scenarios = [each for each in generate(range(5), "0.6.0") if each.kind == "service"]
    found = differences(scenarios, observe("0.6.0", scenarios), observe("0.7.0", scenarios))
    assert any(each.new == '"KEY_REUSED"' and "header" in each.scenario.steps[each.step][-1] for each in found)
