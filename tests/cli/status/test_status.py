"""Tests for `moot status` and `moot nodes`: their output, findings and exit codes."""

from __future__ import annotations

import asyncio
import re
from pathlib import Path
from typing import Any

import pytest

from cluster.client import HandshakeFailed
from cluster.errors import NotLeader, Unavailable
from cluster.errors.wording import STRANDED
from cluster.foundation.command_errors import Exit
from cluster.foundation.humanize import size
from cluster.shard.map.hashing import HASH_SPACE
from cluster.tools.rpc.calls import NodeRoute, ask_one
from cluster.tools.status.findings import MEMORY_FREE_LOW
from cluster.tools.status.model import find_cut_off
from tests.cli.scripted import ScriptedNode, scripted
from tests.cli.status.healthy_cluster import SETTLED, well
from tests.cli.terminal import Finished, called
from tests.tools.status.facts import cluster_of, findings

GB = 1 << 30
VOTERS = [{"voters": ["n1", "n2", "n3"], "shards": [0, 1, 2, 3]}]


async def typed(nodes: list[ScriptedNode], folder: Path, *arguments: str) -> Finished:
    addresses = ",".join(node.address for node in nodes)
    return await asyncio.to_thread(called, "status", *arguments, cwd=folder, MOOT_ADDRESS=addresses)


def said(node: ScriptedNode, method: str) -> dict[str, Any]:
    answer = node.answers[method][0]
    assert isinstance(answer, dict)
    return answer


async def test_a_remedy_selects_the_cluster_and_is_never_wrapped(tmp_path: Path) -> None:
    async with scripted("n1") as nodes:
        well(nodes)
        nodes[0].answers["ListSpaces"] = [{"exposures": [{"space": "board", "what": "old"}]}]
        command = ("--address", nodes[0].address, "status")
        data = (await asyncio.to_thread(called, *command, "--json", cwd=tmp_path)).json
        narrow = await asyncio.to_thread(called, *command, cwd=tmp_path, COLUMNS="40")
    (remedy,) = [each["next"] for each in data["findings"] if each["about"] == "privacy"]
    assert remedy.endswith(f"moot --address {nodes[0].address} node finish-upgrade")
    assert remedy in narrow.out


@pytest.mark.parametrize(
    ("second", "remedy"), [("two", "moot node finish-upgrade"), ("it must be deployed again: why", "moot space deploy board")]
)
async def test_a_space_with_old_code_is_named_with_its_remedy(second, remedy, tmp_path: Path) -> None:
    async with scripted("n1") as nodes:
        well(nodes)
        nodes[0].answers["ListSpaces"] = [{"exposures": [{"space": "board", "what": what} for what in ("one", second)]}]
        data = (await typed(nodes, tmp_path, "--json")).json
    (finding,) = [each for each in data["findings"] if each["about"] == "privacy"]
    assert finding["text"] == f"space board: one; {second}"
    assert remedy in finding["next"]
    assert data["healthy"]


async def test_a_suspended_document_is_reported_by_any_node(tmp_path: Path) -> None:
    what = f"board/a {STRANDED}: its upgrade has failed"
    async with scripted("n1", "n2") as nodes:
        well(nodes)
        nodes[1].answers["ListSpaces"] = [{"exposures": [{"space": "board", "what": what}]}]
        data = (await typed(nodes, tmp_path, "--json")).json
    assert [(each["about"], each["text"]) for each in data["findings"]] == [("suspended", what)]


async def test_unknown_values_are_null_and_never_zero(tmp_path: Path) -> None:
    async with scripted("n1", "n2") as nodes:
        well(nodes)
        rows = said(nodes[0], "ListNodes")["nodes"]
        rows[0] |= {"clock_ahead_ms": 0, "vitals": {"disk_free_bytes": 9 * GB, "disk_free_bytes_min": GB}}
        data = (await typed(nodes, tmp_path, "--json")).json
        known, unknown = data["nodes"]
        assert (known["clock_ahead_ms"], known["disk_free_bytes"]) == (0, 9 * GB)
        node_metrics = ("clock_ahead_ms", "disk_free_bytes", "disk_free_bytes_min", "memory_bytes", "memory_free_bytes")
        assert {unknown[name] for name in node_metrics} == {None}
        assert " ? " in (await typed(nodes, tmp_path)).out


async def test_a_discovered_node_that_does_not_respond_is_not_healthy(tmp_path: Path) -> None:
    async with scripted("n1", "n2") as nodes:
        well(nodes)
        nodes[1].answers["GetStatus"] = [Unavailable("no response")]
        data = (await typed(nodes[:1], tmp_path, "--json")).json
    assert (data["healthy"], data["unreachable"]) == (False, [nodes[1].address])


