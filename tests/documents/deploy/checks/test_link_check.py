"""Tests that operators are warned before a deployment that would break links."""

from __future__ import annotations

import pytest

from cluster.documents.deploy.checks.link_check import broken_links, may_link, sources_of
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.runtime import Program
from tests.documents.conftest import loaded
from tests.node.core.roles import help_desk

SOURCE = """
from cluster import Document, Record, anyone, link, links, read

class Card(Record):
    name: str
    age: int = 3

class Person(Document, space="people"):
    gate = anyone

    @read.export
    def card(self) -> Card:
        return Card("Ann")

class Room(Document):
    gate = anyone
    host = link(Person.card, key=lambda self: "ann")
    guests = links(Person.card, keys=lambda self: ["bob"])
"""


def program(entry: str, *changed: str) -> Program:
    """The code of a class, with a text replaced by another."""
    return loaded(SOURCE.replace(*changed) if changed else SOURCE, entry=f"document:{entry}")


@pytest.mark.parametrize(
    ("changed", "why"),
    [
        (("card", "shown"), "people does not export card"),
        (("name: str", "name: int"), "Card.name: it is int in people and str in rooms"),
        (("name: str", "full: str"), "Card.name is required in rooms but missing in people"),
    ],
)
def test_both_links_to_an_incompatible_export_are_reported_from_either_side(changed: tuple[str, str], why: str) -> None:
    source = program("Person", *changed)
    for deployed in ("people", "rooms"):
        found = broken_links(deployed, {"rooms": program("Room"), "people": source})
        assert [(each.space, each.link, each.export) for each in found] == [
            ("rooms", "host", "people.card"),
            ("rooms", "guests", "people.card"),
        ]
        assert {each.why for each in found} == {why}


def test_compatible_and_unrelated_links_are_not_reported() -> None:
    for other in ("", "    age: int = 3\n    title: str = ''\n", "    size: int = 3\n", "    age: int = 3\n    title: str\n"):
        people = program("Person", "    age: int = 3\n", other)
        assert broken_links("people", {"rooms": program("Room"), "people": people}) == [], other
    assert broken_links("chat", {"rooms": program("Room"), "chat": program("Person")}) == []


@pytest.mark.parametrize(
    ("changed", "whys"),
    [
        (("", ""), []),
        (('shared_with="tickets"', 'shared_with="ticket"'), ["orgs does not share is_agent with tickets"]),
        (("def is_agent", "def is_staff"), ["orgs has no policy is_agent"]),
    ],
)
def test_a_role_is_checked_against_the_deployed_policy(changed: tuple[str, str], whys: list[str]) -> None:
    source = help_desk.SOURCE.partition("class Ticket")[0].replace(*changed, 1)
    bundles = {"orgs": help_desk.code_of("Organization", source), "tickets": help_desk.code_of("Ticket")}
    programs = {space: BundleLoader().load(bundle) for space, bundle in bundles.items()}
    assert may_link(bundles["tickets"])
    assert sources_of("tickets", programs["tickets"]) == {"orgs"}
    for deployed in programs:
        assert [each.why for each in broken_links(deployed, programs)] == whys


def test_a_link_to_a_space_that_is_not_deployed_is_reported() -> None:
    assert {each.why for each in broken_links("rooms", {"rooms": program("Room")})} == {"space people is not deployed yet"}
