"""Tests for `moot bench services`: the correctness of the baseline services, and consistent line counting."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from chaos.bench.grpc_shop import Message, Orders, Pages, Stock
from chaos.bench.services import code_lines


@pytest.fixture
def databases(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """A directory for the services' databases. They are closed after the test; a real service holds its own until it exits."""
    monkeypatch.chdir(tmp_path)
    connect = sqlite3.connect
    with ExitStack() as opened:
        monkeypatch.setattr(sqlite3, "connect", lambda path, **options: opened.enter_context(closing(connect(path, **options))))
        yield


@pytest.fixture
def stock(databases: None) -> Stock:
    """One with three packets of tea."""
    stock = Stock()
    stock.open("tea", 3)
    return stock


def test_a_repeated_order_deducts_stock_once_and_never_oversells(stock: Stock) -> None:
    pages = Pages()
    orders = Orders(lambda order: stock.take(**order), lambda order: pages.show(**order))
    for _ in range(2):
        assert orders.place("1", "ann", "tea", 2) == {"status": "confirmed"}
    assert orders.place("2", "ann", "tea", 2) == orders.place("3", "ann", "tea", -1) == {"status": "sold out"}
    assert stock.read("tea") == {"left": 1}
    assert pages.read("ann") == {"orders": {"1": "confirmed", "2": "sold out", "3": "sold out"}}


def test_an_order_that_a_crash_has_interrupted_is_finished_after_the_restart(stock: Stock) -> None:
    def crash(_order: Message) -> Message:
        raise ConnectionError

    with pytest.raises(ConnectionError):
        Orders(lambda order: stock.take(**order), crash).place("1", "ann", "tea", 2)
    pages = Pages()
    Orders(lambda order: stock.take(**order), lambda order: pages.show(**order))
    assert (stock.read("tea"), pages.read("ann")) == ({"left": 1}, {"orders": {"1": "confirmed"}})


def test_blank_lines_comments_and_docstrings_do_not_count_as_code(tmp_path: Path) -> None:
    source = tmp_path / "source.py"
    source.write_text(
        '"""What it\n\nis."""\n\n# a remark\nTEXT = """\none\n"""  # three lines\n\n\ndef f():\n    """It."""\n    return 1\n'
    )
    assert code_lines(source) == 5
