"""Tests that shadow replay detects every kind of difference between old and new code."""

from __future__ import annotations

import base64
import json
import textwrap
from dataclasses import replace
from typing import Any

import msgspec
import pytest

from cluster.documents.deploy import bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.handlers.connections import connection_payload
from cluster.documents.handlers.outbox import DeliveryResult
from cluster.documents.runtime import DELETE_CHANNEL, SENT_CHANNEL, UPGRADE_CHANNEL, Code, Instance, Invocation
from cluster.errors import InvalidRequest
from cluster.foundation.session.claims import IDENTIFY_CHANNEL, encode_claims
from cluster.ids import DocumentId, Principal
from cluster.replay.shadow import DIFFERENCES_MAX, PastCommand, ShadowResult, shadow
from cluster.shard.model.document import LiveDocument

PLACE = DocumentId("tab", "one")
TIME = Principal("system:time", "moot")
ALICE, BOB = Principal("alice", "acme"), Principal("bob", "acme")
FIRST = """
from cluster import Command, Document, Principal, Refused, anyone, field, on, read

class Broke(Refused):
    "There is not enough."

class Tab(Document, version=1):
    gate = anyone
    owner: str = field.public("")
    left: int = field.public(10)
    paid: list[int] = field.private()

    @on.construct
    def open(self, ctx: Command) -> None:
        self.owner = str(ctx.sender)

    @on.message
    def pay(self, ctx: Command, cents: int) -> int:
        if cents > self.left:
            raise Broke()
        self.left -= cents
        self.paid.append(cents)
        return self.left

    @read.view
    def mine(self, who: Principal) -> bool:
        return str(who) == self.owner
"""


def program(source: str) -> DocumentProgram:
    return BundleLoader().load(bundle.from_source(textwrap.dedent(source), name="tab").encode())


BELL = """
from datetime import timedelta
from cluster import Command, Document, anyone, field, on

class Bell(Document, version=1):
    gate = anyone
    rung: int = field.public(0)

    @on.message
    def wind(self, ctx: Command, seconds: int) -> None:
        ctx.after(timedelta(seconds=seconds), self.ring, 1)

    @on.alarm
    def ring(self, ctx: Command, times: int) -> None:
        self.rung += times

    @on.delete
    def drop(self, ctx: Command) -> bool:
        return self.rung > 0
"""


BUSY = """
from cluster import Command, Document, anyone, field, on

class Busy(Document, version=1):
    gate = anyone
    n: int = field.public(0)

    @on.message
    def add(self, ctx: Command) -> int:
        self.n += 1
        return self.n
"""


class Lived:
    """A document, and its history as a node exports it."""

    def __init__(self, source: str = FIRST) -> None:
        self.code = program(source)
        self.programs = {self.code.code_hash: self.code}
        self.instance: Instance = self.code.new(PLACE)
        self.history: list[PastCommand] = []
        self._run("create", "", {}, ALICE)

    def pay(self, cents: int, who: Principal = ALICE) -> None:
        self._run("send", "pay", {"cents": cents}, who)

    def _run(self, kind: str, channel: str, arguments: dict[str, Any], who: Principal) -> None:
        payload = self.code.check(channel, json.dumps(arguments).encode())
        self.keep(kind, channel, payload, who, 1_000)

    def keep(self, kind: str, channel: str, payload: bytes, who: Principal, now_ms: int) -> None:
        index = len(self.history) + 1
        seed = index.to_bytes(32, "little")
        invocation = Invocation(DELETE_CHANNEL if kind == "delete" else channel, payload, who, now_ms, seed, index, 1)
        fires = kind in ("alarm", "sent", "connect", "disconnect")
        outcome = self.instance.fire(invocation) if fires else self.instance.run(invocation)
        code_hash = self.code.code_hash
        self.history.append(PastCommand(kind, channel, payload, who, now_ms, seed, 1, index, outcome.code.name, code_hash))

    def wind(self, seconds: int) -> None:
        self._run("send", "wind", {"seconds": seconds}, ALICE)

    def pass_time(self, now_ms: int) -> None:
        for due in self.instance.pending.due(now_ms, 10):
            self.keep("alarm", due.channel, due.payload, TIME, now_ms)

    def upgrade(self, source: str) -> None:
        index = len(self.history) + 1
        after = program(source)
        sender = Principal("upgrade", "moot")
        order = Invocation(UPGRADE_CHANNEL, b"{}", sender, 1_000, bytes(32), index)
        instance, outcome = after.upgrade(PLACE, self.instance.dump(), self.code, order)
        assert instance is not None
        self.code, self.instance = after, instance
        self.programs[after.code_hash] = after
        code = outcome.code.name
        self.history.append(
            PastCommand("upgrade", UPGRADE_CHANNEL, b"{}", sender, 1_000, bytes(32), 1, index, code, after.code_hash)
        )

    def forked(self) -> None:
        """A fork as `moot doc fork --to` logs it: a command with the state and the position of another document."""
        order = {
            "source": "tab/other",
            "position": [1, 7],
            "seen_by": "",
            "code": self.code.code_hash.hex(),
            "state": base64.b64encode(self.instance.dump()).decode(),
        }
        self._taken("fork", order, 1, 8)

    def thawed(self) -> None:
        """A thaw as `moot doc thaw` logs it: a command with a whole record, which begins a new epoch."""
        live = LiveDocument(PLACE)
        live.program, live.instance, live.code_hash = self.code, self.instance, self.code.code_hash
        live.epoch, live.index = 1, len(self.history)
        record = base64.b64encode(live.record()).decode()
        self._taken("thaw", {"node": "n1", "reason": "it is right", "epoch": 2, "record": record}, 2, live.index + 1)

    def _taken(self, kind: str, order: dict[str, Any], epoch: int, index: int) -> None:
        payload, operator = json.dumps(order).encode(), Principal("root", "acme")
        self.history.append(PastCommand(kind, "", payload, operator, 1_000, bytes(32), epoch, index, "OK", self.code.code_hash))

    def under(self, source: str) -> ShadowResult:
        return shadow(PLACE, self.history, self.programs, program(source))


