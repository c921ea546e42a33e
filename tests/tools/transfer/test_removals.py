"""Tests that no fork, restore or import undoes a removal without consent, and that consent covers exactly what it names."""

import io
import json
import math
from functools import partial
from itertools import count
from random import Random

import msgspec
import pytest

from chaos.sim.admin_calls import call_admin
from cluster.documents.deploy.bundle import from_source
from cluster.documents.execution import readmission
from cluster.documents.execution.copied_state import alarms_in
from cluster.documents.handlers.outbox import Delivery
from cluster.documents.runtime import LOST
from cluster.errors import ConsentRequired, InvalidRequest
from cluster.foundation.consent import EffectKind
from cluster.foundation.session.operations import Consistency, Kind, Operation
from cluster.ids import DocumentId
from cluster.node.admin.spaces import removals
from cluster.shard.model import purge_summary
from cluster.shard.model.document import FREEZE_AFTER_DIVERGENCE
from cluster.shard.proposals.alarms import Alarms
from cluster.shard.reads import export_pages
from cluster.simulate.node import SimulatedNode
from cluster.tools.transfer.calls import Consents, Report
from cluster.tools.transfer.export_file import verify
from cluster.tools.transfer.exporting import export_space
from cluster.tools.transfer.importing import import_export
from cluster.tools.transfer.restoring import Restorer, current_snapshot
from cluster.tools.transfer.row_import import RowOptions, import_rows
from tests.cli.stub_cluster import returning
from tests.seeds import seeds

BUNDLE = from_source("""
from datetime import timedelta
from moot import Command, Document, OrderedSet, Principal, Record, Table, field, on, read

class Note(Record):
    reader: Principal

class Club(Document):
    name: str = field.public("")
    members: OrderedSet[Principal] = field.private()
    banned: OrderedSet[Principal] = field.private()
    hosts: OrderedSet[Principal] = field.private()
    is_open: bool = field.private(False)
    farewells: int = field.public(0)

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who.agent == "boss" or (who not in self.banned and (self.is_open or who in self.members))

    @read.policy
    def is_host(self, who: Principal) -> bool:
        return who in self.hosts

    @read.policy
    def may_read(self, note: Note, who: Principal) -> bool:
        return who == note.reader and who not in self.muted

    muted: OrderedSet[Principal] = field.private()
    notes: Table[Note] = field.visible(may_read)

    @on.construct
    def found(self, ctx: Command, name: str = "") -> None:
        self.name = name

    @on.message
    def change(self, ctx: Command, how: str, who: Principal) -> None:
        if how in ("invite", "day pass", "visit"):
            self.members.add(who)
        if how == "day pass":
            ctx.after(timedelta(minutes=1), self.end_pass, who)
        elif how == "visit":
            ctx.start(self.stay, who)
        elif how == "remove":
            self.members.discard(who)
        elif how == "ban":
            self.banned.add(who)
        elif how == "promote":
            self.hosts.add(who)
        elif how == "demote":
            self.hosts.discard(who)
        elif how == "note":
            self.notes.put(Note(who))
        elif how == "reassign":
            for note in self.notes.latest(9):
                note.reader = ctx.sender
        elif how == "mute":
            self.muted.add(who)
        elif how in ("open", "close"):
            self.is_open = how == "open"

    @on.alarm
    def end_pass(self, ctx: Command, who: Principal) -> None:
        self.members.discard(who)
        if who.agent == "polite":
            ctx.send(Club.wave, "lobby")

    async def stay(self, ctx: Command, who: Principal) -> None:
        await ctx.sleep(timedelta(minutes=1))
        self.members.discard(who)

    @on.message
    def wave(self, ctx: Command) -> None:
        self.farewells += 1

    @on.message
    def forget_name(self, ctx: Command) -> str:
        name = self.name
        self.name = ""
        return name

    @on.delete
    def dissolve(self, ctx: Command) -> bool:
        return True
""").encode()
A, B = DocumentId("club", "a"), DocumentId("club", "b")
BOSS, EVE = "boss@acme", "eve@acme"
USERS = (EVE, "fay@acme", "gus@acme")
CHANGES = ("invite", "day pass", "visit", "remove", "ban", "open", "close")
MINUTE_MS = 60_000
DAY_MS = 24 * 60 * MINUTE_MS