async def test_an_expired_node_certificate_is_reported_through_another_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with scripted("n1", "n2") as nodes:
        well(nodes)
        nodes[0].peers = {"n2": nodes[1]}
        said(nodes[1], "GetStatus")["expiries"] = [{"what": "client_certificate", "at_ms": 1}]

        async def refusing(place: NodeRoute, method: str, **fields: Any) -> Any:
            if place.address == nodes[1].address:
                raise HandshakeFailed("its certificate is not valid now", cause="time")
            return await ask_one(place, method, **fields)

        monkeypatch.setattr("cluster.tools.status.status.ask_one", refusing)
        assert "n2: the client_certificate has expired" in (await typed(nodes, tmp_path)).out


async def test_a_cluster_is_unknown_until_its_shards_have_reported(tmp_path: Path) -> None:
    async with scripted("n1") as nodes:
        well(nodes)
        starting: list[Any] = [
            NotLeader("nobody leads shard 0"),
            {"automatic": True, "standstill": "the leader of shard 0 has not computed a plan yet"},
            {**SETTLED, "settled": False, "shards": [{"shard_id": 2, "state": "unknown"}]},
        ]
        for answer in starting:
            nodes[0].answers["ExplainPlacement"] = [answer]
            found = await typed(nodes, tmp_path, "--json")
            assert (found.code, found.json["state"], found.json["healthy"]) == (Exit.NO, "unknown", False), answer
        nodes[0].answers["ExplainPlacement"] = [*starting, SETTLED]
        waited = await typed(nodes, tmp_path, "--json", "--wait-healthy")
        assert (waited.code, waited.json["state"], waited.json["settled"]) == (Exit.DONE, "healthy", True)


@pytest.mark.parametrize(
    ("there", "wanted", "given", "enough"),
    [(1, 3, "", False), (2, 3, "2", True), (1, 3, "2", False), (1, 1, "", True), (3, 3, "", True)],
)
async def test_wait_healthy_waits_for_all_copies(tmp_path: Path, there: int, wanted: int, given: str, enough: bool) -> None:
    async with scripted("n1") as nodes:
        well(nodes, copies=there, copies_wanted=wanted)
        arguments = ("--copies", given) if given else ()
        found = await typed(nodes, tmp_path, "--json", "--wait-healthy", "--timeout", "0", *arguments)
        assert (found.code, found.json["settled"]) == ((Exit.DONE, True) if enough else (Exit.NO, False))
        assert ["copies" in each["about"] for each in found.json["findings"]] == ([] if enough else [True])
        plain = await typed(nodes, tmp_path, "--json")
        assert (plain.code, plain.json["state"]) == (Exit.DONE, "healthy")


@pytest.mark.parametrize(
    ("missing", "copies", "tolerated", "about"),
    [
        ({}, 3, 1, []),
        ({"n3": "HISTORY"}, 2, 1, ["incomplete"]),
        ({"n2": "HISTORY", "n3": "HISTORY"}, 1, 0, ["incomplete"]),
        ({"n2": "STATE", "n3": "FILES"}, 1, 0, ["incomplete", "incomplete"]),
        (dict.fromkeys(("n1", "n2", "n3"), "UNAVAILABLE_HISTORY"), 3, 1, ["lost_history"]),
        ({"n3": "UNAVAILABLE_HISTORY"}, 3, 1, ["lost_history"]),
        ({"n2": "HISTORY", "n3": "UNAVAILABLE_HISTORY"}, 2, 1, ["incomplete", "lost_history"]),
    ],
)
async def test_only_complete_copies_count(
    tmp_path: Path, missing: dict[str, str], copies: int, tolerated: int, about: list[str]
) -> None:
    async with scripted("n1", "n2", "n3") as nodes:
        well(nodes, copies=3, copies_wanted=3, voter_sets=VOTERS)
        for node in nodes:
            if node.name in missing:
                row = {"missing": f"MISSING_DATA_{missing[node.name]}", "voters": ["n1", "n2", "n3"], "shards": [2]}
                said(node, "GetStatus")["replicas_incomplete"] = [row]
        found = await typed(nodes[:1], tmp_path, "--json", "--wait-healthy", "--timeout", "0")
        assert (found.json["copies"], found.json["failures_tolerated"]) == (copies, tolerated)
        assert [each["about"] for each in found.json["findings"]] == about
        assert found.code == (Exit.DONE if copies == 3 else Exit.NO)
        assert (f"{copies} of 3 copies complete" in (await typed(nodes, tmp_path)).out) == (copies < 3)


