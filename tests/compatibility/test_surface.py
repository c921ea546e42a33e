"""Tests that today's code has the whole public surface of every release. surface.py defines what is public."""

from __future__ import annotations

import shutil

import pytest

from tests.compatibility.surface import ROOT, SURFACES, breaks, probe, recorded
from tests.upgrade.release import packed

RELEASES = sorted((path.stem for path in SURFACES.iterdir()), key=lambda version: [*map(int, version.split("."))])
KINDS = {"surface_declared": ("python", "cli", "setting", "variable", "npm"), "surface_observed": ("json", "http")}
UNOBSERVED = (
    *("bench", "chaos", "dashboard", "demo", "play", "worker"),  # run for long, or until interrupted
    *("deploy", "testkit", "wasm"),  # need a project or a compiler
    *("archive", "backup", "restore", "space restore-code"),  # need an archive
    *("node distrust", "shards move", "space fork"),  # need a further node or cluster
    "node drop-indexes",  # needs a stopped node
    *("shards retired give-up", "shards retired keep"),  # need a retired copy
    *("doc thaw", "shards isolate", "shards recover", "space restore-fields"),  # need damage to repair
)
"""The commands whose `--json` keys are not compared. Their arguments and options are."""


def all_breaks(module, code):
    """Compare the code in a directory with each release."""
    old = {
        version: {subject: features for subject, features in recorded(version).items() if subject.startswith(KINDS[module])}
        for version in RELEASES
    }
    expected = {}
    for surface in old.values():
        for subject, features in surface.items():
            expected.setdefault(subject, []).extend(features)
    new = probe(module, code, expected)
    return [f"{version}: {each}" for version in RELEASES for each in breaks(old[version], new, version != RELEASES[-1])]


@pytest.mark.slow
@pytest.mark.parametrize("module", KINDS)
def test_nothing_that_a_release_made_public_is_gone(module):
    found = all_breaks(module, ROOT)
    assert not found, "\n".join(found)


def test_every_release_is_recorded():
    assert {release.version for release in packed()} <= set(RELEASES)


def test_the_json_of_every_released_command_is_recorded_or_known_to_be_missing():
    surface = recorded(RELEASES[-1])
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
        ("client/watch.py", "def end(self", "def _end(self", "0.1.0: python cluster.client.Watch.end was removed"),
        ("client/__init__.py", '    "page_after",\n', "", "python cluster.client.page_after was removed"),
        ("cli/local/commands.py", '"--detach"', '"--background"', "0.1.0: cli moot up lost --detach"),
        ("foundation/config.py", "history_days", "days_of_history", "setting history_days was removed"),
        ("foundation/config.py", "history_days", "days_of_history", "variable MOOT_HISTORY_DAYS was removed"),
        ("router/static/moot/moot.js", "pageAfter, ", "", "npm moot-client lost pageAfter"),
        ("router/static/moot/moot.d.ts", "  warnUnsent?", "  warn?", "npm moot-client Options lost warnUnsent"),
    ],
    "surface_observed": [
        ("cli/local/commands.py", '"killed"', '"ended"', "0.1.0: json moot down lost .killed"),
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