class Cluster:
    """One node in memory, with the document `A`."""

    def __init__(self):
        self.node = SimulatedNode(1, 1_000_000, None)
        self.node.deploy("club", BUNDLE)
        self.admin = partial(call_admin, self.node.core, self.ask, None)
        self.consents = Consents()
        self.call(Kind.CREATE)

    async def ask(self, operation, timeout_ms=0):
        return self.node.exchange(operation)

    def restart(self):
        self.node.restart()
        self.admin = partial(call_admin, self.node.core, self.ask, None)

    def call(self, kind, channel="", target=A, **payload):
        reply = self.node.exchange(Operation(1, kind, *target, BOSS, channel, json.dumps(payload).encode() if payload else b""))
        assert reply.failure is None, reply.failure
        return reply.payload

    def change(self, how, who=EVE):
        self.call(Kind.SEND, "change", how=how, who=who)

    def admitted(self, target):
        return {who for who in USERS if self.node.exchange(Operation(1, Kind.READ, *target, who)).failure is None}

    def exists(self, target=A):
        return self.node.exchange(Operation(1, Kind.READ, *target, BOSS)).failure is None

    def wait(self, duration_ms):
        until_ms = self.node.now_ms + duration_ms
        while self.node.now_ms < until_ms:
            self.node.pass_time(until_ms)
            self.node.run()

    def remove(self, how, target=A):
        if how == "deleted":
            self.call(Kind.DELETE, target=target)
        else:
            self.call(Kind.ERASE, target=target, reason="on request", history=how == "history erased")
        if how == "purged":
            self.wait(DAY_MS + 30 * MINUTE_MS)
            assert not self.node.document(target).epoch

    async def snapshot(self):
        return await current_snapshot(self.admin, A)

    async def put_back(self, target, snapshot, **options):
        restorer = Restorer(self.admin, "test", wall_s=lambda: self.node.now_ms / 1000, consents=self.consents, **options)
        return await restorer.put_back(target, snapshot)

    async def refused_effects(self, target, snapshot, **options):
        with pytest.raises(ConsentRequired):
            await self.put_back(target, snapshot, **options)
        return self.consents.wanted[str(target)].effects

    async def export(self):
        await export_space(self.admin, "club", out := io.BytesIO(), Report(pytest.fail))
        return io.StringIO(out.getvalue().decode())

    async def take(self, export, space="club"):
        report = Report(pytest.fail, consents=self.consents)
        await import_export(self.admin, space, export, verify(export), report)
        return report

    async def take_rows(self, text):
        problems = []
        report = Report(problems.append, consents=self.consents)
        await import_rows(self.admin, "club", io.StringIO(text), RowOptions(), report)
        return report, problems

    def wanted_kinds(self):
        return {document: {each.kind for each in plan.effects} for document, plan in self.consents.wanted.items()}


@pytest.fixture
def club():
    return Cluster()


@pytest.mark.parametrize("seed", seeds(range(4)))
async def test_going_back_admits_nobody_again_or_for_longer_unless_the_plan_says_so(seed):
    random = Random(seed)
    for _ in range(8):
        club, original = Cluster(), Cluster()
        for how, who in [(random.choice(CHANGES), random.choice(USERS)) for _ in range(random.randint(1, 3))]:
            club.change(how, who)
            original.change(how, who)
        snapshot = await club.snapshot()
        for _ in range(random.randint(0, 2)):
            club.change(random.choice(("remove", "ban", "close")), random.choice(USERS))
        waited_ms = random.choice((0, 2 * MINUTE_MS))
        club.wait(waited_ms)
        original.wait(waited_ms)
        target, before, with_alarms = random.choice((A, B)), club.admitted(A), random.random() < 0.7

        try:
            await club.put_back(target, snapshot, with_alarms=with_alarms)
        except InvalidRequest:
            assert alarms_in(snapshot.state)
            assert not with_alarms
        except ConsentRequired:
            said = " ".join(each.text for each in club.consents.wanted[str(target)].effects)
            assert (club.admitted(A), club.exists(B)) == (before, False)
            club.consents.accept([str(target)])
            await club.put_back(target, snapshot, with_alarms=with_alarms)
            regained = club.admitted(target) - before
            assert all(who in said or "again: anyone" in said for who in regained)
            assert {who for who in USERS if who in said} <= regained
        else:
            assert club.admitted(target) <= before
            for each in (club, original):
                each.wait(2 * MINUTE_MS)
            assert club.admitted(target) <= original.admitted(A), "every pass has ended"