async def test_corrupt_history_is_reported_with_its_remedy(tmp_path: Path) -> None:
    async with scripted("n1") as nodes:
        well(nodes, shards_history_corrupt=[2])
        found = (await typed(nodes, tmp_path, "--json")).json["findings"]
    assert "moot shards move 2 --from n1 --to NODE" in str([each for each in found if each["about"] == "corrupt_history"])


async def test_history_is_not_lost_while_a_voter_is_down(tmp_path: Path) -> None:
    async with scripted("n1", "n2") as nodes:
        row = {"missing": "MISSING_DATA_UNAVAILABLE_HISTORY", "voters": ["n1", "n2", "n3"], "shards": [2]}
        well(nodes, copies=2, copies_wanted=3, voter_sets=VOTERS, replicas_incomplete=[row])
        data = (await typed(nodes, tmp_path, "--json")).json
    assert (data["copies"], data["shards_history_lost"]) == (0, [])


async def test_high_latency_is_an_error_that_does_not_block_a_restart(tmp_path: Path) -> None:
    """Users cause them, perhaps for days."""
    async with scripted("n1", "n2") as nodes:
        well(nodes)
        hot = {"name": "burn/hot", "ms": 19_000.0, "principal": "eve@acme"}
        work = {"window_ms": 20_000, "busy_ms": 20_000, "calls": 50, "p99_ms": 2_200.0, "documents": [hot]}
        said(nodes[0], "GetStatus")["recent_work"] = work
        found = await typed(nodes, tmp_path, "--json")
        assert (found.code, found.json["state"], found.json["healthy"], found.json["settled"]) == (
            Exit.NO,
            "degraded",
            False,
            True,
        )
        assert [row["node_id"] for row in found.json["recent_work"]] == ["n1", "n2"]
        assert [each["text"] for each in found.json["findings"]] == [
            "latency is high: p99 2.2 s on n1; 95 % of their time goes to burn/hot, sent by eve@acme"
        ]
        assert (await typed(nodes, tmp_path, "--wait-healthy", "--timeout", "0")).code == Exit.DONE
        del said(nodes[0], "GetStatus")["recent_work"]
        assert (await typed(nodes, tmp_path, "--json")).json["state"] == "healthy"


async def test_wait_healthy_fails_if_replicas_still_move_at_the_end(tmp_path: Path) -> None:
    async with scripted("n1") as nodes:
        well(nodes)
        moving = {"shard_id": 2, "state": "moving", "why": "from n1 to n2: n1 is dead", "moving_ms": 1500, "lag_entries": 7}
        placement = {**SETTLED, "settled": False, "moves_running": 1, "shards": [moving], "remaining_ms": 65_000}
        nodes[0].answers["ExplainPlacement"] = [placement]
        found = await typed(nodes, tmp_path, "--json")
        assert (found.code, found.json["state"], found.json["settled"]) == (Exit.DONE, "healthy", False)
        assert [each["text"] for each in found.json["findings"]] == [
            "shard 2 is moving: from n1 to n2: n1 is dead (for 1.5 s, 7 entries behind)",
            "about 65.0 s remaining at the current rate",
        ]
        assert (await typed(nodes, tmp_path, "--wait-healthy", "--timeout", "0.1")).code == Exit.NO


async def test_a_halted_replica_is_reported_once_whichever_node_is_queried(tmp_path: Path) -> None:
    async with scripted("n1", "n2", "n3") as nodes:
        well(nodes)
        row = {"shard_id": 3, "raft_index": 8, "node_id": "n2", "cause": "two leaders"}
        nodes[1].answers["ListHalted"] = [{"halted": [row]}]
        nodes[2].answers["ListHalted"] = [{"halted": [{**row, "cause": "it does not answer n3"}, {**row, "shard_id": 4}]}]
        found = await typed(nodes[:1], tmp_path, "--json")
        assert (found.code, found.json["state"]) == (Exit.NO, "degraded")
        assert [(each["shard"], each["cause"]) for each in found.json["halted"]] == [(3, "two leaders"), (4, "two leaders")]


