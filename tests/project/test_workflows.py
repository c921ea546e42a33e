"""Tests that the GitHub Actions workflows are valid."""

import shutil
import subprocess

import pytest

from tests.prerequisites import skip_outside_ci
from tests.project.checkout import ROOT


@pytest.mark.slow
def test_actionlint_accepts_the_workflows() -> None:
    if not shutil.which("actionlint"):
        skip_outside_ci("actionlint is not installed; .ci/run installs it")
    workflows = sorted((ROOT / ".github" / "workflows").iterdir())
    assert workflows
    done = subprocess.run(["actionlint", *workflows], cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
