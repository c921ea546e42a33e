"""The pytest plugin, which provides the `simulate` and `chaos` fixtures and adds command logs to failure reports.

    def test_a_bid_counts(simulate: Simulate) -> None:
        auction = simulate(Auction, by="seller@acme", title="A vase")
        auction.visitor("ann@acme").bid(cents=500)

    def test_sales(chaos: RunChaos) -> None:
        chaos(Sale)  # see cluster/chaos

pytest loads this module through its entry point. If a project's pyproject.toml declares a document under [tool.moot], tests
import the document's modules from the bundle, so that the tests and the document share classes (see simulate/importing.py).

Invariant: a test run without simulations loads only this module. Everything else is imported on first use.
"""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Generator, Iterator, Sequence
from contextlib import nullcontext
from datetime import datetime
from importlib import import_module
from importlib.abc import MetaPathFinder
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any, Final

import pytest

from cluster.foundation.import_alias import PACKAGE

if TYPE_CHECKING:
    from cluster.chaos import Chaos
    from cluster.documents.api.document import Document
    from cluster.documents.runtime import Settings
    from cluster.simulate import Simulation

__all__ = ["RunChaos", "Simulate", "chaos", "simulate", "told"]

HOME: Final = Path(__file__).parents[1]
"""The root directory of Moot's own tests."""
SHOWN_MAX: Final = 20
"""The number of most recent commands per document that a failure report shows."""
PAYLOAD_CHARACTERS: Final = 100
MISSED: Final = "moot_missed"
"""The name of the test property that lists what a chaos test exercised rarely or never."""
OWN_TABLE: Final = b"tool.moot"
_RUNNERS: Final = (
    ("chaos.authored.single_node", "run", "on one node"),
    ("chaos.sim.authored_seeds", "run_seed", "in a cluster"),
)
"""The module and function of each runner of chaos tests, and its name in lines of progress. Each module also has `shrink`."""
_BEGAN: Final = pytest.StashKey[int]()
_SEED: Final = pytest.StashKey[int]()
_FINDER: Final = pytest.StashKey[Any]()


class _NoRewriteFinder(MetaPathFinder):
    """An import finder that exempts Moot's modules from pytest's assertion rewriting.

    pytest rewrites every module in a plugin's distribution, which for Moot takes longer than most tests.
    """

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        """Find Moot's modules with the standard path finder."""
        return PathFinder.find_spec(name, path, target) if name.startswith(f"{PACKAGE}.") else None


_AS_WRITTEN: Final = _NoRewriteFinder()


class Simulate:
    """The `simulate` fixture: a factory for simulated documents.

    made: the simulations that this test has created, oldest first.
    """

    def __init__(self, seed: int, root: Path) -> None:
        self.seed = seed
        self.made: list[Simulation] = []
        self._root = root

    def __call__(
        self,
        document: type[Document] | Path | str,
        *,
        by: str | None = "creator@test",
        key: str | None = None,
        now: datetime | None = None,
        seed: int | None = None,
        settings: Settings | None = None,
        history: Path | str | None = None,
        **parameters: Any,
    ) -> Simulation:
        """Simulate a document.

        document: its class, or the path of its file, package or project, relative to pytest's root directory.
        The other arguments are those of `Document.simulate`. The seed defaults to the value of --moot-seed.
        """
        cls: Any = self.load(document) if isinstance(document, (Path, str)) else document
        given: dict[str, Any] = {} if now is None else {"now": now}
        made: Simulation = import_module("cluster.simulate").simulate(
            cls,
            by=by,
            key=key,
            seed=self.seed if seed is None else seed,
            settings=settings,
            history=history,
            parameters=parameters,
            **given,
        )
        self.made.append(made)
        return made

    def load(self, path: Path | str) -> type[Document]:
        """Load the document class at a path. Its module contains the refusal classes that the document raises.

        See `cluster.simulate.importing.load`.
        """
        found: type[Document] = import_module("cluster.simulate.importing").load(self._root / path)
        return found


@pytest.fixture
def simulate(request: pytest.FixtureRequest) -> Iterator[Simulate]:
    """Provide a factory for simulated documents, scoped to one test."""
    made = Simulate(request.config.stash[_SEED], request.config.rootpath)
    yield made
    if request.config.getoption("--moot-replay"):
        for simulation in made.made:
            verdict = simulation.replay()
            assert verdict.equal, f"{verdict.document} diverged on replay: {verdict.differences or verdict.chain}"


