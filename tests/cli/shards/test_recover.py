"""Tests for the state that `moot shards recover` leaves behind."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from cluster.cli.shards import recover
from cluster.cli.shards.recovery_archive import ArchiveSettings, configured_archive
from cluster.errors import Applied, Unavailable, UnknownDocument
from cluster.foundation.command_errors import CommandFailed, Exit
from cluster.ids import DocumentId
from cluster.shard.archive.erasure_markers import ErasureMarkerName
from cluster.shard.map.hashing import HASH_SPACE
from cluster.tools.admin.recovery import Recovery
from cluster.tools.admin.recovery_erasures import PendingErasure
from cluster.tools.local.local_cluster import LocalCluster
from cluster.v1.admin_pb2 import ArchiveProgress
from tests.cli.printed_rows import rows_in
from tests.cli.scripted import ScriptedNode, scripted, typed
from tests.cli.terminal import called

RECOVER = ("shards", "recover", "--unsafe", "--lost", "n2", "--reason", "its disk burnt", "--json")


def surveyed(survey: dict[str, Any]) -> list[dict[str, Any]]:
    """Complete a response to SurveyReplicas, for a cluster in which shard 1 has all keys."""
    for copy in (*survey.get("replicas", ()), *survey.get("other_copies", ())):
        copy["end"] = HASH_SPACE if copy["shard_id"] else 0
    starts = [{"shard_id": 1, "reported": True}] if any(each["shard_id"] for each in survey.get("replicas", ())) else []
    return [{**survey, "ceilings": {"term": 1}, "starts": starts}]


async def test_a_local_cluster_forgets_the_nodes_that_a_recovery_removed(
    node: ScriptedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise `moot status` asks them for ever and calls the cluster degraded, and `moot up` starts them."""
    monkeypatch.setattr(LocalCluster, "check_address", lambda *_: None)  # this process answers for the node
    folder = tmp_path / "cluster"
    local = LocalCluster.create(folder, 2)
    local.nodes[0].client_port = int(node.address.rpartition(":")[2])
    local._save()
    node.answers["GetStatus"] = [{"node_id": "n1", "healthy": True, "nodes_alive": 1, "nodes_total": 1}]
    node.answers["ListHalted"] = [{}]
    node.answers["ExplainPlacement"] = [{"automatic": True, "settled": True, "nodes": [{"node_id": "n1"}]}]
    node.answers["SurveyReplicas"] = surveyed({"node_id": "n1", "known": ["n1", "n2"], "barred": ["n2"], "removed": ["n2"]})
    for _ in range(2):  # the same command may come again
        done = await asyncio.to_thread(called, *RECOVER, "--data", str(folder), cwd=tmp_path)
        assert (done.code, done.json["lost"]) == (Exit.DONE, ["n2"]), done.out
    assert [each.node_id for each in LocalCluster.open(folder).nodes] == ["n1"]
    status = await asyncio.to_thread(called, "status", "--json", "--data", str(folder), cwd=tmp_path)
    assert (status.code, status.json["findings"]) == (Exit.DONE, [])


@pytest.mark.parametrize("barred", [["n2"], []])
@pytest.mark.parametrize(("answer", "refused"), [("n", True), ("y", False)])
async def test_in_a_terminal_a_recovery_asks_about_its_plan(
    node: ScriptedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, barred: list[str], answer: str, refused: bool
) -> None:
    carried_out = []
    monkeypatch.setattr(recover, "in_terminal", lambda: True)
    monkeypatch.setattr("cluster.cli.consent.in_terminal", lambda: True)
    monkeypatch.setattr(recover, "_carry_out", lambda work, plan, reason: carried_out.append(plan) or plan)
    replica = {"shard_id": 1, "voters": ["n1", "n2"], "last_index": 3}
    node.answers["GetStatus"] = [{"node_id": "n1"}]
    node.answers["SurveyReplicas"] = surveyed({"node_id": "n1", "known": ["n1", "n2"], "barred": barred, "replicas": [replica]})
    done = await asyncio.to_thread(called, *RECOVER[:-1], "--address", node.address, cwd=tmp_path, stdin=f"{answer}\n")
    assert (done.code, len(carried_out)) == ((Exit.REFUSED, 0) if refused else (Exit.DONE, 1)), done.err
    assert "keeps entries to" in done.out
    assert "1 | 00000000-ffffffff | n1 n2(lost) | n1 | its replica | 3" in rows_in(done.out)