def told(found: ShadowResult) -> list[tuple[str, str, str, str, str]]:
    return [(each.position, each.what, each.where, each.before, each.after) for each in found.differences]


def second(old: str, new: str) -> str:
    assert old in FIRST
    return FIRST.replace("version=1", "version=2").replace(old, new)


@pytest.fixture(name="lived")
def a_tab_that_was_used() -> Lived:
    lived = Lived()
    lived.pay(4)
    lived.pay(9, BOB)
    lived.pay(6)
    return lived


def test_equivalent_code_shows_no_differences(lived: Lived) -> None:
    found = lived.under(second("left -= cents", "left = self.left - cents"))
    assert (found.commands, told(found)) == (4, [])
    assert set(found.steps) == {"create", "pay"}


def test_a_different_outcome_is_reported_without_its_consequences(lived: Lived) -> None:
    lived.pay(0)
    found = told(lived.under(second("cents > self.left", "cents >= self.left > 0")))
    assert found == [("1.4", "outcome", "pay", "OK", "REFUSED")]


TILL = """
from decimal import Decimal
from cluster import Before, Command, Document, anyone, field, on

class Till(Document, version=1):
    gate = anyone
    total: int = field.private(0)

    @on.message
    def add(self, ctx: Command, cents: int) -> None:
        self.total += cents

    @on.message
    def count(self, ctx: Command) -> bool:
        return self.total > 0
"""
TILL_IN_EUROS = (
    TILL.replace("version=1", "version=2")
    .replace(
        "total: int = field.private(0)", "total: Decimal = field.private(Decimal(0))\n    notes: list[str] = field.private()"
    )
    .replace("cents: int", "amount: Decimal")
    .replace("+= cents", "+= amount")
    + """
    @on.upgrade(since=1)
    def in_euros(self, ctx: Command, before: Before) -> None:
        self.total = Decimal(before.total) / 100
"""
)


def test_the_state_is_what_the_document_will_have_though_the_new_code_refuses_its_messages() -> None:
    """What the refused messages did is not lost: the upgrade takes it over."""
    lived = Lived(TILL)
    lived._run("send", "add", {"cents": 250}, ALICE)
    lived._run("send", "count", {}, ALICE)
    assert told(lived.under(TILL_IN_EUROS)) == [
        ("1.2", "message", "add", "OK", "INVALID_PAYLOAD: add requires the parameter 'amount'"),
        ("1.3", "state", "total", "250", '"2.5"'),
    ]


def test_commands_after_an_upgrade_start_from_the_upgraded_state() -> None:
    lived = Lived(TILL)
    lived._run("send", "add", {"cents": 250}, ALICE)
    lived.upgrade(TILL_IN_EUROS)
    lived._run("send", "add", {"amount": 1}, ALICE)
    third = TILL_IN_EUROS.replace("version=2", "version=3").replace("+= amount", "+= 2 * amount")
    assert told(lived.under(third)) == [("1.4", "effect", "total", '"3.5"', '"4.5"')]


def test_a_creation_of_a_document_that_exists_changes_nothing(lived: Lived) -> None:
    lived.history.append(replace(lived.history[0], index=5, code="REJECTED"))
    assert not told(lived.under(second("", "")))


def test_a_different_answer_is_reported(lived: Lived) -> None:
    found = told(lived.under(second("return self.left\n", "return cents\n")))
    assert found == [("1.2", "answer", "pay", "6", "4"), ("1.4", "answer", "pay", "0", "6")]