class RunChaos:
    """The `chaos` fixture: a runner for chaos tests.

    first, runs: the first seed and the number of seeds to run.
    test: the pytest item.
    """

    def __init__(self, first: int, runs: int, test: pytest.Item) -> None:
        self.first = first
        self.runs = runs
        self._test = test

    def __call__(self, chaos: type[Chaos[Any]]) -> None:
        """Run a chaos test with each seed, first on `simulate()` and then in a simulated cluster.

        The seeds are fixed, so the test is not flaky. Raises AssertionError with the shortest run of the first failing seed,
        and TypeError if the class is not a chaos test.
        """
        __tracebackhide__ = True
        declaration = import_module("cluster.chaos.declaration").read_declaration(chaos)
        reached = import_module("chaos.authored.coverage").ChaosCoverage()
        lines = import_module("chaos.authored.progress").ProgressLines(self._show)
        for module, name, place in _RUNNERS:
            runner = import_module(module)
            for number, seed in enumerate(range(self.first, self.first + self.runs), 1):
                on_progress = lines.of(f"{chaos.__name__} {place}: seed {number} of {self.runs}")
                failure = getattr(runner, name)(declaration, seed, reached, on_progress)
                if failure is not None:
                    failure = runner.shrink(declaration, failure, lines.of(f"{chaos.__name__} {place}: shrinking seed {seed}"))
                    again = f"pytest '{self._test.nodeid}' --moot-seed {seed} --chaos-seeds 1"
                    message = import_module("chaos.authored.report").failure_text(failure, again)
                    raise AssertionError(message) from failure.cause
        for line in (*reached.settling(declaration), *reached.missed(declaration)):
            self._test.user_properties.append((MISSED, f"{chaos.__name__}: {line}"))

    def _show(self, line: str) -> None:
        """Write a line to the terminal, although pytest captures the test's output."""
        plugins = self._test.config.pluginmanager
        reporter = plugins.get_plugin("terminalreporter")
        capture = plugins.get_plugin("capturemanager")
        if reporter is not None:
            with nullcontext() if capture is None else capture.global_and_fixture_disabled():
                reporter.write_line(line)
                reporter.flush()


@pytest.fixture
def chaos(request: pytest.FixtureRequest) -> RunChaos:
    """Provide a runner for `cluster.chaos` tests, which check invariants while simulated users act under injected faults."""
    return RunChaos(request.config.stash[_SEED], request.config.getoption("--chaos-seeds"), request.node)


def pytest_addoption(parser: pytest.Parser) -> None:
    """Register the command-line options of the fixtures."""
    group = parser.getgroup("moot", "Moot documents")
    group.addoption("--moot-seed", type=int, default=0, metavar="N", help="random seed for simulations (default: 0)")
    group.addoption("--chaos-seeds", type=int, default=5, metavar="N", help="number of seeds per chaos test (default: 5)")
    group.addoption("--moot-replay", action="store_true", help="replay every simulation after its test and compare the results")


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests() -> None:
    """Disable assertion rewriting for Moot's modules before any conftest.py imports them."""
    sys.meta_path.insert(0, _AS_WRITTEN)


def pytest_configure(config: pytest.Config) -> None:
    """If the project is a document type, load its modules from the bundle."""
    config.stash[_SEED] = config.getoption("--moot-seed")
    file = config.rootpath / "pyproject.toml"
    if file.is_file() and OWN_TABLE in file.read_bytes():  # other projects do not pay for the import
        importing = import_module("cluster.simulate.importing")
        if importing.has_importable_document(config.rootpath):
            finder = config.stash[_FINDER] = importing.BundleFinder(config.rootpath)
            sys.meta_path.insert(0, finder)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Report what the chaos tests never exercised, since a message that is always refused tests nothing."""
    reports = terminalreporter.stats.get("passed", [])
    missed = [line for report in reports for name, line in getattr(report, "user_properties", ()) if name == MISSED]
    if missed:
        terminalreporter.section("moot: chaos tests")
        for line in dict.fromkeys(missed):
            terminalreporter.write_line(line)


def pytest_unconfigure(config: pytest.Config) -> None:
    """Remove the plugin's import finders."""
    for finder in (config.stash.get(_FINDER, None), _AS_WRITTEN):
        if finder in sys.meta_path:
            sys.meta_path.remove(finder)


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Record which simulations existed before the test."""
    item.stash[_BEGAN] = _number_now()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Add the log of each simulated document to the report of a failed test."""
    if call.excinfo is not None and HOME not in item.path.parents:
        for name in [name for name in list(sys.modules) if name.startswith(f"{PACKAGE}.")]:
            vars(sys.modules[name]).setdefault("__tracebackhide__", True)  # show only the author's frames
    report = yield
    if report.failed and call.when in ("call", "teardown"):
        began = item.stash.get(_BEGAN, 0)
        documents: dict[object, Simulation] = {}  # several simulations may share one document
        for simulation in _simulations():
            if simulation.number >= began:
                documents.setdefault((simulation.node, simulation.document), simulation)
        for simulation in documents.values():
            report.sections.append((f"moot: {simulation.document}", told(simulation)))
    return report


def told(simulation: Simulation) -> str:
    """Format a simulation's seed, its most recent commands and the tracebacks of failed handlers."""
    rows = simulation.history()["commands"]
    lines = [f"seed {simulation.seed}, {simulation.now.isoformat()}, {len(rows)} commands"]
    if len(rows) > SHOWN_MAX:
        lines.append(f"  ... {len(rows) - SHOWN_MAX} earlier")
    for row in rows[-SHOWN_MAX:]:
        place = f"{row['position']['epoch']}.{row['position']['index']}"
        what = row["channel"] if row["kind"] == "send" else row["kind"]
        payload = row["payload"]
        if len(payload) > PAYLOAD_CHARACTERS:
            payload = payload[: PAYLOAD_CHARACTERS - 1] + "…"
        lines.append(f"  {place:<7} {row['sender']:<20} {what:<12} {row['code']:<8} {payload}")
    failed = Counter(simulation.own_errors)  # a failing flow is retried, so tracebacks repeat
    return "\n".join([*lines, *(text if times == 1 else f"{text}\n({times} times)" for text, times in failed.items())])


def _simulations() -> list[Simulation]:
    module = sys.modules.get("cluster.simulate.document")
    living: list[Simulation] = [] if module is None else sorted(module.LIVING, key=lambda simulation: simulation.number)
    return living


def _number_now() -> int:
    simulations = _simulations()
    return simulations[-1].number + 1 if simulations else 0