@pytest.mark.parametrize(
    ("earlier", "later", "text"),
    [
        (["invite"], "remove", f"the gate admits again: {EVE}"),
        (["open"], "ban", f"the gate admits again: {EVE}"),
        (["open"], "close", "the gate admits again: anyone"),
        (["invite", "promote"], "demote", f"a policy admits again: {EVE}"),
        (["invite", "note"], "reassign", f"a policy admits again: {EVE}"),
        (["invite", "note"], "mute", f"a policy admits again: {EVE}"),
    ],
)
@pytest.mark.parametrize("target", [A, B], ids=["restore", "fork"])
async def test_a_plan_names_those_who_regain_access(club, earlier, later, text, target):
    for how in earlier:
        club.change(how)
    snapshot = await club.snapshot()
    club.change(later)
    assert await club.refused_effects(target, snapshot) == ((EffectKind.ACCESS, text),)


async def test_consent_does_not_cover_a_user_who_was_removed_after_it(club):
    for who in USERS:
        club.change("invite", who)
    snapshot = await club.snapshot()
    club.change("remove", USERS[0])
    await club.refused_effects(A, snapshot)
    club.consents.accept([str(A)])
    club.change("remove", USERS[1])
    await club.refused_effects(A, snapshot)
    assert club.admitted(A) == {USERS[2]}


async def test_a_check_that_runs_out_of_steps_needs_consent(club, monkeypatch):
    monkeypatch.setattr(readmission, "STEPS_MAX", 1)
    club.change("invite")
    (effect,) = await club.refused_effects(B, await club.snapshot())
    assert "too slow" in effect.text


async def test_unchanged_rows_cost_the_check_nothing(club, monkeypatch):
    monkeypatch.setattr(readmission, "STEPS_MAX", 100 * readmission.CALL_STEPS)
    club.change("invite")
    for _ in range(100):
        club.change("note")
    snapshot = await club.snapshot()
    club.change("note")
    assert (await club.put_back(A, snapshot)).outcome == "restored"


async def test_a_fork_of_a_diverged_document_needs_consent(club):
    snapshot = await club.snapshot()
    club.node.document(A).frozen = FREEZE_AFTER_DIVERGENCE
    (effect,) = await club.refused_effects(B, snapshot)
    assert "no state to compare with" in effect.text


async def test_a_plan_reveals_nothing_about_a_source_that_the_caller_does_not_own(club, monkeypatch):
    monkeypatch.setattr(removals, "owns_space", lambda metadata, space, caller: False)
    club.change("invite")
    snapshot = await club.snapshot()
    club.change("remove")
    assert (await club.put_back(B, snapshot)).outcome == "created"


async def test_an_alarm_that_is_still_pending_needs_no_choice_unless_it_is_about_to_fire(club):
    club.change("day pass")
    snapshot = await club.snapshot()
    club.change("invite", USERS[1])
    assert (await club.put_back(A, snapshot)).outcome == "restored"
    club.change("invite", USERS[1])
    club.wait(MINUTE_MS - 1)
    with pytest.raises(InvalidRequest, match=r"alarms \(end_pass\)"):
        await club.put_back(A, snapshot)


async def test_an_overdue_alarm_does_not_send_its_message_again(club):
    lobby = DocumentId("club", "lobby")
    club.call(Kind.CREATE, target=lobby)
    club.call(Kind.SEND, "change", lobby, how="open", who=EVE)
    club.change("day pass", "polite@acme")
    snapshot = await club.snapshot()
    club.wait(2 * MINUTE_MS)
    (effect,) = await club.refused_effects(B, snapshot, with_alarms=True)
    assert "a message to wave" in effect.text
    club.consents.accept([str(B)])
    await club.put_back(B, snapshot, with_alarms=True)
    club.wait(MINUTE_MS)
    assert json.loads(club.call(Kind.READ, target=lobby))["farewells"] == 1


