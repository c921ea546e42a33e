"""Tests that a link shows no field that the deployed code of its source hides."""

from __future__ import annotations

from dataclasses import replace

import pytest

from cluster.documents.deploy.bundle import code_hash, from_source
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.execution.withheld_fields import WithheldFields
from cluster.foundation.session.operations import Consistency, Kind
from cluster.shard.model.code import link_filters
from tests.node.core.alarm_cluster import authored
from tests.node.core.world import failure_of

pytestmark = pytest.mark.slow

SOURCE = """
from moot import Aggregate, Command, Document, Principal, Record, anyone, field, link, measure, on, read

class Card(Record):
    @read.policy
    def is_holder(self, who: Principal) -> bool:
        return who.agent == self.name

    name: str
    pin: int = 0

class Person(Document, space="people", version=1):
    gate = anyone
    pin: int = field.private(4711)

    @read.export
    def card(self) -> list[Card]:
        return [Card("ann", self.pin)]

class Room(Document, space="rooms"):
    gate = anyone
    host = link(Person.card, key=lambda self: "ann")

    @read.view
    def cards(self) -> list[Card]:
        return self.host.get([])
"""
PRIVATE = SOURCE.replace("pin: int = 0", "pin: int = field.private(0)")
GUARDED = SOURCE.replace("pin: int = 0", "pin: int = field.visible(is_holder, 0)")
READS = (
    "\n    @read.view\n    def is_even(self) -> bool:\n        return all(card.pin % 2 == 0 for card in self.host.get([]))\n"
)
VISITS = """
    visits: int = field.public(0)

    @on.message
    def visit(self, ctx: Command) -> None:
        self.visits += 1
"""
INDEXED = """
    @read.export
    def guests(self) -> list[Card]:
        return self.host.get([])

class Rooms(Aggregate, source=Room.guests):
    gate = anyone
    rows = measure.index()
"""


def bundle(source, cls):
    code = from_source(source)
    return replace(code, entry=f"{code.entry}:{cls}").encode()


def started(rooms=SOURCE):
    world, client = authored("people", bundle(SOURCE, "Person"), shards=1)
    client.deploy("rooms", bundle(rooms, "Room"))
    client.result(Kind.CREATE, "ann", space="people")
    client.result(Kind.CREATE, "r", space="rooms")
    world.run(200)
    return world, client


def deploy(world, source, space="people", cls="Person"):
    world.client().deploy(space, bundle(source, cls))
    world.run(200)


def view(client, **more):
    return client.result(Kind.READ, "r", space="rooms", **more)


@pytest.mark.parametrize("consistency", [Consistency.LINEARIZABLE, Consistency.ANY])
def test_a_stored_copy_loses_a_field_when_the_source_hides_it_and_regains_it(consistency):
    world, client = started()
    assert view(client) == {"cards": [{"name": "ann", "pin": 4711}]}
    deploy(world, PRIVATE)
    for node in world.nodes:
        assert view(world.client(node), consistency=consistency) == {"cards": [{"name": "ann", "pin": 0}]}
    deploy(world, SOURCE + "# again")
    assert view(client) == {"cards": [{"name": "ann", "pin": 4711}]}


def test_a_copy_is_corrected_although_its_source_serves_nothing():
    world, client = started()
    hook = (
        "    @on.upgrade(since=1)\n    def convert(self, ctx: Command) -> None:\n        raise ValueError\n\n    @read.export"
    )
    deploy(world, PRIVATE.replace("version=1", "version=2").replace("    @read.export", hook))
    assert failure_of(client.insist(Kind.READ, "ann", space="people")).reason == "DOCUMENT_SUSPENDED"
    assert view(client) == {"cards": [{"name": "ann", "pin": 0}]}


def test_an_idle_source_exports_what_its_deployed_code_does():
    world, client = started()
    deploy(world, SOURCE.replace('[Card("ann", self.pin)]', "[]"))
    assert view(client) == {"cards": []}


def test_code_that_reads_a_withheld_field_fails_until_it_has_the_marker_too():
    world, client = started(SOURCE + READS)
    deploy(world, PRIVATE)
    assert view(client)["-errors"].keys() == {"cards", "is_even"}
    deploy(world, PRIVATE + READS, "rooms", "Room")
    view(client)
    world.run(200)
    assert view(client) == {"cards": [{"name": "ann"}], "is_even": False}


def test_an_index_of_linking_documents_loses_the_field():
    world, client = started(SOURCE + INDEXED)
    for source, pin in ((SOURCE, 4711), (PRIVATE, 0)):
        deploy(world, source)
        (row,) = client.result(Kind.QUERY, "", "Rooms.rows", {}, space="rooms")["rows"]
        assert row["value"] == [{"name": "ann", "pin": pin}]


def test_a_copy_is_decoded_once_however_often_its_document_is_used(monkeypatch):
    world, client = started(SOURCE + VISITS)
    deploy(world, PRIVATE)
    assert view(client)["cards"] == [{"name": "ann", "pin": 0}]
    monkeypatch.setattr(WithheldFields, "apply", lambda *_: pytest.fail("the copy was examined again"))
    client.result(Kind.SEND, "r", "visit", space="rooms")
    assert view(client)["visits"] == 1


def test_a_link_is_withheld_while_the_code_of_its_source_cannot_be_loaded(monkeypatch):
    world, client = started()
    unfit = code_hash(bundle(PRIVATE, "Person"))
    runnable = link_filters._runnable
    monkeypatch.setattr(link_filters, "_runnable", lambda programs, codes: runnable(programs, [*set(codes) - {unfit}]))
    deploy(world, PRIVATE)
    assert view(client)["-errors"].keys() == {"cards"}
    deploy(world, SOURCE + "# again")
    assert view(client) == {"cards": [{"name": "ann", "pin": 4711}]}


FULL = b'[{"name":"ann","pin":4711}]'
WITHOUT_PIN = b'[{"name":"ann"}]'
WITHHELD = b'{"-withheld":"pin"}'
ONLY_POLICY = SOURCE.partition("    @read.view")[0] + READS.replace("view", "policy").replace(
    "(self)", "(self, who: Principal)"
)
AS_DICT = SOURCE.replace("list[Card]", "list[dict[str, int]]").replace('Card("ann", self.pin)', "")
PAIRS = {
    # The code of the source and of the link, and the copy.
    "same record": (PRIVATE, PRIVATE + READS, FULL),
    "same policy": (GUARDED, "\n" + GUARDED, FULL),
    "stricter record": (GUARDED, PRIVATE, FULL),
    "only a policy reads it": (PRIVATE, ONLY_POLICY, FULL),
    "public here": (GUARDED, SOURCE, WITHOUT_PIN),
    "policy here": (PRIVATE, GUARDED, WITHOUT_PIN),
    "other policy": (GUARDED, GUARDED.replace("==", "!="), WITHOUT_PIN),
    "no default": (PRIVATE, SOURCE.replace("pin: int = 0", "pin: int"), WITHHELD),
    "no record": (PRIVATE, AS_DICT, WITHHELD),
}


@pytest.mark.parametrize("pair", PAIRS)
def test_a_field_is_withheld_only_if_the_link_would_show_it_to_more_viewers(pair):
    source, linking, expected = PAIRS[pair]
    load = BundleLoader().load
    withheld = load(bundle(linking, "Room")).link_filter({"people": [load(bundle(source, "Person"))]})
    copy = FULL if withheld is None else withheld.apply("people.card/ann", FULL)
    assert copy == expected
    assert withheld is None or withheld.apply("people.card/ann", copy) == copy
