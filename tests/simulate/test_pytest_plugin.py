"""Tests for the pytest plugin, each in a separate pytest run as an author would start it."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from cluster.pytest_plugin import Simulate
from tests.cli.terminal import environment

pytestmark = pytest.mark.slow

ALL_PLUGINS = {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": ""}
"""As authors have it: pytest finds this plugin by its entry point, and would rewrite the asserts of its whole distribution."""
PROJECT = """
[project]
name = "duel"
version = "1"

[tool.moot]
document = "duel.py"

[tool.pytest.ini_options]
pythonpath = ["."]
"""
DUEL = """
from cluster import Command, Document, Refused, anyone, field, on

class TooMuch(Refused):
    pass

class Duel(Document):
    gate = anyone
    total: int = field.public(0)
    drawn: int = field.public(0)

    @on.message
    def add(self, ctx: Command, amount: int) -> int:
        if amount > 9:
            raise TooMuch()
        self.total += amount
        return self.total

    @on.message
    def draw(self, ctx: Command) -> int:
        self.drawn = ctx.random.below(1_000_000)
        return self.drawn

    @on.message
    def fail(self, ctx: Command) -> None:
        nothing = [1][self.total + 5]
"""


def write_project(folder: Path) -> Path:
    (folder / "pyproject.toml").write_text(PROJECT)
    (folder / "duel.py").write_text(DUEL)
    (folder / "tests").mkdir()
    return folder


@pytest.fixture(name="project")
def made_project(tmp_path: Path) -> Path:
    return write_project(tmp_path)


@pytest.fixture(scope="module", name="failures")
def reports_of_one_run(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    """What pytest shows of the tests below that fail, by their names. Two more pass."""
    project = write_project(tmp_path_factory.mktemp("failing"))
    code, told = run_pytest(project, FAILING + WRONG + TOGETHER + AGAIN, "--moot-seed", "7")
    assert (code, "8 failed, 2 passed" in told) == (1, True), told
    assert "test_that_passes" not in told, "what passes shows nothing"
    _, *parts = re.split(r"^_+ test_(\w+) _+$", told.partition("= short test summary")[0], flags=re.MULTILINE)
    return dict(zip(parts[::2], parts[1::2], strict=True))


def run_pytest(
    project: Path, source: str, *options: str, plugin: str = "cluster.pytest_plugin", **variables: str
) -> tuple[int, str]:
    """Exit code and output of pytest on a project with this test file. plugin: named in both places where authors may."""
    (project / "tests" / "test_duel.py").write_text(source)
    (project / "conftest.py").write_text(f"pytest_plugins = [{plugin!r}]\n")
    command = [sys.executable, "-m", "pytest", "-p", plugin, "-p", "no:cacheprovider", *options]
    done = subprocess.run(
        command, cwd=project, env=environment(**variables), capture_output=True, text=True, timeout=90, check=False
    )
    return done.returncode, done.stdout + done.stderr


CLASSES = """
import sys
import duel
from duel import Duel, TooMuch
import pytest
from cluster.ids import DocumentId

def test_the_imported_class_is_the_one_that_runs(simulate):
    game = simulate(Duel, by="ann@acme")
    ann = game.visitor("ann@acme")
    assert ann.add(amount=2) == 2
    instance = game.node.document(DocumentId("duel", "document")).instance
    assert type(instance.document) is Duel
    with pytest.raises(TooMuch) as refused:
        ann.add(amount=10)
    assert type(refused.value) is TooMuch
    assert sys.modules["duel"] is duel
    assert simulate.load("duel.py") is Duel
    assert simulate.load(".") is Duel

def test_a_path_is_accepted_too(simulate):
    game = simulate("duel.py", by="ann@acme")
    assert game.visitor("ben@acme").view() == {"total": 0, "drawn": 0}
    assert simulate.made == [game]
"""
UNCHANGED = """
def test_only_the_tests_get_assertion_rewriting(simulate):
    simulate("duel.py")
    ours = {name: module for name, module in sys.modules.items() if name.startswith("cluster.")}
    loaders = {name: type(module.__spec__.loader).__name__ for name, module in ours.items()}
    assert loaders.pop("cluster.pytest_plugin")
    assert loaders.pop("cluster.foundation.import_alias")
    assert len(loaders) > 50
    assert set(loaders.values()) == {"SourceFileLoader"}
