"""Tests that today's code has the whole public surface of the last release. surface.py defines what is public."""

from __future__ import annotations

import re
import shutil

import pytest

from tests.compatibility.deliberate_breaks import BREAKS, HEADING
from tests.compatibility.surface import ROOT, SURFACES, breaks, probe, recorded
from tests.compatibility.surface_taught import Manual
from tests.upgrade.release import packed

RELEASE = packed()[-1].version
KINDS = {"surface_declared": ("python", "cli", "setting", "variable", "npm"), "surface_observed": ("json", "http")}
UNOBSERVED = (
    *("bench", "chaos", "dashboard", "demo", "play", "worker"),  # run for long, or until interrupted
    *("deploy", "testkit", "wasm"),  # need a project or a compiler
    *("backup", "space restore-code"),  # need an archive
    *("node distrust", "shards move", "space fork"),  # need a further node or cluster
    *("shards retired give-up", "shards retired keep"),  # need a retired copy
    *("doc thaw", "shards isolate", "shards recover", "space restore-fields"),  # need damage to repair
)
"""The commands whose `--json` keys are not compared. Their arguments and options are."""


def all_breaks(module, code):
    """Compare the code in a directory with the last release."""
    old = {subject: features for subject, features in recorded(RELEASE).items() if subject.startswith(KINDS[module])}
    expected = {subject: expected_features(subject, features) for subject, features in old.items()}
    return list(breaks(old, probe(module, code, expected)))


def expected_features(subject, features):
    """The features that an observer should wait for."""
    return [feature for feature in features if not is_deliberate(f"{subject} lost {feature}")]


def is_deliberate(difference):
    return any(re.fullmatch(pattern, difference) for pattern in BREAKS.values())


@pytest.mark.slow
@pytest.mark.parametrize("module", KINDS)
def test_nothing_that_the_last_release_taught_is_gone_by_accident(module):
    found = [each for each in all_breaks(module, ROOT) if not is_deliberate(each)]
    assert not found, "\n".join(found)


def test_the_changelog_names_every_deliberate_break():
    section = (ROOT / "CHANGELOG.md").read_text().partition(f"\n{HEADING}\n")[2].partition("\n## ")[0]
    assert [words for words in BREAKS if words not in " ".join(section.split())] == []


def test_every_deliberate_break_concerns_the_last_release():
    surface = recorded(RELEASE)
    possible = [*breaks(surface, {}), *breaks(surface, {subject: [] for subject in surface})]
    assert [words for words, pattern in BREAKS.items() if not any(re.fullmatch(pattern, each) for each in possible)] == []


def test_only_the_last_release_is_recorded():
    assert [path.stem for path in SURFACES.iterdir()] == [RELEASE]


def test_only_what_the_manual_names_is_recorded():
    manual = Manual(
        "Call `Blob(data)` or `watch.close()`, and put `moot up --detach` first.\n## Watch\n| `moot.replay` | `at` | Seeks. |"
    )
    taught = {
        "cli moot up": ["#1", "--detach"],
        "python cluster.Blob": ["(data)", "data"],
        "python cluster.Watch": ["__aiter__"],
        "python cluster.Watch.close": ["()", "async"],
        "python cluster.replay.at": ["(index)"],
    }
    others = {
        "cli moot down": [],
        "cli moot up": ["--background"],
        "python cluster.Line": [],
        "python cluster.Line.close": ["()"],
        "python cluster.Watch": ["(connection)", "arrivals"],
        "python cluster.Watch.put": ["(delta)"],
        "python cluster.replay.close": ["()"],
    }
    assert manual.taught({name: taught.get(name, []) + others.get(name, []) for name in taught | others}) == taught


def test_the_json_of_every_released_command_is_recorded_or_known_to_be_missing():
    surface = recorded(RELEASE)
    commands = [subject.removeprefix("cli moot ") + " " for subject, features in surface.items() if "--json" in features]
    observed = [subject.removeprefix("json moot ").removeprefix("! ") + " " for subject in surface]
    missing = [name for name in commands if not any(line.startswith(name) for line in observed)]
    assert [name for name in missing if not name.startswith(UNOBSERVED)] == []


@pytest.mark.parametrize(
    ("old", "new", "is_break"),
    [
        ("(a,b=1)", "(a,b=1,*,c=2)", False),
        ("(a,b)", "(a,c,b) (a,b)", False),
        ("(a,b=1)", "(a)", True),
        ("(a,b=1)", "(a,c=1)", True),
        ("(a,b=1)", "(a,b=2)", True),
        ("(a,b=1)", "(a,b)", True),
        ("(a,b=1)", "(a,*,b=1)", True),
        ("(a,b)", "(b,a)", True),
        ("(a)", "(a,b)", True),
        ("async (a)", "(a)", True),
        ("#1 !#1", "#1 --force", False),
        ("#1", "#1 !#1", True),
        ("--force", "--force=", True),
    ],
)
def test_a_change_is_a_break_if_an_old_use_can_fail(old, new, is_break):
    assert bool([*breaks({"subject": old.split()}, {"subject": new.split()})]) == is_break


PLANTED = {
    "surface_declared": [
        ("client/client.py", 'channel: str = "edit",', "", "python cluster.client.Document.edit_text no longer accepts"),
        ("client/watch.py", "def show(self", "def _show(self", "python cluster.client.Watch.show was removed"),
        ("client/__init__.py", '    "page_after",\n', "", "python cluster.client.page_after was removed"),
        ("cli/local/commands.py", '"--detach"', '"--background"', "cli moot up lost --detach"),
        ("foundation/config.py", "history_days", "days_of_history", "setting history_days was removed"),
        ("foundation/config.py", "history_days", "days_of_history", "variable MOOT_HISTORY_DAYS was removed"),
        ("router/static/moot/moot.js", "pageAfter, ", "", "npm moot-client lost pageAfter"),
        ("router/static/moot/moot.d.ts", "  warnUnsent?", "  warn?", "npm moot-client Options lost warnUnsent"),
    ],
    "surface_observed": [
        ("cli/local/commands.py", '"killed"', '"ended"', "json moot down lost .killed"),
        ("router/http/health.py", '"/-/ready"', '"/-/up"', "http GET /-/ready was removed"),
    ],
}


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.parametrize("module", KINDS)
def test_planted_breaks_are_found(module, tmp_path):
    for package in ("cluster", "chaos"):
        shutil.copytree(ROOT / package, tmp_path / package, ignore=shutil.ignore_patterns("__pycache__", "node_modules"))
    for name, old, new, _ in PLANTED[module]:
        path = tmp_path / "cluster" / name
        path.write_text(path.read_text().replace(old, new))
    found = "\n".join(all_breaks(module, tmp_path))
    assert [report for *_, report in PLANTED[module] if report not in found] == []