def test_messages_that_the_new_code_refuses_are_reported(lived: Lived) -> None:
    found = told(
        lived.under(second("cents: int", "cents: str").replace("cents > self.left", "False").replace("int(cents)", "1"))
    )
    assert [row[1] for row in found if row[0] == "1.2"] == ["message"]
    assert "INVALID_PAYLOAD" in found[0][4]


def test_views_are_compared_for_all_senders(lived: Lived) -> None:
    found = told(lived.under(second("return str(who) == self.owner", "return True")))
    assert found == [("1.4", "view", "mine for bob@acme", "false", "true")]


def test_a_field_that_becomes_visible_is_reported(lived: Lived) -> None:
    found = told(lived.under(second("paid: list[int] = field.private()", "paid: list[int] = field.public()")))
    assert ("1.4", "view", "paid for bob@acme", "", "[4,6]") in found


def test_an_upgrade_that_fails_is_reported(lived: Lived) -> None:
    found = told(lived.under(second('owner: str = field.public("")', "owner: str = field.public('')\n    due: int")))
    assert [row[1] for row in found if row[1] in ("upgrade", "outcome")] == ["outcome", "upgrade"]
    assert "field due is new and has no default" in found[-1][4]


def test_channels_that_cost_much_more_are_reported(lived: Lived) -> None:
    found = told(lived.under(second("self.paid.append(cents)", "self.paid.append(sum(1 for _ in range(9_000)) * 0 + cents)")))
    assert [(row[1], row[2]) for row in found] == [("steps", "pay")]


@pytest.mark.slow
def test_a_difference_in_every_command_hides_no_other_one() -> None:
    lived = Lived(BUSY)
    for _ in range(DIFFERENCES_MAX + 20):
        lived._run("send", "add", {}, ALICE)
    worse = "        if self.n > 110:\n            raise ValueError\n        return -self.n - 0 * sum(1 for _ in range(2_000))"
    found = lived.under(BUSY.replace("version=1", "version=2").replace("        return self.n", worse))
    assert found.counts == {"answer": 110, "outcome": 10, "steps": 1}
    assert len(found.differences) == DIFFERENCES_MAX
    assert [each.position for each in found.differences[:10]] == [f"1.{index}" for index in range(112, 122)]
    assert {each.what for each in found.differences} == set(found.counts)


def test_changes_from_an_earlier_upgrade_are_not_reported(lived: Lived) -> None:
    """Else `moot space deploy --check` finds differences for code that is deployed already."""
    newer = second("return self.left\n", "return cents\n").replace("cents: int", "amount: int").replace("cents", "amount")
    lived.upgrade(newer)
    lived._run("send", "pay", {"amount": 0}, ALICE)
    assert not told(lived.under(newer))
    third = newer.replace("version=2", "version=3")
    assert not told(lived.under(third))
    found = told(lived.under(third.replace("return amount", "return amount + 1")))
    assert found == [("1.6", "answer", "pay", "0", "1")]


def test_a_history_without_its_beginning_cannot_be_compared(lived: Lived) -> None:
    with pytest.raises(InvalidRequest, match="does not reach back"):
        shadow(PLACE, lived.history[1:], lived.programs, lived.code)


@pytest.mark.parametrize("taken", ["forked", "thawed"])
def test_a_history_that_an_operator_began_with_a_state_is_compared_from_there(lived: Lived, taken: str) -> None:
    """Commands before a thaw ran on replicas that differ. Commands before a fork belong to another document."""
    getattr(lived, taken)()
    assert not told(lived.under(second("", "")))
    lived.pay(0)
    at = f"{lived.history[-1].epoch}.{lived.history[-1].index}"
    found = told(lived.under(second("self.left -= cents", "self.left -= cents + 5")))
    assert (at, "answer", "pay", "0", "-5") in found
    assert {position for position, *_ in found} == {at}


def test_a_thawed_or_forked_state_that_cannot_be_upgraded_is_reported(lived: Lived) -> None:
    lived.forked()
    found = told(lived.under(second('owner: str = field.public("")', "owner: str = field.public('')\n    due: int")))
    assert [row[:2] for row in found] == [("1.8", "upgrade")]


def test_the_document_is_not_changed(lived: Lived) -> None:
    before = lived.instance.dump()
    lived.under(second("left -= cents", "left -= 2 * cents"))
    assert lived.instance.dump() == before
    assert lived.history[-1].code == Code.OK.name


def test_alarms_run_with_both_code_versions() -> None:
    lived = Lived(BELL)
    lived.wind(seconds=5)
    lived.pass_time(7_000)
    assert told(lived.under(BELL.replace("version=1", "version=2"))) == []
    found = told(lived.under(BELL.replace("version=1", "version=2").replace("seconds=seconds", "seconds=2 * seconds")))
    assert found[0] == ("1.3", "effect", "an alarm", "fired", "is not due")
    found = told(lived.under(BELL.replace("version=1", "version=2").replace("+= times", "+= 2 * times")))
    assert ("1.3", "effect", "rung", "1", "2") in found