async def test_status_names_the_links_that_lose_data(tmp_path: Path) -> None:
    async with scripted("n1", "n2", "n3") as nodes:
        well(nodes)
        links = [{"sender": "n2", "receiver": receiver} for receiver in ("n1", "n3")]
        said(nodes[1], "GetStatus").update(healthy=False, blocked_links=links)
        said(nodes[2], "GetStatus").update(healthy=False, blocked_links=[links[1], {"sender": "r1+00", "receiver": "n3"}])
        found = await typed(nodes[:1], tmp_path, "--json")
        assert (found.code, found.json["state"]) == (Exit.NO, "degraded")
        assert [(each["severity"], each["text"].partition(", although")[0]) for each in found.json["findings"]] == [
            ("error", "data from n2 does not reach n1, n3"),
            ("warning", "data from r1 does not reach n3"),
        ]
        assert find_cut_off(found.json["blocked_links"]) == {"n2"}


async def test_a_cluster_with_incompatible_nodes_is_not_healthy(tmp_path: Path) -> None:
    """Whichever node is asked first: only the leader knows who does not take its entries."""
    async with scripted("n1", "n2", "n3") as nodes:
        well(nodes)
        lagging = [{"shard_id": shard, "node_id": "n3", "last_index": 7, "for_ms": 9_000 + shard} for shard in (2, 1)]
        said(nodes[1], "GetStatus").update(healthy=False, replicas_lagging=lagging)
        halted = {"shard_id": 1, "raft_index": 8, "node_id": "n3", "cause": "it lacks entries"}
        nodes[1].answers["ListHalted"] = [{"halted": [halted]}]
        problem = {"node_id": "n2", "why": "3 of its messages could not be read"}
        said(nodes[2], "GetStatus").update(healthy=False, peer_problems=[problem])
        found = await typed(nodes[:1], tmp_path, "--json")
        assert (found.code, found.json["state"]) == (Exit.NO, "degraded")
        assert found.json["replicas_lagging"][0] == {
            "shard": 2,
            "node_id": "n3",
            "leader": "n2",
            "last_index": 7,
            "for_ms": 9_002,
        }
        assert found.json["peer_problems"] == [{"node_id": "n3", "peer": "n2", "why": problem["why"]}]
        assert [each["text"] for each in found.json["findings"]] == [
            f"n3 and n2 cannot communicate: {problem['why']}",
            "n3 lags on shards 1, 2 and has accepted no entries from n2 for 9.0 s",
        ]


async def test_the_archive_is_shown_with_what_it_lacks_and_what_is_wrong(tmp_path: Path) -> None:
    async with scripted("n1", "n2", "n3") as nodes:
        well(nodes)
        assert (await typed(nodes, tmp_path, "--json")).json["archive"] is None
        said(nodes[0], "GetStatus")["archive"] = {"lag_ms": 4_000, "shards_without_base": [1, 2]}
        said(nodes[1], "GetStatus")["archive"] = {"lag_ms": 90_000, "trouble": "403 Forbidden", "shards_cut": [2]}
        said(nodes[1], "GetStatus")["archive"] |= {"keeps_versions": True, "replaces": True, "lacks_files": True}
        said(nodes[1], "GetStatus")["archive"] |= {"files_to_fetch": 12}
        said(nodes[1], "GetStatus")["archive"] |= {"probe_trouble": "denied", "retention_trouble": "a bad base"}
        found = await typed(nodes, tmp_path, "--json")
        assert (found.code, found.json["archive"]["lag_ms"]) == (Exit.DONE, 90_000)
        assert [(each["severity"], each["text"]) for each in found.json["findings"]] == [
            ("warning", "n2 cannot write to the archive: 403 Forbidden"),
            ("warning", "n2 cannot delete from the archive, so erased data may stay there: denied"),
            ("warning", "the last retention run on n2 failed, so expired and erased data stays in the archive: a bad base"),
            ("warning", "shard 2: the log was truncated and the archive may have a gap, which cannot be restored"),
            ("warning", "the archive's store overwrites objects, so a copied data directory can destroy the archive"),
            ("warning", "n3: no archive is configured, so shards led there are not archived"),
            ("note", "the archive's bucket keeps deleted objects as old versions, including those of erased documents"),
            ("note", "files of more than 256 KiB are still being uploaded to the archive"),
            ("note", "12 files of more than 256 KiB are still only in the archive"),
        ]
        assert "archive incomplete, lags by 90.0 s" in (await typed(nodes, tmp_path)).out
        said(nodes[1], "GetStatus")["archive"] = said(nodes[2], "GetStatus")["archive"] = {}
        (found,) = (await typed(nodes, tmp_path, "--json")).json["findings"]
        assert (found["severity"], found["text"][:12]) == ("note", "shards 1, 2:")


