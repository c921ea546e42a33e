"""Tests that an operation in the simulator for authors depends only on the links that it can read."""

from __future__ import annotations

import sys
from contextlib import suppress
from datetime import timedelta

import msgspec
import pytest

from cluster.documents.runtime import HTTP_CHANNEL
from cluster.errors import BudgetExceeded, Unavailable
from cluster.foundation.session.operations import Kind, Operation
from cluster.simulate import Settings, load
from tests.stored_bundles import simulate_stored

SOURCE = """
from moot import Command, Document, Maybe, anyone, field, link, on, read

class Menu(Document, space="menus"):
    gate = anyone
    dish: str = field.public("soup")

    @on.message
    def cook(self, ctx: Command, dish: str) -> None:
        self.dish = dish

    @read.export
    def today(self) -> str:
        return self.dish

class Booth(Document, space="booths"):
    gate = anyone
    remarks: list[str] = field.public()
    dish = link(Menu.today, key=lambda self: "document")

    @read.view
    def board(self) -> str:
        return self.dish.get("")

    @on.message
    def remark(self, ctx: Command, text: str) -> None:
        self.remarks.append(text)

    @on.message
    def order(self, ctx: Command) -> str:
        return self.dish.get("")

    @read.http("/dish")
    def page(self) -> str:
        return self.dish.get("")

    @on.http("/dish")
    def post_order(self, ctx: Command) -> str:
        return self.dish.get("")

    @on.http("/bell")
    def ring(self, ctx: Command) -> None:
        pass
"""


@pytest.fixture
def restaurant(tmp_path):
    (tmp_path / "restaurant.py").write_text(SOURCE)
    cls = load(f"{tmp_path}/restaurant.py:Booth")
    booth = cls.simulate(settings=Settings(state_bytes_max=2_000))
    return booth, booth.beside(sys.modules[cls.__module__].Menu)


def test_only_the_operations_that_read_a_link_fail_while_its_source_is_unreachable(restaurant):
    booth, menu = restaurant
    guest = booth.visitor("ann@acme")
    screen = guest.watch()
    booth.part(menu)
    booth.advance(timedelta(seconds=2))
    guest.remark(text="slow")
    guest.http.post("/bell")
    assert guest.view() == screen.view == {"remarks": ["slow"], "board": "soup"}
    for operation in (guest.order, lambda: guest.http.get("/dish"), lambda: guest.http.post("/dish")):
        with pytest.raises(Unavailable):
            operation()
    booth.join()
    assert guest.order() == "soup"


def test_each_request_of_a_batch_depends_on_the_links_of_its_own_route(restaurant):
    booth, menu = restaurant
    booth.part(menu)
    booth.advance(timedelta(seconds=2))
    replies = []
    payloads = [msgspec.json.encode({"method": "POST", "path": path}) for path in ("/bell", "/dish")]
    batch = [Operation(id, Kind.SEND, *booth.document, "ann@acme", HTTP_CHANNEL, each) for id, each in enumerate(payloads, 1)]
    booth.node.submit(booth.node.open_stream(replies.extend), batch, [])
    booth.settle()
    assert {each.id: each.failure and each.failure.reason for each in replies} == {1: None, 2: Unavailable.reason}


def test_a_full_document_of_format_4_stores_a_link_update(request, monkeypatch):
    simulate_stored(monkeypatch, 4)
    booth, menu = request.getfixturevalue("restaurant")
    guest = booth.visitor("ann@acme")
    for size in (200, 20, 1):
        with suppress(BudgetExceeded):
            while True:
                guest.remark(text="x" * size)
    menu.visitor("cook@acme").cook(dish="stew " * 20)
    assert guest.order() == "stew " * 20
