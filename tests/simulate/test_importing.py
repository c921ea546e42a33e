"""Tests that authors' tests import the classes that actually run, even from a file with helpers and several documents."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

from cluster.documents.deploy.bundle import from_path
from cluster.documents.deploy.loader import BundleLoader
from cluster.errors import InvalidBundle
from cluster.simulate.importing import BundleFinder, load, local_loader, source_file
from tests.workers import parcels

GAME = """
from cluster import Command, Document, anyone, on
from words import WORDS


class Lobby(Document):
    gate = anyone


class Table(Document):
    gate = anyone

    @on.message
    def word(self, ctx: Command, number: int) -> str:
        return WORDS[number]
"""


@pytest.fixture
def game(tmp_path: Path) -> Path:
    (tmp_path / "words.py").write_text("WORDS = ['ant', 'bee']\n")
    (tmp_path / "game.py").write_text(GAME)
    return tmp_path / "game.py"


def test_each_class_of_a_file_can_be_simulated(game: Path) -> None:
    assert load(f"{game}:Lobby").__name__ == "Lobby"
    table = load(Path(f"{game}:Table"))
    assert table.simulate().visitor("ann@acme").word(number=1) == "bee"


def test_one_of_several_classes_is_not_chosen_silently(game: Path) -> None:
    with pytest.raises(InvalidBundle, match=f"deploy {game}:Lobby or {game}:Table$"):
        load(game)


def test_helper_modules_are_imported_from_the_bundle(game: Path) -> None:
    finder = BundleFinder(game)
    assert finder.find_spec("json") is None
    words = finder.find_spec("words")
    assert words is not None
    assert finder.create_module(words).WORDS == ["ant", "bee"]  # type: ignore[union-attr]


@pytest.mark.parametrize("file", ["__init__.py", "stages.py"])
def test_each_class_of_a_package_can_be_simulated_and_its_refusals_caught(tmp_path: Path, file: str) -> None:
    package = tmp_path / "game"
    package.mkdir()
    (package / "__init__.py").write_text("from .stages import Lobby, NoWord, Table\n")
    raising = GAME.replace("from words import", "from .words import NoWord,").replace(
        "return", "if number > 1: raise NoWord\n        return"
    )
    (package / file).write_text(raising)
    (package / "words.py").write_text(
        "from cluster import Refused\nWORDS = ['ant', 'bee']\nclass NoWord(Refused):\n    'Gone.'\n"
    )
    found = BundleFinder(package).find_spec("game")
    assert found is not None
    game: Any = BundleFinder(package).create_module(found)
    assert game.Lobby.simulate().key == "document"
    ann = game.Table.simulate().visitor("ann@acme")
    assert ann.word(number=1) == "bee"
    with pytest.raises(game.NoWord):
        ann.word(number=2)


WORKERS = """
import socket  # no document may
from cluster.workers import worker
from {package} import Order, Receipt

@worker("payments@acme")
def charge(order: Order) -> Receipt:
    return Receipt(f"paid {{order.cents}}")
"""


@pytest.fixture
def kiosk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """A package with a document, as the tests of its project import it."""
    package = tmp_path / "kiosk"
    (package / "outside").mkdir(parents=True)
    (package / "__init__.py").write_text(Path(parcels.__file__).read_text())
    (package / "workers.py").write_text(WORKERS.format(package="."))
    (package / "outside" / "__init__.py").write_text("")
    (package / "outside" / "bank.py").write_text(WORKERS.format(package="kiosk"))
    monkeypatch.setattr(sys, "meta_path", [BundleFinder(package), *sys.meta_path])
    yield
    for name in [name for name in list(sys.modules) if name.partition(".")[0] == "kiosk"]:
        del sys.modules[name]


@pytest.mark.usefixtures("kiosk")
def test_functions_of_a_package_are_imported_from_their_files_and_get_the_classes_that_run() -> None:
    for package, module in (("kiosk", "workers"), ("kiosk.outside", "bank")):
        named = getattr(__import__(package, fromlist=[module]), module)  # from kiosk import workers
        assert named is import_module(f"{package}.{module}")
        assert named.Order is import_module("kiosk").Order
        shop = import_module("kiosk").Shop.simulate()
        shop.workers(named.charge)
        shop.visitor("ann@acme").buy(cents=5)
        assert shop.state["log"] == ["paid 5"]
        with pytest.raises(ModuleNotFoundError):
            import_module(f"{package}.nothing")


def test_a_class_finds_its_file_although_its_bundle_was_first_loaded_without_one(tmp_path: Path) -> None:
    path = tmp_path / "board.py"
    path.write_text(f"from moot import Document, anyone\n\nclass Board(Document):\n    gate = anyone\n# {tmp_path}\n")
    bundle = from_path(path)
    program = BundleLoader().load(bundle.encode())
    assert source_file(program.declaration.cls) is None
    assert source_file(local_loader(tmp_path)(bundle).declaration.cls) == path