@pytest.mark.parametrize(
    ("told", "headline"),
    [
        ({}, "archive up to date"),
        ({"keeps_versions": True, "lag_ms": 4_000}, "archive lags by 4.0 s"),
        ({"restorable": []}, "archive incomplete"),
        ({"lacks_files": True}, "archive incomplete"),
        (None, "archive incomplete"),
    ],
    ids=["complete", "lagging", "unconfirmed", "files", "a node without an archive"],
)
async def test_the_headline_agrees_with_the_findings_about_the_archive(tmp_path: Path, told, headline) -> None:
    restorable = [{"shard_id": 0}, {"shard_id": 1, "hash_end": HASH_SPACE}]
    async with scripted("n1", "n2") as nodes:
        well(nodes)
        for node in nodes if told is not None else nodes[:1]:
            said(node, "GetStatus")["archive"] = {"restorable": restorable} | (told or {})
        assert headline in (await typed(nodes, tmp_path)).out
        assert (await typed(nodes, tmp_path, "--json")).json["archive"]["complete"] is ("incomplete" not in headline)


async def test_a_zone_whose_loss_would_stop_shards_names_them(tmp_path: Path) -> None:
    async with scripted("n1") as nodes:
        lost = {"label": "zone", "name": "a", "nodes": ["n1", "n2"], "shards_stopped": [3], "why": "2 of 3"}
        kept = {"label": "zone", "name": "b", "nodes": ["n3"], "failures_tolerated": 1}
        well(nodes, failure_domains=[lost, kept])
        domains = (await typed(nodes, tmp_path, "--json")).json["failure_domains"]
        assert [(each["may_be_lost"], each["shards_stopped"]) for each in domains] == [(False, [3]), (True, [])]


@pytest.mark.parametrize(("misplaced", "code"), [([0], Exit.NO), ([], Exit.DONE)])
async def test_a_needless_dependence_on_one_host_is_not_healthy(tmp_path: Path, misplaced: list[int], code: Exit) -> None:
    async with scripted("n1") as nodes:
        well(nodes, failure_domains=[{"label": "host", "name": "c", "shards_stopped": [0], "shards_misplaced": misplaced}])
        found = await typed(nodes, tmp_path, "--json", "--wait-healthy", "--timeout", "0")
    assert (found.code, found.json["healthy"]) == (code, not misplaced)


async def test_many_nodes_and_shards_are_listed_accurately(tmp_path: Path) -> None:
    async with scripted("n10", "n2") as nodes:
        domain = {"label": "host", "name": "c", "shards_stopped": [0, 1], "why": "2 of its 4 voters"}
        well(nodes, shards_without_quorum=[8, 16], failure_domains=[domain])
        shards = [{"shard_id": 3, "state": "waiting", "why": "one"}, {"shard_id": 4, "state": "unknown", "why": "two"}]
        nodes[0].answers["ExplainPlacement"] = [{**SETTLED, "shards": shards}]
        text = " ".join((await typed(nodes, tmp_path)).out.split())
    assert "shards 8, 16 without quorum" in text
    assert "shards 3, 4: 1 waiting, 1 unknown" in text
    assert "shards 8, 16 would remain unavailable; shards 0, 1 would stop" in text
    assert text.index("n2 ") < text.index("n10 ")


async def test_round_trips_are_shown_on_request_and_unknown_where_no_node_has_measured_them(tmp_path: Path) -> None:
    async with scripted("n1", "n2", "n3") as nodes:
        well(nodes)
        said(nodes[0], "GetStatus")["round_trips_us"] = {"n2": 30_100}
        said(nodes[1], "GetStatus")["round_trips_us"] = {"n1": 29_900}
        shown = await asyncio.to_thread(called, "nodes", "--round-trips", "--address", nodes[0].address, cwd=tmp_path)
    assert [" ".join(line.split()) for line in shown.out.splitlines()[-4:]] == [
        "round trip to from n1 from n2 from n3",
        "n1 29.9 ms unknown",
        "n2 30.1 ms unknown",
        "n3 unknown unknown",
    ]


async def test_releases_are_distinguished_during_an_upgrade(tmp_path: Path) -> None:
    async with scripted("n1", "n2", "n3") as nodes:
        well(nodes, version="0.9.0")
        said(nodes[2], "GetStatus")["version"] = "0.8.0"
        mixed = "2 of 3 nodes have release 0.9.0, 1 has 0.8.0"
        assert mixed in (await asyncio.to_thread(called, "nodes", "--address", nodes[0].address, cwd=tmp_path)).out
        (finding,) = [each for each in (await typed(nodes, tmp_path, "--json")).json["findings"] if each["about"] == "releases"]
        assert (finding["severity"], finding["text"]) == ("note", mixed)