def test_code_that_sends_nothing_any_more_refuses_no_message() -> None:
    hear = "\n    @on.message\n    def hear(self, ctx: Command, seconds: int) -> None:\n        self.rung = seconds\n"
    lived = Lived(
        BELL.replace("ctx.after(timedelta(seconds=seconds), self.ring, 1)", 'ctx.send(Bell.hear, "b", seconds)') + hear
    )
    lived.wind(seconds=5)
    outbox = lived.instance.outbox
    assert outbox is not None
    (item,) = outbox.all()
    lived.keep("sent", SENT_CHANNEL, msgspec.json.encode(DeliveryResult(item.id, Code.OK)), TIME, 2_000)
    found = told(lived.under((BELL + hear).replace("version=1", "version=2")))
    assert found == [("1.3", "effect", "a message to another document", "was sent", "is not sent")]


def test_both_code_versions_evaluate_a_deletion_which_ends_the_comparison() -> None:
    lived = Lived(BELL)
    lived.keep("delete", "", b"{}", ALICE, 1_000)
    lived.wind(seconds=5)
    lived.pass_time(7_000)
    lived.keep("delete", "", b"{}", ALICE, 8_000)
    assert told(lived.under(BELL.replace("version=1", "version=2"))) == []
    found = told(lived.under(BELL.replace("version=1", "version=2").replace("self.rung > 0", "True")))
    assert [row[:3] for row in found] == [("1.2", "outcome", "delete")]


DOOR = """
from cluster import Command, Document, anyone, field, on

class Door(Document, version=1):
    gate = anyone
    here: list[str] = field.public()
    came: int = field.public(0)

    @on.connect
    def arrive(self, ctx: Command) -> None:
        self.here.append(ctx.cause)
        self.came += 1

    @on.disconnect
    def leave(self, ctx: Command) -> None:
        self.here.remove(ctx.cause)
"""


def test_the_system_principal_is_not_a_viewer() -> None:
    lived = Lived(BELL)
    lived.wind(60)
    lived.pass_time(70_000)
    found = told(lived.under(BELL.replace("rung: int = field.public(0)", "rung: int = field.private(0)")))
    assert [row[2] for row in found if row[1] == "view"] == ["rung for alice@acme"]


def test_connections_are_replayed_with_both_code_versions() -> None:
    lived = Lived(DOOR)
    for kind, connection in (("connect", "bob@acme#1"), ("connect", "bob@acme#2"), ("disconnect", "bob@acme#1")):
        lived.keep(kind, f"-{kind}", connection_payload(connection), BOB, 1_000)
    other = DOOR.replace("version=1", "version=2")
    assert told(lived.under(other)) == []
    twice = lived.under(other.replace("self.came += 1", "self.came += 2"))
    assert ("effect", "came", "2", "4") in [each[1:] for each in told(twice)]
    deaf = lived.under(other.replace("    @on.connect\n", "").replace("    @on.disconnect\n", ""))
    assert {each[1] for each in told(deaf)} == {"effect"}, "nobody is told; what the state then lacks is"


TOTALS = """
from cluster import Aggregate, Document, anyone, measure, read

class Book(Document, version=1):
    gate = anyone

    @read.export
    def pages(self) -> int:
        return 100

class Library(Aggregate, source=Book.pages):
    gate = anyone
    books = measure.count()
"""


def test_a_changed_contribution_to_an_aggregate_is_reported() -> None:
    assert told(Lived(TOTALS).under(TOTALS.replace("100", "200"))) == [("1.1", "aggregate", "pages", "100", "200")]


LOBBY = """
from moot import Command, Document, Identity, anyone, field, on

class Lobby(Document, version=1):
    gate = anyone
    logins: int = field.private(0)

    @on.identify
    def identified(self, ctx: Command, user: Identity) -> None:
        self.logins += 1
"""


def test_claims_that_were_accepted_before_a_history_begins_are_skipped_by_both_code_versions() -> None:
    lived = Lived(LOBBY)
    claims = encode_claims("", [], 1_000, 9_000)
    lived.keep("send", IDENTIFY_CHANNEL, claims, ALICE, 1_000)
    lived.thawed()
    for who in (ALICE, BOB):
        lived.keep("send", IDENTIFY_CHANNEL, claims, who, 1_000)
    other = LOBBY.replace("version=1", "version=2")
    assert told(lived.under(other)) == []
    assert [each[1:] for each in told(lived.under(other.replace("+= 1", "+= 2")))] == [("effect", "logins", "2", "3")]