"""


def test_a_test_and_its_document_have_the_same_classes_and_the_runtime_is_not_rewritten(project: Path) -> None:
    code, told = run_pytest(project, CLASSES + UNCHANGED, **ALL_PLUGINS)
    assert (code, "3 passed" in told) == (0, True), told


SHOP = """
import shop.rules
from shop import Auction
from shop.rules import Closed
import pytest

def test_modules_of_a_package_are_those_of_the_bundle(simulate):
    game = simulate(Auction)
    with pytest.raises(Closed) as refused:
        game.visitor("ann@acme").bid(cents=0)
    assert type(refused.value) is shop.rules.Closed
    assert simulate.load("shop") is Auction
"""


@pytest.mark.extended
def test_a_package_is_imported_from_its_bundle(project: Path) -> None:
    shop = project / "shop"
    shop.mkdir()
    (shop / "rules.py").write_text("from cluster import Refused\n\nclass Closed(Refused):\n    pass\n")
    (shop / "__init__.py").write_text(
        "from cluster import Command, Document, anyone, field, on\nfrom shop.rules import Closed\n\n"
        "class Auction(Document):\n    gate = anyone\n    cents: int = field.public(0)\n\n"
        "    @on.message\n    def bid(self, ctx: Command, cents: int) -> None:\n        if cents <= self.cents:\n"
        "            raise Closed()\n        self.cents = cents\n"
    )
    (project / "pyproject.toml").write_text(PROJECT.replace('"duel.py"', '"shop"'))
    code, told = run_pytest(project, SHOP)
    assert (code, "1 passed" in told) == (0, True), told


FAILING = """
from duel import Duel

def test_it_fails(simulate):
    game = simulate(Duel, by="ann@acme")
    ann = game.visitor("ann@acme")
    for number in range(25):
        ann.add(amount=number % 9)
    assert ann.draw() == -1

def test_a_plain_simulation_fails_too():
    game = Duel.simulate(by="ben@acme", seed=4)
    game.visitor("ben@acme").fail()

def test_a_parameter_without_its_name():
    Duel.simulate(seed=4).visitor("ann@acme").add(3)

def test_that_passes(simulate):
    simulate(Duel)
"""


def test_a_failing_test_shows_the_seed_the_end_of_the_log_and_the_authors_lines(failures: dict[str, str]) -> None:
    told = "".join(failures[name] for name in ("it_fails", "a_plain_simulation_fails_too", "a_parameter_without_its_name"))
    assert "moot: duel/document" in told
    assert "seed 7" in told
    assert "seed 4" in told
    assert "27 commands" in told
    assert "... 7 earlier" in told
    assert "ann@acme" in told
    assert '{"amount":6}' in told
    assert told.count("moot: duel/document") == 3
    assert "nothing = [1][self.total + 5]" in told, "the author's frames are shown"
    assert "by keyword: add(amount=...)" in told
    assert "cluster/simulate" not in told, "and none of the runtime"


WRONG = """
import json
from datetime import datetime
from pathlib import Path
from duel import Duel

def test_a_time_without_a_zone(simulate):
    simulate(Duel, now=datetime(2030, 1, 1))

def test_a_history_that_cannot_be_read(simulate):
    history = simulate(Duel).history()
    del history["commands"][0]["seed"]
    Path("broken.json").write_text(json.dumps(history))
    simulate(Duel, history="broken.json")

def test_a_parameter_that_the_constructor_does_not_have(simulate):
    simulate(Duel, parameters={"title": "tea"})

def test_that_passes_after_them(simulate):
    simulate(Duel)
"""


def test_a_simulation_that_cannot_be_made_fails_only_its_own_test(failures: dict[str, str]) -> None:
    assert [name in failures for name in re.findall(r"def test_(\w+)", WRONG)] == [True, True, True, False]


TOGETHER = """
from duel import Duel

def test_two_documents(simulate):
    one = simulate(Duel, key="one")
    other = one.beside(Duel, key="other")
    try:
        other.visitor("ann@acme").fail()
    except Exception:
        pass
    assert one.errors == []
"""


def test_an_error_is_shown_under_the_document_that_had_it(failures: dict[str, str]) -> None:
    told = failures["two_documents"]
    _, one, other = told.split("- moot: duel/")
    assert ("IndexError" in one, "IndexError" in other) == (False, True), told


AGAIN = """
from duel import Duel

def test_one_document_by_several_simulations(simulate):
    one = simulate(Duel, key="one")
    for _ in range(3):
        one.beside(Duel, key="other", by=None)
    one.beside(Duel, key="one", by=None).visitor("ann@acme").fail()
