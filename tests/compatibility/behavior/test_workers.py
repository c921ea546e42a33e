"""Tests that generated TypeScript workers load as they did on earlier releases.

Release 0.7.0 ran some modules too early, and others that a bundle omits. In those cases, the result of 0.6.0 is the right one.
"""

import json
import os
import subprocess
import sys
from pathlib import Path
from random import Random

import pytest

from tests.compatibility.behavior.generate_worker import generate_worker
from tests.foreign.packages import install
from tests.seeds import at_both_sizes, first_seed
from tests.upgrade.release import ROOT, earlier_releases, packed, unpacked

pytestmark = pytest.mark.slow

EDITORS = ROOT / "tests/editors"
SEEDS_IN_CI = (10, 19, 3)
"""One with an unused module, one whose order depends on a top-level `await`, and one with neither."""
SEEDS_IN_FULL = 20


@pytest.fixture
def observe(request, tmp_path_factory):
    """A function that loads projects on a release, or on today's code if the version is empty. Its result is by seed."""
    if sys.version_info >= (3, 14):
        pytest.skip("earlier releases do not run on Python 3.14: use `make test-slow PYTHON=python3.13`")
    install(EDITORS)
    releases = {release.version: release for release in packed()}

    def observe(version, projects):
        code = unpacked(releases[version], Path(request.config.cache.mkdir("releases"))) if version else ROOT
        folder = tmp_path_factory.mktemp("workers")
        (folder / "node_modules").mkdir()
        for package in ("ws", "esbuild"):
            (folder / "node_modules" / package).symlink_to(EDITORS / "node_modules" / package)
        output = subprocess.check_output(
            [sys.executable, "-m", "tests.compatibility.behavior.observe_workers", str(code)],
            cwd=folder,
            env=os.environ | {"PYTHONPATH": f"{code}{os.pathsep}{ROOT}"},
            input=json.dumps(projects).encode(),
        )
        return json.loads(output)

    return observe


@at_both_sizes
def test_workers_load_as_on_earlier_releases(observe, in_full):
    seeds = range(first_seed(), first_seed() + SEEDS_IN_FULL) if in_full else SEEDS_IN_CI
    projects = {str(seed): generate_worker(Random(seed)) for seed in seeds}
    today = observe("", projects)
    assert all(each.startswith("Error: ran ") for each in today.values()), today
    assert today == observe("0.6.0", projects)

    version = earlier_releases()[-1].version
    previous = observe(version, projects)
    for seed, files in projects.items():
        sources = "".join(text for name, text in files.items() if not name.startswith("shared/"))
        is_corrected = version == "0.7.0" and ("await " in sources or "./shared/" in sources)
        assert today[seed] == previous[seed] or is_corrected, f"seed {seed} differs from {version}"
