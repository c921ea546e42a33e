"""Tests that large messages, bursts of short commands, large upgrades and exports fit in with pauses."""

import msgspec
import pytest

from cluster.documents.deploy import bundle
from cluster.documents.fibers import FIBERS
from cluster.foundation.session.operations import Kind
from cluster.shard.model.entries import CommandKind
from cluster.shard.proposals import admission, proposer
from cluster.shard.proposals.batcher import Batcher
from cluster.shard.proposals.batching import builder, validations
from cluster.shard.proposals.batching.open_entry import ENTRY_MS
from tests.documents.pauses import pausing
from tests.node.core.alarm_cluster import authored
from tests.node.core.replicas.aborting_cluster import A, replica_of
from tests.node.core.replicas.pausing_cluster import PausingCluster
from tests.node.core.world import failure_of

SOURCE = """
from moot import Command, Document, Record, anyone, field, on

class Row(Record):
    number: int

class Sheet(Document, on_missing="create"):
    gate = anyone
    sizes: list[int] = field.public()

    @on.message
    def load(self, ctx: Command, rows: list[Row]) -> None:
        self.sizes.append(len(rows))
"""
ROWS = [{"number": number} for number in range(100)]


class Sheets:
    """A cluster with the sheets a and b, in which validation stays paused while `holds` is set."""

    def __init__(self, monkeypatch):
        self.world, client = authored("sheets", SOURCE, shards=1)
        for key in "ab":
            client.result(Kind.CREATE, key, space="sheets")
        self.leader = self.world.leader("a", "sheets")
        self.client = self.world.client(self.leader.name)
        self.holds = True
        check = validations.check_message

        def check_slowly(*arguments):
            while self.holds and FIBERS.current is not None and not FIBERS.current.cancelled:
                self.world.now_ms += 1
                FIBERS.pause()
            check(*arguments)

        monkeypatch.setattr(validations, "check_message", check_slowly)

    def load(self, key, rows, **more):
        number = self.client.submit(Kind.SEND, key, "load", {"rows": rows}, space="sheets", **more)
        self.world.run(10)
        return number

    def sizes(self, key):
        return self.client.result(Kind.READ, key, payload=b"", space="sheets")["sizes"]


@pytest.fixture(autouse=True)
def _fibers():
    with pausing():
        yield


@pytest.fixture
def sheets(monkeypatch):
    return Sheets(monkeypatch)


@pytest.fixture
def entries(monkeypatch):
    """The commands of each entry that a leader builds."""
    built, encode = [], Batcher._encode
    monkeypatch.setattr(Batcher, "_encode", lambda own, commands, *more: built.append(commands) or encode(own, commands, *more))
    return built


def test_only_its_senders_later_commands_wait_for_a_paused_validation(sheets):
    waiting = [sheets.load("a", ROWS), sheets.load("a", ROWS[:1])]
    for other in (sheets.load("b", ROWS[:2]), sheets.load("a", ROWS[:3], principal="bob@acme")):
        assert sheets.client.reply_to(other).failure is None
    assert sheets.client.replies.keys().isdisjoint(waiting)

    sheets.holds = False
    assert [sheets.client.reply_to(each).failure for each in waiting] == [None, None]
    assert (sheets.sizes("a"), FIBERS.paused) == ([3, 100, 1], {})


def test_a_paused_validation_is_charged_to_its_sender(sheets):
    sheets.load("a", ROWS, principal="bob@acme")
    shares = sheets.leader.core.context.scheduler.shares
    assert shares.space("sheets", 0).principals["bob@acme"].level_ms > sheets.world.now_ms


def test_an_invalid_message_is_rejected_after_pauses(sheets):
    number = sheets.load("a", [*ROWS, {"number": "none"}])
    sheets.holds = False
    assert failure_of(sheets.client.reply_to(number)).reason == "INVALID_PAYLOAD"
    assert (sheets.sizes("a"), FIBERS.paused) == ([], {})


def test_a_validation_starts_again_under_newer_code(sheets):
    number = sheets.load("a", ROWS)
    (first,) = FIBERS.paused
    sheets.client.deploy("sheets", bundle.from_source(SOURCE.replace("len(rows)", "-len(rows)")).encode())
    sheets.world.run_until(lambda: first.cancelled)
    sheets.holds = False
    assert sheets.client.reply_to(number).failure is None
    assert sheets.sizes("a") == [-100]