@pytest.mark.parametrize("how", ["deleted", "erased", "purged"])
@pytest.mark.parametrize("tool", ["restore", "import"])
async def test_a_removed_document_comes_back_only_with_consent(club, how, tool):
    write = partial(club.take, await club.export())
    if tool == "restore":
        write = partial(
            Restorer(club.admin, "test", consents=club.consents).put_back_all, [A], returning(await club.snapshot()), print
        )
    club.remove(how)
    await write()
    assert (club.wanted_kinds(), club.exists()) == (
        {str(A): {EffectKind.DELETED if how == "deleted" else EffectKind.ERASED}},
        False,
    )
    club.consents.accept([str(A)])
    await write()
    assert club.exists()


@pytest.mark.parametrize("how", ["erased", "purged", "history erased"])
async def test_erased_data_is_not_copied_to_another_name(club, how):
    snapshot, export = await club.snapshot(), await club.export()
    club.remove(how)
    await club.refused_effects(B, snapshot)
    await club.take(export, "copy")
    assert club.wanted_kinds() == {"club/b": {EffectKind.ERASED}, "copy/a": {EffectKind.ERASED}}


async def test_a_repeated_fork_from_another_cluster_asks_about_a_copy_that_may_have_been_erased(club):
    snapshot = (await club.snapshot())._replace(source=DocumentId("elsewhere", B.key))
    await club.put_back(B, snapshot)
    club.remove("purged", B)
    assert [each.kind for each in await club.refused_effects(B, snapshot)] == [EffectKind.ERASED]


async def test_only_states_from_before_an_erasure_of_the_history_need_consent(club):
    earlier = await club.snapshot()
    club.change("ban")
    club.remove("history erased")
    later = await club.snapshot()
    club.change("invite", USERS[1])
    assert [each.kind for each in await club.refused_effects(A, earlier)] == [EffectKind.ERASED]
    assert (await club.put_back(A, later)).outcome == "restored"


def test_an_erased_history_leaves_no_response_to_a_document_and_its_message_does_not_run_again(club):
    club.call(Kind.CREATE, target=B, name="Chess")
    club.call(Kind.SEND, "change", B, how="open", who=EVE)
    payload = msgspec.json.encode(Delivery((1, 1, 0), (1, 0), "forget_name", msgspec.Raw(b"{}")))

    def deliver():
        replies = []
        delivery = Operation(1, Kind.DELIVER, *B, "document:club/a@moot", payload=payload)
        club.node.submit(club.node.open_stream(replies.extend), [delivery], [])
        club.node.run()
        return replies[0]

    assert deliver().payload == b'"Chess"'
    club.remove("history erased", B)

    live = club.node.document(B)
    index = live.index
    assert b"Chess" not in live.record()
    assert (deliver().failure.reason, live.index) == ("POSITION_MOVED", index)
    assert live.heard.last(str(A)).code == LOST, "the sender queries this next"


async def test_consent_to_a_deleted_document_does_not_cover_its_erasure(club):
    export = await club.export()
    club.remove("deleted")
    await club.take(export)
    club.consents.accept([str(A)])
    club.remove("erased")
    await club.take(export)
    assert (club.wanted_kinds(), club.exists()) == ({str(A): {EffectKind.ERASED}}, False)


async def test_a_repeated_import_of_rows_reports_those_that_differ_and_holds_back_those_that_were_removed(club):
    rows = "key,name\nb,Chess\nc,Go\nd,Bridge\n"
    await club.take_rows(rows)
    club.call(Kind.SEND, "wave", target=B)
    club.remove("erased", DocumentId("club", "d"))
    report, (problem,) = await club.take_rows(rows.replace("Go", "Golf") + "e,Darts\n")
    assert (report.transferred, report.existing, list(report.held)) == (1, 1, ["d"])
    assert (problem.line, "created with other arguments" in problem.cause) == (3, True)

    club.consents.accept(["club/d"])
    report, problems = await club.take_rows(rows.replace("Go", "Golf"))
    assert (report.transferred, report.existing, report.held, problems) == (1, 0, {}, [])


