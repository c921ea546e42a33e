"""Tests that verdicts are logged, stored and replayed with their commands, and that other commands are stored as before."""

import json

import msgspec

from cluster.documents.runtime import Code
from cluster.foundation.session.operations import Kind
from cluster.ids import DocumentId, Principal
from cluster.node.restore.planning.erased import without
from cluster.raft.messages import Run
from cluster.replay.file import read_export
from cluster.replay.verify import Replay, replay
from cluster.shard.model import entries
from cluster.shard.model.entries import CommandKind, Isolation, LogCommand, VerdictEntry, VerdictRow
from tests.node.core.roles.help_desk import AGENT, CUSTOMER, ORGS, TICKETS, HelpDesk

COMMANDS = [LogCommand(CommandKind.SEND, TICKETS, key, "say", b"{}", AGENT, b"", 0, 0, b"") for key in "ab"]
VERDICTS = {0: {"orgs.is_agent/x": True}, 1: {"orgs.is_agent/y": False}}
ENTRY = VerdictEntry(8, 1, bytes(32), COMMANDS, verdicts=VERDICTS)


def desk_with_former_agent():
    desk = HelpDesk()
    desk.send(AGENT, "note", text="first")
    desk.employ()
    desk.send(AGENT, "note", text="second")
    desk.send(CUSTOMER, "say", text="!")
    return desk


def test_a_restart_applies_the_logged_verdicts():
    desk = desk_with_former_agent()
    record = desk.replica.cache.get(TICKETS, desk.ticket).record()
    desk.world.restart_all()
    desk.world.run_until(desk.world.settled)
    desk.world.run(500)
    assert desk.world.records(desk.ticket, TICKETS) == [record] * 3
    desk.client = desk.world.client()
    assert desk.read(AGENT) == "PERMISSION_DENIED"


def test_replay_is_exact_and_the_chain_covers_verdicts(tmp_path):
    desk = desk_with_former_agent()
    path = tmp_path / "history.json"
    path.write_text(json.dumps(desk.history()))
    history = read_export(path)
    assert history["format"] == 2
    assert [(row["code"], *row["verdicts"].values()) for row in history["commands"]] == [
        ("OK", True),
        ("OK", True),
        ("DENIED", False),
        ("OK", False),
    ]
    result = replay(history)
    assert (result.differences, result.chain) == ([], "verified")

    history["commands"][-1]["verdicts"] = {f"orgs.is_agent/{desk.org}": True}
    result = replay(history)
    assert ([each.what for each in result.differences], result.chain) == (["chain"], "differs")


def test_a_past_view_has_no_verdicts():
    desk = HelpDesk(nodes=1)
    desk.send(AGENT, "note", text="first")
    history = desk.history()
    run = Replay(history)
    run.begin()
    assert [run.step(row).code for row in history["commands"]] == [Code.OK] * 2
    assert not run.live.instance.admits(Principal.parse(AGENT))


def test_commands_that_share_an_entry_keep_their_own_verdicts():
    desk = HelpDesk(nodes=1)
    senders = [CUSTOMER, AGENT, AGENT, CUSTOMER] * 8
    numbers = [desk.submit(who, Kind.SEND, "note", {"text": who[0]}) for who in senders]
    assert [desk.client.reply_to(number).failure is None for number in numbers] == [who == AGENT for who in senders]
    history = desk.history()
    assert len({row["seed"][:16] for row in history["commands"]}) < len(senders), "the seed identifies the entry"
    assert replay(history).chain == "verified"


def test_rows_without_verdicts_keep_their_format():
    desk = HelpDesk(nodes=1)
    replica = desk.world.leader(desk.org, ORGS).core.replicas[desk.world.shard_of(desk.org, ORGS)]
    body = replica.stored.history.last(DocumentId(ORGS, desk.org)).body
    assert len(msgspec.msgpack.decode(body)) == len(entries.HistoryRow.__struct_fields__)


def test_a_row_keeps_its_verdicts_when_it_becomes_the_first():
    row = VerdictRow(1, 1, bytes(32), [0, 1], COMMANDS, [0, 0], [b"", b""], [0, 0], b"", b"", verdicts=VERDICTS)
    plain = entries.encode_row(row)
    first = entries.encode_row(entries.as_first_row(entries.decode_row(plain), record=b"state"))
    assert (entries.is_cut(plain), entries.is_cut(first)) == (False, True)
    assert (entries.decode_first_row(first).record, entries.decode_first_row(first).verdicts) == (b"state", VERDICTS)
    assert entries.plain_row(first) == plain


def test_an_archived_entry_keeps_its_verdicts_beside_an_isolation():
    isolation = Isolation(1, 0, TICKETS, "a", "", (1, 1), 0)
    payload = entries.with_isolations(entries.encode_entry(ENTRY), isolation)
    assert entries.isolations_in(payload) == (isolation,)
    assert entries.verdicts_of(entries.decode_entry(payload)) == VERDICTS


def test_a_restore_omits_only_the_verdicts_of_erased_documents():
    (payload,) = without(Run(1, 1, [entries.encode_entry(ENTRY)]), lambda document: document.key == "a").payloads
    assert entries.verdicts_of(entries.decode_entry(payload)) == {1: VERDICTS[1]}