async def test_the_release_of_a_node_that_does_not_respond_comes_from_its_peers(tmp_path: Path) -> None:
    async with scripted("n1", "n2", "n3") as nodes:
        well(nodes, version="0.8.0")
        said(nodes[1], "GetStatus")["version"] = "0.9.0"
        nodes[2].answers["GetStatus"] = [Unavailable("it has no time")]
        said(nodes[0], "ListNodes")["nodes"][2]["version"] = "0.8.0"
        found = await asyncio.to_thread(called, "nodes", "--json", "--address", nodes[0].address, cwd=tmp_path)
        assert [row["version"] for row in found.json["nodes"]] == ["0.8.0", "0.9.0", "0.8.0"]


@pytest.mark.parametrize(
    ("second", "summary"), [("3.11.9", []), ("3.14.0", ["2 of 3 nodes have Python 3.11, 1 has 3.14"])], ids=["patch", "minor"]
)
async def test_python_versions_are_listed_and_different_minor_versions_are_noted(
    second: str, summary: list[str], tmp_path: Path
) -> None:
    async with scripted("n1", "n2", "n3") as nodes:
        well(nodes, version="0.8.0")
        said(nodes[0], "GetStatus")["python_version"] = "3.11.7"
        said(nodes[1], "GetStatus")["python_version"] = second
        said(nodes[2], "GetStatus")["python_version"] = "3.11.2"
        found = await asyncio.to_thread(called, "nodes", "--json", "--address", nodes[0].address, cwd=tmp_path)
        assert [row["python_version"] for row in found.json["nodes"]] == ["3.11.7", second, "3.11.2"]
        lines = (await asyncio.to_thread(called, "nodes", "--address", nodes[0].address, cwd=tmp_path)).out.splitlines()
        assert [line.split()[-1] for line in lines[:4]] == ["python", "3.11.7", second, "3.11.2"]
        assert lines[4:] == summary
        status = (await typed(nodes, tmp_path, "--json")).json
        assert (status["state"], [each["text"] for each in status["findings"]]) == ("healthy", summary)


async def test_a_cluster_of_one_release_has_no_line_about_releases(tmp_path: Path) -> None:
    async with scripted("n1", "n2") as nodes:
        well(nodes, version="0.8.0")
        assert (await typed(nodes, tmp_path, "--json")).json["findings"] == []
        assert " have " not in (await asyncio.to_thread(called, "nodes", "--address", nodes[0].address, cwd=tmp_path)).out


async def test_status_without_any_answer_gives_exit_code_3(tmp_path: Path) -> None:
    found = await asyncio.to_thread(called, "status", "--json", "--address", "127.0.0.1:9", cwd=tmp_path)
    assert (found.code, found.json["state"], found.json["healthy"]) == (Exit.UNREACHABLE, "unreachable", False)


def test_without_any_answer_the_next_step_names_the_restore_and_no_command_for_local_clusters(tmp_path: Path) -> None:
    for command in ("status",), ("shards", "list"), ("space", "list"):
        assert "moot up" not in (error := called(*command, "--address", "127.0.0.1:9", cwd=tmp_path).err)
        assert "check that the nodes are running" in error
        assert ("moot backup restore" in " ".join(error.split())) == (command == ("status",))