async def test_rows_that_were_erased_long_ago_are_held_back_but_new_ones_are_not(club):
    await club.take_rows("key,name\nb,Chess\n")
    club.remove("purged", B)
    club.restart()
    report, _ = await club.take_rows("key,name\nb,Chess\nc,Go\n")
    assert (report.transferred, club.wanted_kinds()) == (1, {"club/b": {EffectKind.ERASED}})


async def test_every_new_row_needs_consent_once_markers_are_displaced(club, monkeypatch):
    monkeypatch.setattr(purge_summary, "MARKERS_MAX", 1)
    await club.take_rows("key,name\nb,Chess\n")
    club.remove("erased", B)
    club.remove("purged")
    report, _ = await club.take_rows("key,name\na,Go\nb,Chess\n")
    assert list(report.held) == ["a", "b"]


async def test_the_hold_of_an_import_is_in_its_checkpoint_until_the_alarms_have_fired(club, monkeypatch):
    club.change("day pass")
    export = await club.export()
    club.wait(2 * MINUTE_MS)
    await club.take(export, "copy")
    club.consents.accept(["copy/a"])
    copy = DocumentId("copy", "a")
    with monkeypatch.context() as late:
        late.setattr(Alarms, "due_ms", math.inf)
        await club.take(export, "copy")
        club.restart()
        assert club.node.document(copy).is_catching_up()
    club.restart()
    club.wait(MINUTE_MS)
    assert (club.admitted(copy), club.exists(copy), club.node.document(copy).overdue_ms) == (set(), True, 0)


async def test_an_imported_document_serves_nobody_until_its_overdue_alarms_have_fired(club):
    club.change("day pass")
    export = await club.export()
    club.wait(2 * MINUTE_MS)
    await club.take(export, "copy")
    assert club.wanted_kinds() == {"copy/a": {EffectKind.OVERDUE}}
    club.consents.accept(["copy/a"])

    node, replies, numbers = club.node, [], count(2)

    def attempts():
        read = Operation(next(numbers), Kind.READ, "copy", "a", EVE, consistency=Consistency.ANY)
        return [read, Operation(next(numbers), Kind.SEND, "copy", "a", EVE, "wave", b"{}")]

    async def ask_while_eve_tries(operation, timeout_ms=0):
        if operation.kind != Kind.IMPORT:
            return node.exchange(operation)
        stream = node.open_stream(replies.extend)
        node.submit(stream, [operation], [])
        for _ in range(10):
            node.submit(stream, attempts(), [])
            node._driver.turn()
        node.run()
        return next(each for each in replies if each.id == operation.id)

    club.admin = partial(call_admin, node.core, ask_while_eve_tries, None)
    assert (await club.take(export, "copy")).transferred == 1
    assert [each.id for each in replies if each.failure is None] == [1]
    assert (club.admitted(DocumentId("copy", "a")), club.exists(DocumentId("copy", "a"))) == (set(), True)


@pytest.mark.parametrize(
    ("page_bytes", "held", "requests"), [(1 << 20, "", 1), (1, "", 5), (1 << 20, "d", 2), (1 << 20, "a", 5)]
)
async def test_the_keys_of_an_import_share_a_request_but_not_their_fate(club, page_bytes, held, requests, monkeypatch):
    for key, how in ("b", "deleted"), ("c", "erased"):
        club.call(Kind.CREATE, target=DocumentId("club", key))
        club.remove(how, DocumentId("club", key))
    club.restart()
    monkeypatch.setattr(export_pages, "PAGE_BYTES", page_bytes)
    read_status = export_pages.read_status
    asked = []

    def hold_and_read(cache, history, operation):
        asked.append(operation.key)
        with monkeypatch.context() as patch:
            patch.setattr(cache.unready, "held", {("club", held): None})
            return read_status(cache, history, operation)

    monkeypatch.setattr(export_pages, "read_status", hold_and_read)
    answer = await club.admin("ImportDocuments", space="club", documents=[{"key": key, "arguments": b"{}"} for key in "abcde"])
    found = {
        key: "retry" if each.retryable else each.existed or each.reason
        for key, each in zip("abcde", answer.results, strict=True)
    }
    expected = {"a": True, "b": ConsentRequired.reason, "c": ConsentRequired.reason, "d": "", "e": ""}
    assert (found, len(asked)) == (expected | dict.fromkeys(held, "retry"), requests)
