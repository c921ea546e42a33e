"""Tests for the inventory example: an item is always in exactly one place, whatever the outcome of a transfer."""

from __future__ import annotations

import pytest

from cluster.errors import PermissionDenied
from cluster.examples.inventory import ROOM, Inventory, NotHere
from cluster.simulate import Simulation


@pytest.fixture(name="ann")
def made_inventory() -> Simulation:
    return Inventory.simulate(key="ann", by="ann@acme", things=["sword", "bow"])


def things(inventory: Simulation) -> list[str]:
    view = inventory.visitor("eve@acme").view()
    assert view["escrow"] == {}
    things: list[str] = view["things"]
    return things


def test_an_item_moves_to_another_inventory(ann: Simulation) -> None:
    bob = ann.beside(Inventory, key="bob", by="bob@acme")
    ann.visitor("ann@acme").give(thing="sword", to="bob")
    assert (things(ann), things(bob)) == (["bow"], ["sword"])
    with pytest.raises(NotHere):
        ann.visitor("ann@acme").give(thing="sword", to="bob")


def test_an_item_returns_if_the_target_is_full_or_missing(ann: Simulation) -> None:
    full = ann.beside(Inventory, key="full", by="bob@acme", things=["stone"] * ROOM)
    ann.visitor("ann@acme").give(thing="sword", to="full")
    ann.visitor("ann@acme").give(thing="bow", to="nobody")
    assert (things(ann), len(things(full))) == (["sword", "bow"], ROOM)


def test_players_cannot_create_items_or_give_away_those_of_others(ann: Simulation) -> None:
    for message in ({"thing": "crown"}, {"thing": "sword", "to": "eve"}):
        with pytest.raises(PermissionDenied):
            ann.visitor("eve@acme").send("give" if "to" in message else "take", message)