async def test_wait_healthy_shows_the_progress_of_a_replay(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.cli.status.commands.PROGRESS_S", 0.0)
    async with scripted("n1") as nodes:
        well(nodes)
        done = said(nodes[0], "GetStatus")
        rows = [{"shard_id": 2, "applied_index": applied, "commit_index": 900, "leads": True} for applied in (100, 700)]
        nodes[0].answers["GetStatus"] = [*[done | {"replicas_replaying": [row]} for row in rows], done]
        found = await typed(nodes, tmp_path, "--wait-healthy")
    assert found.code == Exit.DONE
    assert re.findall(r"replaying the log of shard 2: (\d+) entries", found.err) == ["800", "200"]


def test_expiring_certificates_are_reported_in_advance() -> None:
    day_ms = 86_400_000
    now_ms = 100 * day_ms

    def found(what: str, days: int) -> list[tuple[str, str]]:
        expiry = {"node_id": "n1", "what": what, "at_ms": now_ms + days * day_ms}
        return [(each["severity"], each["text"]) for each in findings({**cluster_of(), "expiries": [expiry]}, now_ms)]

    assert found("client_certificate", 60) == []
    assert found("client_certificate", 10) == [("warning", "n1: the client_certificate expires in 10 days")]
    assert found("client_certificate", -1) == [
        ("error", "n1: the client_certificate has expired, so clients reject the connection")
    ]
    ((severity, text),) = found("former_secrets", 3)
    assert (severity, "3 days" in text) == ("note", True)
    ((severity, text),) = found("issuer:acme", -1)
    assert (severity, "for acme has expired" in text) == ("warning", True)


def test_documents_that_are_ahead_of_the_clocks_are_a_finding() -> None:
    (found,) = findings({**cluster_of(), "documents_ahead_ms": 7_200_000, "documents_right_in_ms": 72_000_000}, 0)
    assert (found["severity"], found["about"]) == ("warning", "time")
    assert "2.0 h ahead" in found["text"]
    assert "correct in 20.0 h" in found["text"]
    assert found["next"].endswith("moot shards time --speed 50")


def test_alarms_that_a_restore_holds_are_a_finding_with_the_command_that_releases_them() -> None:
    (found,) = findings({**cluster_of(), "alarms_held": True}, 0)
    assert (found["severity"], found["about"]) == ("warning", "alarms")
    assert found["next"].endswith("moot backup release")
    (found,) = findings({**cluster_of(), "shards_closed": 2}, 0)
    assert found["text"] == "users are waiting for the overdue alarms of 2 shards"


def test_new_secrets_that_no_node_has_are_a_finding_with_two_remedies() -> None:
    secrets = {"number": 2, "made_by": "n3", "theft": False, "nodes_lacking": ["n1"], "missing": True, "stolen_in_use": False}
    (found,) = findings({**cluster_of(), "secrets": secrets}, 0)
    assert (found["severity"], "n3 generated" in found["text"]) == ("warning", True)
    assert found["next"] == "start n3; if it is lost or slow to return: moot secrets rotate"
    (found,) = findings({**cluster_of(), "secrets": {**secrets, "theft": True, "stolen_in_use": True}}, 0)
    assert (found["severity"], "the stolen ones are still valid" in found["text"]) == ("error", True)
    (found,) = findings({**cluster_of(), "secrets": {**secrets, "missing": False}}, 0)
    assert (found["severity"], found["text"][:3]) == ("note", "n1:")


def test_an_offline_node_may_not_know_of_a_theft() -> None:
    secrets = {"number": 2, "made_by": "n3", "theft": True, "nodes_lacking": [], "missing": False, "stolen_in_use": False}
    found = findings({**cluster_of(state="dead"), "secrets": secrets}, 0)
    assert [(each["about"], each["severity"]) for each in found] == [("node", "error"), ("secrets", "note")]
    assert "secrets_file" in found[1]["next"]


@pytest.mark.parametrize(
    ("row", "severity", "about"),
    [
        ({"disk_free_bytes": GB, "disk_free_bytes_min": 2 * GB}, "error", "disk"),
        ({"disk_free_bytes": 3 * GB, "disk_free_bytes_min": 2 * GB}, "warning", "disk"),
        ({"memory_free_bytes": MEMORY_FREE_LOW - 1, "memory_bytes": GB}, "warning", "memory"),
        ({"files_short": True}, "error", "files"),
        ({"clock_ahead_ms": -700}, "warning", "clock"),
        ({"state": "dead"}, "error", "node"),
        ({"process": "paused", "state": "suspect"}, "error", "node"),
    ],
    ids=lambda value: "-".join(value) if isinstance(value, dict) else value,
)
def test_low_resources_are_findings_with_a_next_step(row: dict[str, Any], severity: str, about: str) -> None:
    (found,) = findings(cluster_of(**row), 0)
    assert (found["severity"], found["about"]) == (severity, about)
    assert "n1" in found["text"]
    assert found["next"]


@pytest.mark.parametrize(("state", "told"), [("left", "consider it stopped"), ("dead", "consider it dead")])
def test_starting_a_node_is_not_advised_if_clock_skew_makes_it_unreachable(state: str, told: str) -> None:
    secrets = {"number": 1, "made_by": "n3", "theft": False, "nodes_lacking": [], "missing": False, "stolen_in_use": False}
    away = {"state": state, "clock_ahead_ms": 3_600_000}
    (found,) = findings({**cluster_of(**away), "secrets": secrets}, 0)
    assert (found["severity"], found["about"]) == ("error", "clock")
    assert "n1: its clock is 60 min ahead" in found["text"]
    assert told in found["text"]
    assert found["next"].startswith("set it")
    for other in (cluster_of(**away), {**cluster_of(**away, process="stopped"), "secrets": secrets}):
        assert [each["about"] for each in findings(other, 0)] == ["node"], "a plain cluster hears every clock"


def test_a_node_out_of_file_descriptors_is_reported_even_if_unresponsive() -> None:
    (found,) = findings({**cluster_of(files_short=True), "unreachable": ["h:1"]}, 0)
    assert found["about"] == "files"
    assert "LimitNOFILE" in found["next"]


def test_a_node_with_enough_resources_has_no_findings() -> None:
    data = cluster_of(disk_free_bytes=9 * GB, disk_free_bytes_min=GB, memory_free_bytes=GB, clock_ahead_ms=40)
    assert findings(data, 0) == []


def test_the_most_urgent_finding_comes_first() -> None:
    data = cluster_of(clock_ahead_ms=900)
    data |= {"shards_without_quorum": [4], "maintenance": {"node_id": "n1", "until_ms": 60_000}}
    assert [each["about"] for each in findings(data, 0)] == ["quorum", "clock", "maintenance"]


def test_sizes_are_readable() -> None:
    assert [size(each) for each in (0, 300 << 20, 5 * GB // 2, 3 << 40)] == ["0 bytes", "300 MiB", "2.5 GiB", "3.0 TiB"]


@pytest.mark.parametrize(
    ("missing", "command"), [(["n2", "n3"], "moot shards recover --lost n2,n3 --dry-run"), ([], "moot shards list")]
)
def test_a_lost_quorum_is_a_finding_with_the_command_that_plans_its_recovery(missing: list[str], command: str) -> None:
    (found,) = findings({**cluster_of(), "shards_without_quorum": [1], "voters_missing": missing}, 0)
    assert (found["severity"], found["about"]) == ("error", "quorum")
    assert found["next"].endswith(command)


@pytest.mark.parametrize(("state", "command"), [("dead", "moot shards recover --lost n1 --dry-run"), ("alive", "moot nodes")])
def test_a_shard_without_a_leader_may_have_moved_to_the_nodes_that_are_down(state: str, command: str) -> None:
    found = findings({**cluster_of(state=state), "shards_leaderless": [1]}, 0)
    (next_step,) = [each["next"] for each in found if each["about"] == "leader"]
    assert next_step.endswith(command)


@pytest.mark.parametrize(("state", "option"), [("dead", "--lost n1"), ("alive", "--shard 2")])
def test_lost_logs_may_explain_a_shard_without_a_leader(state: str, option: str) -> None:
    halted = [{"shard": shard, "node_id": "n2", "raft_index": 0, "cause": "LOG_LOST", "kind": "lost"} for shard in (1, 2)]
    found = findings({**cluster_of(state=state), "shards_leaderless": [2], "halted": halted}, 0)
    (next_step,) = [each["next"] for each in found if each["about"] == "leader"]
    assert "lost logs" in next_step
    assert next_step.endswith(f"moot shards recover {option} --dry-run")


@pytest.mark.parametrize(("corrupt", "recoveries"), [(0, 0), (4, 3)])
def test_no_recovery_is_recommended_if_the_system_shard_cannot_record_it(corrupt: int, recoveries: int) -> None:
    row = {"node_id": "n2", "raft_index": 0, "cause": "checksum mismatch"}
    halted = [row | {"shard": corrupt, "kind": "only_copy"}, row | {"shard": 3, "kind": "only_voter"}]
    stuck = {"shards_without_quorum": [1], "shards_leaderless": [2], "recovery_unfinished": ["n1"], "halted": halted}
    assert sum("moot shards recover" in each["next"] for each in findings(cluster_of(state="dead") | stuck, 0)) == recoveries


@pytest.mark.parametrize("known", [{"shards_without_quorum": [1], "voters_missing": ["n2"]}, {"recovery_unfinished": ["n2"]}])
def test_the_recommended_recovery_names_every_node_that_is_down(known: dict[str, Any]) -> None:
    found = findings({**cluster_of(node_id="n6", state="dead"), **known}, 0)
    (advice,) = [each["next"] for each in found if each["about"] == "quorum"]
    assert advice.startswith("start the ")
    assert advice.endswith("--lost n2,n6 --dry-run")


def test_safety_copies_are_only_a_note() -> None:
    (found,) = findings({**cluster_of(), "safety_copies": {"n1": 1, "n2": 86_400_000}}, 0)
    assert found["severity"] == "note"
    assert "on 2 nodes until 1970-01-02" in found["text"]


def test_an_unfinished_recovery_is_a_finding_with_the_command_that_continues_it() -> None:
    (found,) = findings({**cluster_of(), "recovery_unfinished": ["n2", "n3"]}, 0)
    assert (found["severity"], found["next"]) == ("error", "continue it: moot shards recover --lost n2,n3 --dry-run")