@pytest.mark.parametrize("shard", [0, 1])
async def test_only_a_plan_for_shard_0_warns_of_an_earlier_retention(
    node: ScriptedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, shard: int
) -> None:
    monkeypatch.setattr(recover, "_carry_out", lambda work, plan, reason: plan)
    replicas = [{"shard_id": each, "voters": ["n1", "n2"], "last_index": 3} for each in {1, shard}]
    node.answers["GetStatus"] = [{"node_id": "n1"}]
    node.answers["SurveyReplicas"] = surveyed({"node_id": "n1", "known": ["n1", "n2"], "replicas": replicas})
    done = await asyncio.to_thread(called, *RECOVER[:-1], "--address", node.address, cwd=tmp_path)
    assert (done.code, "retention" in done.out) == (Exit.DONE, shard == 0), done.err
    assert ("revocations" in done.out) == (shard == 0)


@pytest.mark.parametrize(("agreed", "flags", "refused"), [(4, (), True), (4, ("--accept-less",), False), (3, (), False)])
async def test_without_a_terminal_a_repeated_recovery_keeps_no_less_than_was_agreed(
    node: ScriptedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, agreed: int, flags: tuple[str, ...], refused: bool
) -> None:
    carried_out = []
    monkeypatch.setattr(recover, "_carry_out", lambda work, plan, reason: carried_out.append(plan) or plan)
    replica = {"shard_id": 1, "voters": ["n1", "n2"], "last_index": 3}
    survey = {"node_id": "n1", "known": ["n1", "n2"], "barred": ["n2"], "replicas": [replica]}
    node.answers["GetStatus"] = [{"node_id": "n1"}]
    node.answers["SurveyReplicas"] = surveyed({**survey, "agreed": [{"shard_id": 1, "last_index": agreed}]})
    done = await asyncio.to_thread(called, *RECOVER, *flags, "--address", node.address, cwd=tmp_path)
    assert (done.code, len(carried_out)) == ((Exit.REFUSED, 0) if refused else (Exit.DONE, 1)), done.err


