"""A temporary project with this directory's plugins, for tests that need a complete pytest run."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from textwrap import dedent
from xml.etree import ElementTree

from tests.seeds import FUZZ_SEED

ROOT = Path(__file__).parents[2]
PLUGINS = ("examples", "fuzz_round", "large_stack", "orphans", "tiers", "timeouts", "workers")
CONFIGURATION = """
[pytest]
addopts = --import-mode=importlib --strict-markers --junitxml=report.xml
asyncio_mode = auto
asyncio_default_fixture_loop_scope = function
filterwarnings = error
timeout = 300
"""


class Project:
    """A directory of test files in which commands run isolated from the outer pytest."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.write("pytest.ini", CONFIGURATION)
        self.write("conftest.py", f"pytest_plugins = {[f'tests.harness.{name}' for name in PLUGINS]}")

    def write(self, name: str, text: str) -> None:
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(dedent(text))

    def run(self, *command: str, **variables: str) -> subprocess.CompletedProcess[str]:
        """Run a command. Its stdout includes its stderr."""
        outer = {FUZZ_SEED, "CI", "PYTEST_ADDOPTS"}
        environment = {name: value for name, value in os.environ.items() if name not in outer and "XDIST" not in name}
        # Hypothesis takes seconds to build its tables of characters, so it reads those of the outer run.
        environment |= {"PYTHONPATH": str(ROOT), "HYPOTHESIS_STORAGE_DIRECTORY": str(ROOT / ".hypothesis"), **variables}
        return subprocess.run(
            command, cwd=self.root, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        )

    def pytest(self, *arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
        return self.run(sys.executable, "-m", "pytest", *arguments, **variables)

    def results(self) -> dict[str, str]:
        """The tests of the last run by name, each with the text of its failures. That is empty for a test that passed."""
        results: dict[str, str] = {}
        for case in ElementTree.parse(self.root / "report.xml").iter("testcase"):
            name = case.attrib["name"]
            results[name] = results.get(name, "") + "".join(problem.text or problem.tag for problem in case)
        return results
