"""Tests that a runaway read fails closed, reports the author's line, and is quarantined for a while.

Commands are not affected.
"""

import json

import pytest

from cluster.documents.quarantine import PAUSE_MS
from cluster.documents.runaways import Runaway, unguarded
from cluster.documents.runtime import LINK_CHANNEL
from cluster.errors import BudgetExceeded, InvalidBundle
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import Stage, loaded
from tests.documents.interrupts import hosting

host = pytest.fixture(hosting)

ROOM = """
from cluster import Aggregate, Command, Document, Event, Principal, Record, Table, field, link, measure, on, read

def slow(place: str, bug: str) -> bool:
    if place == bug:
        print("runs away")
    return True

class Odd(Exception):
    def __str__(self) -> str:
        return str(slow("", ""))

class Rang(Event):
    times: int

class Row(Record):
    number: int

class Card(Record):
    bug: str

    @read.policy
    def may_turn(self, who: Principal) -> bool:
        return slow("record", self.bug)

    rank: int = field.visible(may_turn, 7)

class Room(Document):
    bug: str = field.private("")

    @read.gate
    def gate(self, who: Principal) -> bool:
        return who.agent == "alice" or slow("gate", self.bug)

    @read.listing
    def listing(self, who: Principal) -> bool:
        return slow("", "")

    @read.policy
    def may_read(self, who: Principal) -> bool:
        return slow("field", self.bug)

    @read.policy
    def may_see(self, row: Row, who: Principal) -> bool:
        return slow("row", self.bug)

    @read.policy
    def may_hear(self, event: Rang, who: Principal) -> bool:
        return slow("event", self.bug)

    secret: int = field.visible(may_read, 1)
    rows: Table[Row] = field.visible(may_see)
    cards: list[Card] = field.public()

    @read.view
    def best(self) -> bool:
        if self.bug == "text":
            raise Odd
        return slow("view", self.bug)

    @read.export
    def size(self) -> int:
        return int(slow("export", self.bug))

    @read.http("/page")
    def page(self) -> bool:
        return slow("http", self.bug)

    other = link(size, key=lambda self: str(slow("link", self.bug)))

    @on.message
    def plant(self, ctx: Command, bug: str) -> None:
        self.bug = bug
        self.rows.put(Row(1))
        self.cards = [Card(bug), Card(bug)]
        ctx.emit(Rang(1), to=self.may_hear)

class Rooms(Aggregate, source=Room.size):
    rooms = measure.count()

    @read.gate
    def gate(self, who: Principal) -> bool:
        return slow("", "")
"""
ANN, BOB = Principal("ann", "acme"), Principal("bob", "acme")


def answers_page(stage, who):
    try:
        return bool(stage.instance.respond(who, b'{"method":"GET","path":"/page"}'))
    except BudgetExceeded as error:
        return error.details["limit"] != "time"


def shows(member, *, listed=True):
    def is_shown(stage, who):
        view = json.loads(stage.instance.view(who))
        assert list(view.get("-errors", ())) == ([member] if listed and member not in view else [])
        return member in view

    return is_shown


READS = {
    "gate": lambda stage, who: stage.instance.admits(who),
    "field": shows("secret", listed=False),
    "row": shows("rows"),
    "record": shows("cards"),
    "view": shows("best"),
    "event": lambda stage, who: stage.planted.emitted[0].admits(who),
    "export": lambda stage, who: stage.instance.shown() != b"{}",
    "link": lambda stage, who: bool(stage.instance.links.wanted),
    "http": answers_page,
    "listing": lambda stage, who: stage.program.lists_to(who),
    "aggregate": lambda stage, who: stage.program.aggregates["Rooms"].admits(who),
}


def room(bug):
    stage = Stage(ROOM)
    stage.create()
    stage.planted = stage.run("plant", bug=bug)
    return stage


@pytest.mark.parametrize("bug", READS)
def test_a_runaway_read_fails_closed_once_for_all_viewers_and_changes(host, bug):
    stage, succeeds = room(bug), READS[bug]
    for who in (ANN, BOB):
        assert not succeeds(stage, who)
        stage.answer("plant", bug=bug)
    assert not succeeds(stage, ANN)
    assert (host.interrupts, [where for _, where, _ in host.reports]) == (1, ["document.py:6"])
    if bug not in ("listing", "aggregate"):  # they belong to no document
        [failure] = stage.instance.read_failures()
        assert 'document.py:6\n    print("runs away")' in failure.error
    host.time_ms, host.is_armed = PAUSE_MS, False
    assert succeeds(stage, ANN), "the failure is not cached, although the state is the same"


def test_the_pause_doubles_and_survives_eviction_but_spares_other_documents_and_new_code(host):
    stage = room("view")
    state = stage.instance.dump()

    def has_view(program, key):
        return "best" in json.loads(program.load(DocumentId("stage", key), state).view(ANN))

    for host.time_ms in (0, PAUSE_MS - 1, PAUSE_MS, 3 * PAUSE_MS - 1):
        assert not has_view(stage.program, "one")
    assert [pause_ms for _, _, pause_ms in host.reports] == [PAUSE_MS, 2 * PAUSE_MS]
    host.is_armed = False
    assert (has_view(stage.program, "two"), has_view(loaded(ROOM + "# new"), "one")) == (True, True)


def test_an_export_is_guarded_even_within_a_command_that_must_finish(host):
    stage = room("export")
    with unguarded():
        assert stage.instance.shown() == b"{}"


def test_the_str_of_an_error_may_be_the_runaway(host):
    stage = room("text")
    for _ in range(2):
        assert not READS["view"](stage, ANN)
        stage.answer("plant", bug="text")
    assert host.interrupts == 1


def test_a_command_that_needs_the_links_is_interrupted_and_ignores_the_quarantine(host):
    stage = room("link")
    update = b'{"link":".size/True","epoch":1,"index":1,"hops":0,"present":true,"value":1}'
    assert not stage.instance.links.lacks(update)
    with pytest.raises(Runaway):
        stage.instance.expect(LINK_CHANNEL, update, ANN, 0)
    host.is_armed = False
    stage.instance.expect(LINK_CHANNEL, update, ANN, 0)


def test_an_index_depends_on_the_stored_copies_while_the_keys_of_the_links_are_unknown(host):
    export = "@read.export\n    def twin(self) -> int:\n        return self.other.get(0)\n\n    @on.message"
    stage = Stage(ROOM.replace("@on.message", export).replace("source=Room.size", "source=Room.twin"))
    stage.create()
    update = b'{"link":".size/True","epoch":1,"index":1,"hops":0,"present":true,"value":1}'
    stage.fire(LINK_CHANNEL, update, Principal("documents", "moot"))
    host.is_armed = False
    stage.run("plant", bug="link")

    host.is_armed = True
    links = stage.program.load(DocumentId("stage", "one"), stage.instance.dump()).links
    assert not links.wanted
    assert links.counted() == {".size/True": b"1"}


def test_a_runaway_module_is_refused_at_deployment(host):
    with pytest.raises(InvalidBundle, match="time limit"):
        loaded(ROOM + "READY = slow('', '')\n")