@pytest.mark.parametrize("cause", ["deposed", "deleted", "shed"])
def test_a_validation_ends_when_its_operation_leaves_the_queue(sheets, monkeypatch, cause):
    number = sheets.load("a", ROWS)
    assert len(FIBERS.paused) == 1
    if cause == "deposed":
        sheets.world.cut_off(sheets.leader.name)
    elif cause == "deleted":
        sheets.leader.core.metadata.deleted = {"sheets"}
    else:
        monkeypatch.setattr(admission, "COMMANDS_MAX", 0)
    assert failure_of(sheets.client.reply_to(number)).applied == "no"
    assert not FIBERS.paused


@pytest.mark.parametrize(("rows", "is_valid"), [(ROWS, True), ([*ROWS, {}], False)])
def test_a_costly_message_is_validated_with_pauses_before_it_creates_its_document(sheets, monkeypatch, rows, is_valid):
    monkeypatch.setattr(builder, "is_costly", lambda *_: True)
    number = sheets.load("new", rows)
    assert (len(FIBERS.paused), sheets.sizes("b")) == (1, [])
    sheets.holds = False
    assert (sheets.client.reply_to(number).failure is None) is is_valid
    assert (sheets.client.insist(Kind.CREATE, "new", space="sheets").failure is not None) is is_valid


def test_only_so_many_validations_are_paused(sheets):
    numbers = [sheets.load("a", ROWS, principal=f"user{at}@acme") for at in range(validations.PAUSED_MAX + 1)]
    assert sheets.client.reply_to(numbers[-1]).failure is None
    assert len(FIBERS.paused) == validations.PAUSED_MAX


@pytest.mark.parametrize(("keys", "sizes"), [("ab", [30, 30, 20]), ("a", [80])])
def test_a_burst_is_divided_into_short_entries_between_documents(entries, keys, sizes):
    cluster = PausingCluster(nodes=1)
    shares = cluster.leader.core.context.scheduler.shares
    shares.space("tally", 0).principal("alice@acme", 0).each_ms = ENTRY_MS / 30
    client = cluster.client()
    operations = [client.operation(Kind.SEND, keys[at % len(keys)], "add", {"amount": at}) for at in range(80)]
    entries.clear()
    client.submit_all(*operations)
    assert [client.reply_to(each.id).failure for each in operations] == [None] * 80
    assert list(map(len, entries)) == sizes
    assert cluster.finish() == [0, *range(0, 80, len(keys))]


@pytest.mark.parametrize(("large_bytes", "sizes"), [(1, [2, 1]), (1 << 30, [3])])
def test_commands_are_held_behind_a_large_upgrade(entries, monkeypatch, large_bytes, sizes):
    monkeypatch.setattr(proposer, "LARGE_BYTES", large_bytes)
    cluster = PausingCluster()
    client = cluster.client()
    client.deploy("tally", b"tally 2")
    cluster.world.run(500)
    cluster.leader.skip_slow_start("add")
    entries.clear()
    operations = [client.operation(Kind.SEND, "a", "add", {"amount": 1}, principal=who) for who in ("al@acme", "bo@acme")]
    client.submit_all(*operations)
    assert [client.reply_to(each.id).failure for each in operations] == [None] * 2
    assert (entries[0][0].kind, list(map(len, entries))) == (CommandKind.UPGRADE, sizes)


def test_an_export_is_retried_until_a_paused_command_has_finished():
    cluster = PausingCluster(nodes=1)
    client, _ = cluster.pause()
    failure = failure_of(client.call(Kind.EXPORT, "", "", b""))
    assert (failure.reason, failure.retryable, A in replica_of(cluster.leader).cache.unready.busy) == (
        "UNAVAILABLE",
        True,
        True,
    )

    cluster.finish()
    documents = msgspec.json.decode(client.call(Kind.EXPORT, "", "", b"").payload)["documents"]
    assert [(each["key"], each["index"]) for each in documents] == [("a", 2), ("b", 1)]


def test_the_time_of_other_threads_is_charged_to_the_sender():
    cluster = PausingCluster(nodes=1)
    client, paused = cluster.pause()
    replica_of(cluster.leader).cache.unready.busy[A].fiber.threads_ms = 500.0
    cluster.holding = set()
    client.reply_to(paused)
    shares = cluster.leader.core.context.scheduler.shares
    assert shares.space("tally", 0).principals["alice@acme"].each_ms >= 250
