"""Tests that generated programs behave as they did on the last release."""

import os
import shutil
import sys
from pathlib import Path

import pytest

from tests.compatibility.behavior.comparison import differences, generate, run
from tests.compatibility.behavior.corrections import CORRECTIONS
from tests.seeds import at_both_sizes, first_seed
from tests.upgrade.release import ROOT, packed, unpacked

pytestmark = pytest.mark.slow

SEEDS_IN_CI = 3
SEEDS_IN_FULL = 30


@pytest.fixture
def observe(tmp_path_factory):
    """A function that runs scenarios on the code in a folder."""
    return lambda code, scenarios: run(code, scenarios, tmp_path_factory.mktemp("behavior"))


@pytest.fixture
def released(request):
    """A folder with the code of the last release."""
    if sys.version_info >= (3, 14):
        pytest.skip("earlier releases do not run on Python 3.14: use `make test-slow PYTHON=python3.13`")
    return unpacked(packed()[-1], Path(request.config.cache.mkdir("releases")))


@at_both_sizes
def test_programs_differ_from_the_last_release_only_by_corrections(observe, released, in_full):
    ranges = [part.split("-") for part in os.environ.get("BEHAVIOR_SEEDS", "").split(",") if part]
    named = [seed for ends in ranges for seed in range(int(ends[0]), int(ends[-1]) + 1)]
    seeds = named or (range(first_seed(), first_seed() + SEEDS_IN_FULL) if in_full else range(SEEDS_IN_CI))
    examples = [scenario for each in CORRECTIONS for scenario in generate([each.seed]) if scenario.kind == each.kind]
    scenarios = list({each.name: each for each in generate(seeds) + examples}.values())

    before = observe(released, scenarios)
    working = {each.kind for each in scenarios if not before[each.name][0].keys() & {"/load/error", "/result/error"}}
    assert named or working == {each.kind for each in scenarios}, "equal rejections of all code would prove nothing"

    found = list(differences(scenarios, before, observe(ROOT, scenarios)))
    unexplained = [str(difference) for difference in found if not any(each.matches(difference) for each in CORRECTIONS)]
    assert not unexplained, "\n".join(["results differ from the last release; each name contains its seed:", *unexplained])

    stale = [each for each in CORRECTIONS if not any(map(each.matches, found))]
    assert not stale, "these corrections explain no difference: delete them, or name a seed that shows one"


@pytest.mark.extended
def test_the_comparison_finds_a_planted_change(observe, tmp_path):
    shutil.copytree(ROOT / "cluster", tmp_path / "cluster", ignore=shutil.ignore_patterns("__pycache__", "node_modules"))
    context = tmp_path / "cluster/documents/handlers/context.py"
    context.write_text(context.read_text().replace("self.sender = invocation.sender", 'self.sender = Principal("x", "y")'))
    scenarios = [each for each in generate(range(SEEDS_IN_CI)) if each.kind == "chat"]
    assert list(differences(scenarios, observe(ROOT, scenarios), observe(tmp_path, scenarios)))