async def test_in_a_terminal_a_repeated_recovery_without_lost_nodes_asks_before_it_keeps_less(
    node: ScriptedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(recover, "_carry_out", lambda work, plan, reason: plan)
    monkeypatch.setattr(recover, "in_terminal", lambda: True)
    monkeypatch.setattr("cluster.cli.consent.in_terminal", lambda: True)
    monkeypatch.setattr("typer.confirm", lambda *_, **__: False)
    replica = {"shard_id": 1, "voters": ["n1"], "last_index": 3, "detached": True}
    survey = {"node_id": "n1", "replicas": [replica], "agreed": [{"shard_id": 1, "last_index": 4}]}
    node.answers |= {"GetStatus": [{"node_id": "n1"}], "SurveyReplicas": surveyed(survey)}
    command = ("shards", "recover", "--unsafe", "--shard", "1", "--reason", "a corrupt log", "--address", node.address)
    done = await asyncio.to_thread(called, *command, cwd=tmp_path)
    assert (done.code, "declined" in done.err) == (Exit.REFUSED, True), done.err


@pytest.mark.parametrize("flags", [(), ("--give-up",)])
async def test_a_newer_copy_that_cannot_be_used_must_be_forfeited(
    node: ScriptedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, flags: tuple[str, ...]
) -> None:
    carried_out = []
    monkeypatch.setattr(recover, "_carry_out", lambda work, plan, reason: carried_out.append(plan) or plan)
    replica = {"shard_id": 1, "voters": ["n1", "n2"], "last_index": 3}
    corrupt = {"shard_id": 1, "last_index": 9, "unwell": "bad checksum", "detached": True}
    node.answers["VerifyReplica"] = [{}]
    node.answers["GetStatus"] = [{"node_id": "n1"}]
    node.answers["SurveyReplicas"] = surveyed(
        {"node_id": "n1", "known": ["n1", "n2"], "replicas": [replica], "other_copies": [corrupt]}
    )
    done = await asyncio.to_thread(called, *RECOVER[:-1], *flags, "--address", node.address, cwd=tmp_path)
    assert (done.code, len(carried_out)) == ((Exit.DONE, 1) if flags else (Exit.REFUSED, 0)), done.err
    assert "n1 has entries up to 9" in done.out + done.err


@pytest.mark.parametrize("flags", [(), ("--retry-halted",)])
async def test_a_halted_retired_copy_of_shard_0_is_recovered_only_on_request(
    node: ScriptedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, flags: tuple[str, ...]
) -> None:
    carried_out = []
    monkeypatch.setattr(recover, "_carry_out", lambda work, plan, reason: carried_out.append(plan) or plan)
    reserve = {"shard_id": 0, "voters": ["n1", "n2"], "last_index": 3, "halted_at": 2, "unwell": "halted", "stopped": True}
    node.answers["GetStatus"] = [{"node_id": "n1"}]
    node.answers["SurveyReplicas"] = surveyed({"node_id": "n1", "known": ["n1", "n2"], "replicas": [reserve]})
    done = await asyncio.to_thread(called, *RECOVER, *flags, "--address", node.address, cwd=tmp_path)
    assert (done.code, len(carried_out)) == ((Exit.DONE, 1) if flags else (Exit.REFUSED, 0)), done.err
    assert "only after the lost nodes are fenced" in done.err


async def test_with_json_an_interrupted_recovery_has_shown_its_warnings(
    node: ScriptedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(*_: object) -> None:
        raise CommandFailed("interrupted", reason="NOT_DONE")

    monkeypatch.setattr(recover, "_carry_out", interrupt)
    replica = {"shard_id": 1, "voters": ["n1", "n2"], "last_index": 3, "halted_at": 2, "unwell": "halted"}
    node.answers["GetStatus"] = [{"node_id": "n1"}]
    node.answers["SurveyReplicas"] = surveyed({"node_id": "n1", "known": ["n1", "n2"], "replicas": [replica]})
    done = await asyncio.to_thread(called, *RECOVER, "--address", node.address, cwd=tmp_path)
    assert done.json["error"]["reason"] == "NOT_DONE"
    assert "shard 1: n1 has halted at entry 2" in done.err
    assert "later entries are lost" in done.err
    assert "files of more than 256 KiB that only the lost nodes had are lost" in done.err


@pytest.fixture
async def pair(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[list[ScriptedNode]]:
    """Two survivors of a shard without a quorum. A plan that passes the CLI's checks succeeds without being executed."""
    monkeypatch.setattr(recover, "_carry_out", lambda work, plan, reason: plan)
    async with scripted("n1", "n3") as nodes:
        for each in nodes:
            replica = {"shard_id": 1, "voters": ["n1", "n2"], "last_index": 3}
            each.answers["VerifyReplica"] = [{}]
            each.answers["GetStatus"] = [{"node_id": each.name, "cluster_id": "ours"}]
            each.answers["SurveyReplicas"] = surveyed({"node_id": each.name, "known": ["n2"], "replicas": [replica]})
        yield nodes


@pytest.mark.parametrize(
    ("late", "flags", "code"),
    [
        ({"last_index": 9}, (), Exit.REFUSED),
        ({"last_index": 9}, ("--give-up",), Exit.DONE),
        ({"damaged_through": 9}, (), Exit.REFUSED),
        ({}, (), Exit.DONE),
    ],
)
async def test_a_newer_copy_of_a_recovered_shard_must_be_forfeited(
    pair: list[ScriptedNode], tmp_path: Path, late: dict[str, int], flags: tuple[str, ...], code: Exit
) -> None:
    first, second = (each.answers["SurveyReplicas"][0] for each in pair)
    first |= {"barred": ["n2"], "agreed": [{"shard_id": 1, "last_index": 3}]}
    first["replicas"][0] |= {"voters": ["n1"], "line": 1}
    second["replicas"][0] |= late
    done = await typed(pair[0], tmp_path, *RECOVER, *flags)
    assert (done.code, "shard 1 is already recovered, but n3" in done.out + done.err) == (code, bool(late)), done.err


@pytest.mark.parametrize(
    ("first", "second", "cause"),
    [
        (None, {}, "only an operator"),
        (None, {"location": "missing"}, "missing"),
        (None, {"location": "."}, "no archive of this cluster"),
        (None, {"location": ".", "key_file": "absent.key"}, "absent.key"),
        ({"location": "a"}, {"location": "b"}, "different locations: a, b"),
    ],
)
async def test_an_archive_that_cannot_be_read_must_be_given_up(pair, tmp_path, first, second, cause) -> None:
    (tmp_path / ("0" * 32)).mkdir()
    for node, archive in zip(pair, (first, second), strict=True):
        node.answers["GetStatus"][0]["archive"] = archive
    refused = await typed(pair[0], tmp_path, *RECOVER, "--give-up", "--skip-unreadable")
    assert (refused.code, refused.json["error"]["reason"]) == (Exit.REFUSED, "ARCHIVE_UNREADABLE")
    assert cause in refused.json["error"]["message"]

    done = await typed(pair[0], tmp_path, *RECOVER, "--without-archive")
    assert (done.code, "gives them up" in done.err) == (Exit.DONE, True)


async def test_the_archive_of_a_survivor_that_responds_late_is_not_ignored(pair, tmp_path) -> None:
    (status,) = pair[1].answers["GetStatus"]
    pair[1].answers["GetStatus"] = [Unavailable("busy"), status | {"archive": {"location": "."}}]
    assert (await typed(pair[0], tmp_path, *RECOVER)).json["error"]["reason"] == "ARCHIVE_UNREADABLE"


async def test_a_recovery_opens_the_archive_of_the_survivors(pair, tmp_path, monkeypatch) -> None:
    def report(archive, *_):
        raise CommandFailed(f"read the archive of {archive.cluster}")

    monkeypatch.setattr("cluster.tools.admin.recovery.ArchiveSource", report)
    (tmp_path / "store" / ("1" * 32)).mkdir(parents=True)
    for node in pair:
        node.answers["GetStatus"][0] |= {"cluster_id": "1" * 32, "archive": {"location": str(tmp_path / "store")}}
    assert (await typed(pair[0], tmp_path, *RECOVER)).json["error"]["message"] == f"read the archive of {'1' * 32}"


def test_the_options_override_the_settings_of_the_survivors() -> None:
    archives = [ArchiveProgress(location="/store", key_file="/theirs", machine_credentials=True)]
    assert configured_archive(archives, ArchiveSettings("", "", False)) == ("/store", "/theirs", True)
    assert configured_archive(archives, ArchiveSettings("", "mine", False)) == ("/store", "mine", True)


async def test_a_recovery_executes_only_the_plan_that_was_previewed(pair, tmp_path) -> None:
    digest = (await typed(pair[0], tmp_path, *RECOVER, "--dry-run")).json["digest"]
    assert (await typed(pair[0], tmp_path, *RECOVER, "--consent", digest)).code == Exit.DONE
    for node in pair:
        node.answers["SurveyReplicas"][0]["replicas"][0]["last_index"] = 2
    refused = await typed(pair[0], tmp_path, *RECOVER, "--consent", digest)
    assert (refused.code, refused.json["error"]["reason"]) == (Exit.REFUSED, "CONSENT_REQUIRED")


@pytest.mark.parametrize("last", [{}, Unavailable("no leader")])
async def test_lost_erasures_are_repeated_or_named(node: ScriptedNode, tmp_path, monkeypatch, last) -> None:
    async def carry_out(work, plan, *_):
        work.pending_erasures = [PendingErasure(DocumentId("chat", key), key == "d", 1) for key in "abcd"]
        return plan

    monkeypatch.setattr(Recovery, "carry_out", carry_out)
    replica = {"shard_id": 1, "voters": ["n1", "n2"], "last_index": 3}
    node.answers["GetStatus"] = [{"node_id": "n1"}]
    node.answers["SurveyReplicas"] = surveyed({"node_id": "n1", "known": ["n1", "n2"], "replicas": [replica]})
    node.answers |= {"InspectDocument": [{}], "BarNodes": [{}]}
    node.answers["EraseDocument"] = [{}, UnknownDocument("lost"), Unavailable("not archived", applied=Applied.YES), last]
    done = await typed(node, tmp_path, *RECOVER)
    erased = [(each["document"]["key"], each["history"]) for each in node.asked("EraseDocument")]
    assert erased == [("a", False), ("b", False), ("c", False), ("d", True)]
    assert done.code == (Exit.NO if last else Exit.DONE)
    assert ("not be erased: the history of chat/d" in done.out) == bool(last)


async def test_the_plan_names_the_lost_erasures_that_it_can_and_counts_the_others(pair, tmp_path, monkeypatch) -> None:
    plan = Recovery.plan

    async def losing(work, **options):
        work.unrepeatable_erasures = [PendingErasure(DocumentId("chat", "ann"), False, 1)]
        work.pending_erasures = [PendingErasure(DocumentId("chat", "lobby"), True, 1)]
        work.unnamed_erasures = [ErasureMarkerName(1, 0, 9, 0)]
        return await plan(work, **options)

    monkeypatch.setattr(Recovery, "plan", losing)
    done = await typed(pair[0], tmp_path, *RECOVER, "--dry-run")
    for told in ("erasure of chat/ann, and cannot repeat it", "later history too", "shard 1: the plan loses 1 erasure"):
        assert told in done.err


async def test_a_node_of_another_cluster_is_not_a_survivor(pair: list[ScriptedNode], tmp_path: Path) -> None:
    pair[1].answers["GetStatus"][0]["cluster_id"] = "theirs"
    done = await typed(pair[0], tmp_path, *RECOVER)
    assert done.code != Exit.DONE
    assert "different clusters" in done.json["error"]["message"]


async def test_a_report_under_another_name_is_ignored(pair: list[ScriptedNode], tmp_path: Path) -> None:
    other = pair[1].answers["SurveyReplicas"][0]
    other["node_id"], other["replicas"][0]["last_index"] = "n1", 9
    assert (await typed(pair[0], tmp_path, *RECOVER)).json["shards"][0]["kept_index"] == 3


@pytest.mark.parametrize(
    ("name", "alive", "lost"),
    [("b", (), ["b", "b.2"]), ("b", ("b.2",), ["b"]), ("b.2", (), ["b.2"]), ("rack", (), ["c", "d"]), ("e", (), ["e"])],
)
async def test_a_lost_host_implies_all_its_nodes(
    node: ScriptedNode, tmp_path: Path, name: str, alive: tuple[str, ...], lost: list[str]
) -> None:
    hosts = {"b": "b", "b.2": "b", "c": "rack", "d": "rack", "e": "other", "f": "e"}
    states = dict.fromkeys(hosts, "NODE_STATE_DEAD") | dict.fromkeys(alive, "NODE_STATE_ALIVE")
    listed = [
        {"node_id": each, "gateway_address": node.address, "labels": {"host": host}, "state": states[each]}
        for each, host in hosts.items()
    ]
    node.answers["GetStatus"] = [{"node_id": "n1"}]
    node.answers["ListNodes"] = [{"nodes": listed}]
    node.answers["SurveyReplicas"] = surveyed({"node_id": "n1", "known": ["n1", *hosts], "removed": list(hosts)})
    command = ("shards", "recover", "--dry-run", "--json", "--lost", name, "--address", node.address)
    done = await asyncio.to_thread(called, *command, cwd=tmp_path)
    assert done.json["lost"] == lost


@pytest.mark.parametrize(("lost", "reason"), [("n9", "UNKNOWN_NODE"), ("n1", "NODE_ALIVE"), ("n2", "LOSS_INCOMPLETE")])
async def test_the_lost_nodes_are_checked_before_the_archive_is_opened(
    node: ScriptedNode, tmp_path: Path, lost: str, reason: str
) -> None:
    voters = ["n1", "n2", "n3"]
    node.answers["GetStatus"] = [{"node_id": "n1"}]
    node.answers["SurveyReplicas"] = surveyed(
        {"node_id": "n1", "known": voters, "replicas": [{"shard_id": 1, "voters": voters}]}
    )
    command = ("shards", "recover", "--dry-run", "--json", "--lost", lost, "--archive", str(tmp_path / "missing"))
    done = await asyncio.to_thread(called, *command, "--address", node.address, cwd=tmp_path)
    assert done.json["error"]["reason"] == reason
