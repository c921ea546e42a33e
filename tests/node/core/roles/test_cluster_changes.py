"""Tests that verdicts stay current through splits, leader changes, upgrades, loads, pauses and aborts."""

import pytest

from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.fibers import FIBERS
from cluster.documents.meter import METER
from cluster.documents.runaways import Runaway
from cluster.foundation.session.operations import Kind
from cluster.ids import ShardId
from cluster.shard.map.hashing import key_hash
from cluster.shard.persistence import loads
from tests.documents.pauses import pausing
from tests.node.core.roles.help_desk import AGENT, ORGS, SOURCE, TICKETS, HelpDesk, code_of, reason_of

DENIED, UNAVAILABLE = "PERMISSION_DENIED", "UNAVAILABLE"


def name_of(desk, space):
    return (space, desk.org if space == ORGS else desk.ticket)


def split(desk, space):
    key = name_of(desk, space)[1]
    shard = desk.world.shard_of(key, space)
    desk.world.tell_system("split", {"shard": shard, "at": key_hash(space, key)})
    desk.world.run_until(lambda: desk.world.shard_of(key, space) != shard)


def transfer(desk, space):
    key = name_of(desk, space)[1]
    leader = desk.world.leader(key, space)
    successor = desk.world.others(leader)[0]
    leader.core.replica_set.changes.transfer(desk.world.shard_of(key, space), successor.name, desk.world.now_ms)
    desk.world.run(2_000)
    assert desk.world.leader(key, space) is successor


def fail_over(desk, space):
    leader = desk.world.leader(name_of(desk, space)[1], space)
    assert leader is not desk.client.node
    desk.world.go_on_without(leader)


def upgrade(desk, space):
    cls = "Organization" if space == ORGS else "Ticket"
    desk.client.deploy(space, code_of(cls, SOURCE.replace("    org: str =", '    new: str = field.public("")\n    org: str =')))


@pytest.mark.parametrize("space", [ORGS, TICKETS])
@pytest.mark.parametrize("change", [split, transfer, fail_over, upgrade])
def test_a_watch_survives_a_change_and_ends_with_a_removal(change, space):
    desk = HelpDesk()
    desk.client = desk.world.client(desk.world.others(desk.world.leader(name_of(desk, space)[1], space))[-1].name)
    watch = desk.watch(AGENT)
    change(desk, space)
    desk.world.run(2_000)
    desk.client.result(Kind.SEND, desk.ticket, "note", {"text": "before"}, space=TICKETS, principal=AGENT)
    assert "before" in str(desk.deltas(watch)[-1])

    desk.employ()
    assert desk.deltas(watch)[-1] == DENIED
    assert (desk.read(AGENT), reason_of(desk.send(AGENT, "note", text="after"))) == (DENIED, DENIED)


@pytest.mark.parametrize(
    "source",
    [SOURCE.replace('(shared_with="tickets")', "", 1), SOURCE.replace("def is_agent", "def is_staff")],
    ids=["no longer shared", "removed"],
)
def test_a_policy_that_new_code_withdraws_denies(source):
    desk = HelpDesk(nodes=1)
    watch = desk.watch(AGENT)
    desk.client.deploy(ORGS, code_of("Organization", source[: source.index("class Ticket")]))
    desk.world.run(500)
    assert (desk.deltas(watch)[-1], desk.read(AGENT)) == (DENIED, DENIED)


def test_a_watch_follows_the_policy_that_new_code_uses():
    desk = HelpDesk(nodes=1)
    watch = desk.watch(AGENT)
    desk.client.deploy(TICKETS, code_of("Ticket", SOURCE.replace("or self.is_agent(who)", "or self.is_member(who)")))
    desk.world.run(500)
    assert desk.deltas(watch)[-1] == DENIED


@pytest.mark.parametrize("space", [ORGS, TICKETS])
def test_a_document_that_is_loaded_in_slices_has_current_verdicts(space, monkeypatch):
    desk = HelpDesk(nodes=1)
    monkeypatch.setattr(loads, "SLICE_BYTES", 0)
    core = desk.client.node.core
    shard = desk.world.shard_of(name_of(desk, space)[1], space)

    def unload():
        core.replica_set.save_records(shard)
        desk.world.run(10)
        cache = core.replicas[shard].cache
        cache.size_bytes -= cache.documents.pop(name_of(desk, space)).weighed_bytes

    with pausing():
        unload()
        assert "notes" in desk.read(AGENT)
        unload()
        desk.employ()
        assert desk.read(AGENT) == DENIED


def intercept_notes(monkeypatch, action):
    """Call `action` whenever a note is about to run."""
    run = DocumentInstance.run

    def intercepted(instance, invocation):
        if invocation.channel == "note":
            action()
        return run(instance, invocation)

    monkeypatch.setattr(DocumentInstance, "run", intercepted)


def test_a_paused_command_keeps_its_logged_verdict_while_its_sender_loses_her_watch(monkeypatch):
    desk = HelpDesk(nodes=1)
    watch = desk.watch(AGENT)
    holding = [True]

    def hold():
        while holding and not FIBERS.current.cancelled:
            FIBERS.pause()

    intercept_notes(monkeypatch, hold)
    with pausing():
        note = desk.submit(AGENT, Kind.SEND, "note", {"text": "secret"})
        desk.world.run(100)
        desk.employ()
        assert (TICKETS, desk.ticket) in desk.replica.cache.unready.busy
        assert not desk.replica.fanout.documents
        holding.clear()
        assert reason_of(desk.client.reply_to(note)) == ""
        assert (desk.deltas(watch)[1:], desk.read(AGENT)) == ([DENIED], DENIED)


@pytest.mark.parametrize("is_aborted", [True, False])
def test_a_parked_command_is_aborted_or_retried_with_its_logged_verdict(is_aborted, monkeypatch):
    desk = HelpDesk()
    desk.read(AGENT)

    runs = []

    def run_away():
        runs.append(METER.patience)
        if METER.patience and (is_aborted or len(runs) == 1):
            raise Runaway("time")

    intercept_notes(monkeypatch, run_away)
    note = desk.submit(AGENT, Kind.SEND, "note", {"text": "x"})
    desk.client.reply_to(note)
    desk.world.run(5_000)
    assert len(runs) > 3 or is_aborted, "one of three replicas has run the command twice"
    assert len(set(desk.world.records(desk.ticket, TICKETS))) == 1
    assert not any(node.core.replicas[ShardId(1)].cache.unready.parked for node in desk.world.others())
    assert desk.read(AGENT)["notes"] == ("" if is_aborted else "x")
    desk.employ()
    assert desk.read(AGENT) == DENIED
