"""The public surface of the last release: the names and signatures that its manual teaches.

    python -m tests.compatibility.surface COMMIT VERSION     once, with the commit that is released

This writes `surfaces/VERSION.txt`, and deletes the file of the release before. The file is committed, because a checkout may be
shallow. The following is public, the first five kinds only as far as the manual names them (surface_taught.py):

    python    what the modules in `surface_declared.MODULES` export, and what the manual's code imports from other modules,
              with the signatures, bases and members of those objects, except for names that begin with an underscore
    cli       the commands, arguments, options and environment variables that `--help` shows
    setting   the keys of `moot.toml` and their choices
    variable  the environment variables that a node reads or the manual lists
    npm       the entry points of the npm package, their exports, and the members of their declared types
    json      the keys that the commands in `surface_observed` print with `--json`
    http      the routes of the gateway, and the exports of the scripts that it serves

Each line has the form `KIND SUBJECT: FEATURE FEATURE ...`. Later code may add subjects and features, and may remove only those
in deliberate_breaks.py.

A feature in parentheses is a Python signature, which must stay callable. One that begins with `!` is a required argument of a
command, and may be removed but not added. tests/upgrade/test_formats.py compares the protocol files.
"""

from __future__ import annotations

import io
import json
import os
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import griffe

ROOT: Final = Path(__file__).parents[2]
SURFACES: Final = Path(__file__).with_name("surfaces")
OBSERVATIONS: Final = 3
"""How many clusters a recording observes. It omits keys that depend on timing, and so are missing from one of them."""

Surface = dict[str, list[str]]
"""The features of each subject."""


def recorded(version: str) -> Surface:
    """The surface of a release."""
    lines = (SURFACES / f"{version}.txt").read_text().splitlines()
    return {subject: features.split() for subject, _, features in (f"{line} ".partition(": ") for line in lines)}


def probe(module: str, code: Path, expected: Surface | None = None) -> Surface:
    """Run `surface_declared` or `surface_observed` in a process that imports Moot from the directory `code`.

    expected: what the last release had, to be looked up in today's code. None to record a release.
    """
    command = [sys.executable, "-m", f"tests.compatibility.{module}"]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("MOOT_")}
    environment["PYTHONPATH"] = os.pathsep.join(map(str, (code, code / "deploy/checkout", ROOT)))
    done = subprocess.run(command, cwd=code, env=environment, input=json.dumps(expected), stdout=subprocess.PIPE, text=True)
    done.check_returncode()
    found: Surface = json.loads(done.stdout)
    return found


def breaks(old: Surface, new: Surface) -> Iterator[str]:
    """Describe each difference that can break a program written against the old surface."""
    for subject, features in old.items():
        if subject not in new:
            yield f"{subject} was removed"
            continue
        now = new[subject]
        for feature in features:
            if feature in now or feature.startswith("!"):
                continue
            if not feature.startswith("("):
                yield f"{subject} lost {feature}"
            elif not any(_accepts(each, feature) for each in now if each.startswith("(")):
                yield f"{subject} no longer accepts {feature}"
        yield from (f"{subject} now requires {each[1:]}" for each in now if each.startswith("!") and each not in features)


def _accepts(new: str, old: str) -> bool:
    """Whether every call that fits the old signature means the same with the new one."""
    before, after = (griffe.visit("module", Path("module.py"), f"def function{each}: ...") for each in (old, new))
    return not list(griffe.find_breaking_changes(before, after))


def record(commit: str, version: str) -> Path:
    """Write the surface of a commit, and return the file."""
    archive = subprocess.run(["git", "archive", commit, ":!tests"], cwd=ROOT, capture_output=True, check=True).stdout
    with tempfile.TemporaryDirectory() as folder, tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        tar.extraction_filter = getattr(tarfile, "data_filter", None)  # Python 3.11.4 added the filters
        tar.extractall(folder)
        surface = probe("surface_declared", Path(folder))
        runs = [probe("surface_observed", Path(folder)) for _ in range(OBSERVATIONS)]
    for subject in set(runs[0]).intersection(*runs):
        surface[subject] = sorted(set.intersection(*(set(run[subject]) for run in runs)))
    for earlier in SURFACES.iterdir():
        earlier.unlink()
    path = SURFACES / f"{version}.txt"
    path.write_text("".join(" ".join([f"{subject}:", *surface[subject]]) + "\n" for subject in sorted(surface)))
    return path


def main(arguments: Sequence[str]) -> str:
    """Return the usage message, or an empty string on success."""
    if len(arguments) != 2 or arguments[0].startswith("-"):
        return "usage: python -m tests.compatibility.surface COMMIT VERSION"
    print(f"{record(*arguments)}: commit it")
    return ""


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]) or 0)
