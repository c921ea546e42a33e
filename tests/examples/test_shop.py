"""Tests for the shop example: an order is confirmed if it is in stock, and only its customer sees its status."""

from __future__ import annotations

import pytest

from cluster.errors import PermissionDenied
from cluster.examples.shop import Order, Page, Stock


@pytest.mark.slow
def test_an_order_takes_from_the_stock_and_appears_on_the_page_of_its_customer() -> None:
    tea = Stock.simulate(key="tea", by="shop@acme", left=3)
    page = tea.beside(Page, key="ann@acme", by="ann@acme")
    screen, other = page.visitor("ann@acme").watch(), page.visitor("bob@acme")
    for key, count in (("1", 2), ("2", 2), ("3", -1), ("4", 1)):
        tea.beside(Order, key=key, by="ann@acme", product="tea", count=count)
    tea.beside(Order, key="5", by="ann@acme", product="gold", count=1)
    assert screen.view["orders"] == {"1": "confirmed", "2": "sold out", "3": "sold out", "4": "confirmed", "5": "sold out"}
    assert tea.visitor("bob@acme").view() == {"left": 0}
    assert other.view() == {}


def test_only_orders_can_take_stock_and_appear_on_a_page() -> None:
    tea = Stock.simulate(key="tea", by="shop@acme", left=3)
    page = tea.beside(Page, key="ann@acme", by="ann@acme")
    with pytest.raises(PermissionDenied):
        tea.visitor("eve@acme").take(count=3)
    with pytest.raises(PermissionDenied):
        page.visitor("eve@acme").show(order="1", status="confirmed")
