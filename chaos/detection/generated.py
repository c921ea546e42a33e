"""Runs generated tests without those that were written for a fix."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import Phase, settings

from chaos.detection.journal import Journal
from chaos.detection.schedule import closeness

NOT_SEARCHED = ("chaos", "cli", "end_to_end", "harness", "typescript", "upgrade")
"""The directories of tests that replay pinned seeds and episodes, test the harnesses, or need real clusters or registries."""


class Selection:
    """A pytest plugin that omits some tests, starts with those closest to the patched files, and writes the journal."""

    def __init__(self, journal: Journal, files: tuple[str, ...], without: tuple[str, ...]) -> None:
        self._journal = journal
        self._files = files
        self._without = without

    def pytest_sessionstart(self) -> None:
        if self._without:
            # Explicit examples are regression tests, and shrinking would use up the time.
            settings.register_profile("detection", settings(), phases=[Phase.generate])
            settings.load_profile("detection")

    @pytest.hookimpl(wrapper=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> Iterator[None]:
        yield
        kept = [
            item for item in items if item.nodeid not in self._journal.earlier and not item.nodeid.startswith(self._without)
        ]
        items[:] = sorted(kept, key=lambda item: -closeness(item.nodeid, self._files))

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        self._journal.start(nodeid)


def run_tests(arguments: list[str], selection: Selection) -> bool:
    """Run tests until one fails, and return whether all passed."""
    code = pytest.main(
        [*arguments, "-xqqq", "-rN", "--tb=line", "--assert=plain", "-p", "no:cacheprovider"], plugins=[selection]
    )
    return code in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED)


def fuzz_arguments() -> list[str]:
    """The arguments that select the tests of `make fuzz`."""
    # Collecting the files without generated tests would take much of the time.
    paths = [path for path in sorted(Path("tests").rglob("test_*.py")) if path.parts[1] not in NOT_SEARCHED]
    seeded = [str(path) for path in paths if "hypothesis" in (text := path.read_text()) or "tests.seeds" in text]
    return [f"--fuzz-round={os.devnull}", *seeded]