"""


def test_a_document_is_shown_once_with_its_errors_however_often_it_was_simulated(failures: dict[str, str]) -> None:
    told = failures["one_document_by_several_simulations"]
    _, one, other = told.split("- moot: duel/")
    assert ("one" in one.splitlines()[0], "IndexError" in one, "IndexError" in other) == (True, True, False), told


SEEDS = """
from pathlib import Path
from duel import Duel

def test_it_draws(simulate):
    game = simulate(Duel)
    Path("drawn.txt").write_text(str(game.visitor("ann@acme").draw()))
"""


@pytest.mark.extended
def test_a_seed_chooses_everything_random_and_the_same_seed_the_same(project: Path) -> None:
    """The run is compared with two simulations in this process."""
    code, told = run_pytest(project, SEEDS, "--moot-seed", "1", "--moot-replay")
    assert code == 0, told
    same, other = (Simulate(seed, project)("duel.py").visitor("ann@acme").draw() for seed in (1, 2))
    assert (project / "drawn.txt").read_text() == str(same) != str(other)


@pytest.mark.extended
def test_a_document_that_could_not_be_deployed_can_not_be_imported(project: Path) -> None:
    (project / "duel.py").write_text("import time\n" + DUEL)
    code, told = run_pytest(project, CLASSES)
    assert code == 2
    assert "duel.py:1" in told
    assert "time" in told


COST = """
import sys
import cluster.pytest_plugin

def test_nothing_of_the_runtime_is_loaded():
    loaded = sorted(name for name in sys.modules if name.split(".")[0] in ("cluster", "grpc", "msgspec", "rocksdict"))
    assert loaded == ["cluster", "cluster.foundation", "cluster.foundation.import_alias", "cluster.pytest_plugin"]
    assert not any(type(finder).__name__ == "BundleFinder" for finder in sys.meta_path)
"""


def test_runs_without_simulations_load_only_one_module(tmp_path: Path) -> None:
    (tmp_path / "tests").mkdir()
    (tmp_path / "pyproject.toml").write_text("[project]\nname = 'other'\nversion = '1'\n")
    code, told = run_pytest(tmp_path, COST, **ALL_PLUGINS)
    assert code == 0, told


@pytest.mark.parametrize("found_by_pytest", [True, pytest.param(False, marks=pytest.mark.extended)])
def test_the_plugin_can_be_named_by_both_names(project: Path, found_by_pytest: bool) -> None:
    """pytest loads what it finds and what is named, and refuses one plugin with two names. Other tests name it as `cluster`."""
    settings = ALL_PLUGINS if found_by_pytest else {}
    code, told = run_pytest(project, "import sys\n" + UNCHANGED, plugin="moot.pytest_plugin", **settings)
    assert (code, "passed" in told) == (0, True), told


def test_a_chaos_test_reports_what_it_never_reached(project: Path) -> None:
    source = """
from duel import Duel
from cluster.chaos import Chaos, rule

class Adders(Chaos[Duel]):
    @rule
    async def add(self, me):
        await me.add(amount=1)
        if me.view["total"] < 0:
            self.reached("less than nothing")

def test_adders(chaos):
    chaos(Adders)
"""
    code, told = run_pytest(project, source, "--chaos-seeds", "1")
    assert code == 0, told
    assert "Adders: messages that never took effect: draw, fail" in told
    assert "Adders: never reached: less than nothing" in told


def test_a_chaos_test_of_a_second_class_sees_the_imported_enums_and_reports_its_shortest_run(project: Path) -> None:
    (project / "pyproject.toml").write_text(PROJECT.replace("duel.py", "relays.py:Mirror"))
    (project / "relays.py").write_text((Path(__file__).parents[1] / "chaos/authored/relays.py").read_text())
    source = """
from relays import Color, Lamp
from chaos.authored import progress
from moot.chaos import Chaos, invariant, rule

progress.SILENT_S = 0

class Red(Chaos[Lamp]):
    @rule
    async def switch(self, me):
        await me.switch()

    @invariant
    def is_never_green(self, lamp):
        assert lamp.color != Color.GREEN

def test_red(chaos):
    chaos(Red)
"""
    code, told = run_pytest(project, source)
    assert code == 1, told
    assert "Red on one node: seed 1 of 5, step 1 of 120" in told
    assert "seed 0 FAILED  is_never_green" in told
    assert "and 120 steps to 0 and 1, in " in told
    assert "::test_red' --moot-seed 0 --chaos-seeds 1" in told
