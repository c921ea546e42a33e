"""Tests what the `moot doc` commands for clients and operators print."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from cluster.cli.doc import flows, links
from cluster.client import Change
from cluster.documents.handlers.flows.status import FlowStatus
from cluster.foundation.command_errors import Exit
from cluster.ids import DocumentId, Position
from cluster.tools.admin.links import LinkStatus
from tests.cli.printed_rows import rows_in
from tests.cli.stub_cluster import StubCluster, answer_of, returning, streaming

AT = {"epoch": 1, "index": 7}
LOBBY = {"document": "chat/lobby", "position": AT}
NOON = datetime(2026, 1, 2, 12, tzinfo=UTC)


@pytest.fixture
def cluster(monkeypatch, tmp_path):
    return StubCluster(monkeypatch, tmp_path)


def test_an_operation_reports_its_document_position_and_result(cluster):
    cluster.send = returning(answer_of(3))
    cluster.read = returning(answer_of({"title": "tea"}))
    cluster.delete = returning(Position(1, 7))
    assert cluster.moot("doc send chat/lobby say --json").json == {**LOBBY, "answer": 3}
    assert cluster.moot("doc read chat/lobby --json").json == {**LOBBY, "view": {"title": "tea"}}
    assert cluster.moot("doc delete chat/lobby --json").json == {**LOBBY, "deleted": True}


def test_identify_claims_every_group(cluster):
    async def echo(space, key, email, groups):
        return answer_of([email, *groups])

    cluster.identify = echo
    done = cluster.moot("doc identify chat/lobby --email ben@example.com --group a --group b --json")
    assert done.json == {**LOBBY, "answer": ["ben@example.com", "a", "b"]}


def test_a_blob_is_saved_and_described(cluster):
    described = {"hash": "9f", "size": 2, "media_type": "text/plain"}
    cluster.blob = returning(SimpleNamespace(data=b"hi", **described))
    assert cluster.moot("doc blob chat/lobby 9f -o hi.txt --json").json == {
        "document": "chat/lobby",
        "output": "hi.txt",
        **described,
    }
    assert (cluster.folder / "hi.txt").read_bytes() == b"hi"


def test_a_watch_ends_after_the_requested_number_of_changes(cluster):
    cluster.watch = streaming(*(Change(Position(1, index), index, None) for index in (1, 2, 3)))
    assert [json.loads(line)["view"] for line in rows_in(cluster.moot("doc watch chat/lobby --count 2 --json").out)] == [1, 2]


def test_a_listing_says_whether_there_are_more_documents(cluster):
    cluster.keys = ["lobby", "porch"]
    assert cluster.moot("doc list chat --limit 1 --json").json == {"documents": [LOBBY], "more": True}
    assert rows_in(cluster.moot("doc list chat").out) == ["document | position", "chat/lobby | 1.7", "chat/porch | 1.7"]


def test_inspect_shows_each_replica(cluster):
    hashes = {"record_hash": b"\xaa", "chain": b"\xbb", "code_hash": b"\xcc"}
    state = {"exists": True, "frozen": True, "position": AT, "state_bytes": 40, "sessions": 2}
    cluster.answers["InspectDocument"] = {"node_id": "n1", **state, **hashes}
    assert rows_in(cluster.moot("doc inspect chat/lobby").out) == [
        "node | position | checkpoint | chain | state bytes | sessions | code",
        "n1 | 1.7 | aa | bb | 40 | 2 | cc | frozen",
    ]


def test_the_log_shows_each_command_with_its_sender_and_outcome(cluster):
    said = {"kind": "COMMAND_KIND_MESSAGE", "channel": "say", "payload": b"{}", "code": "OK", "answer": b"3"}
    commands = [{"position": AT, "sender": "ann@acme", "time_ms": 1000, **said}]
    cluster.answers["InspectDocument"] = {"node_id": "n1", "exists": True, "position": AT}
    cluster.answers["ReadHistory"] = {"commands": commands, "position": AT, "earliest_index": 7, "epochs": [1]}
    assert rows_in(cluster.moot("doc log chat/lobby").out)[1] == "1.7 | 1970-01-01 00:00:01 | ann@acme | say {} | OK | 3"


@pytest.mark.parametrize("keeps_claims", [False, True])
def test_an_erasure_reports_whether_digests_of_claims_remain(cluster, keeps_claims):
    cluster.answers["EraseDocument"] = {"position": AT, "disks_clear_ms": 1, "keeps_claims": keeps_claims}
    erase = "doc erase chat/lobby --history --reason asked"
    assert ("digests of its users' claims remain" in cluster.moot(erase).out) is keeps_claims
    assert cluster.moot(erase, "--json").json == {
        **LOBBY,
        "history": True,
        "disks_clear": "1970-01-01",
        "archive_clear": None,
        "archive_keeps": False,
        "archive_keeps_versions": False,
        "archive_clear_unknown": False,
        "changed_since": False,
        "key_clear": None,
        "keeps_claims": keeps_claims,
    }


def test_one_failing_flow_gives_exit_code_1(cluster, monkeypatch):
    waiting = [
        FlowStatus("f1", "checkout.paid", "ann@acme", "", NOON, ("pay",), 0, "", None),
        FlowStatus("f2", "checkout.sent", "ann@acme", "", NOON, ("ship", "sleep"), 2, "e1", NOON),
    ]
    monkeypatch.setattr(flows, "_flows_of", returning(waiting))
    done = cluster.moot("doc flows chat/lobby")
    assert done.code == Exit.NO
    assert rows_in(done.out) == [
        "id | at | since | waits for | until | failures",
        "f1 | checkout.paid | 2026-01-02 12:00:00 | pay",
        "f2 | checkout.sent | 2026-01-02 12:00:00 | ship, sleep | 2026-01-02 12:00:00 | 2",
    ]
    waiting.clear()
    done = cluster.moot("doc flows chat/lobby --json")
    assert (done.code, done.json) == (Exit.DONE, {"document": "chat/lobby", "flows": []})


def test_a_flow_is_stopped_by_a_repair(cluster):
    cluster.answers["RepairDocument"] = {"position": AT}
    assert cluster.moot("doc flows chat/lobby --stop f1 --json").json == {**LOBBY, "stopped": "f1"}
    assert [json.loads(each.patch) for each in cluster.asked("RepairDocument")] == [[{"op": "remove", "path": "/-flows/f1"}]]


def test_links_show_the_held_value_and_why_it_is_stale(cluster, monkeypatch):
    stale = LinkStatus(DocumentId("people", "ann"), "card", '"Ann"', Position(1, 2), "it is frozen")
    monkeypatch.setattr(links, "links_of", returning(([stale], [])))
    done = cluster.moot("doc links chat/lobby")
    assert rows_in(done.out) == ["document | export | value | of position", 'people/ann | card | "Ann" | 1.2 | it is frozen']
    assert done.code == Exit.NO
