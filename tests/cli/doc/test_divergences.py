"""Tests that `moot doc divergences` merges the reports of all nodes into one list that contains no document values."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any

from cluster.errors import Unavailable
from cluster.foundation.command_errors import Exit
from tests.cli.printed_rows import rows_in
from tests.cli.scripted import ScriptedNode, scripted, typed
from tests.cli.status.healthy_cluster import well

LIST = ("doc", "divergences")
REPORT: dict[str, Any] = {
    "document": {"space": "board", "key": "a"},
    "shard_id": 2,
    "position": {"epoch": 1, "index": 5},
    "raft_index": 40,
    "offset": 3,
    "channel": "claim",
    "differs": ["answer", "state"],
    "field": "board/3/owner",
    "sides": [{"chain": b"\x01" * 8, "nodes": ["n1", "n3"]}, {"chain": b"\x02" * 8, "nodes": ["n2"]}],
    "right": ["n1", "n3"],
    "leader": "n2",
    "misled": True,
    "remedy": "REMEDY_HEALING",
    "found_at_ms": 1_700_000_000_000,
    "node_id": "n1",
}


async def test_a_divergence_that_several_nodes_report_is_listed_once(tmp_path: Path) -> None:
    async with scripted("n1", "n2", "n3") as nodes:
        nodes[0].answers["ListDivergences"] = [{"divergences": [REPORT]}]
        nodes[1].answers["ListDivergences"] = [{"divergences": [{**REPORT, "remedy": "REMEDY_HEALED", "next_epoch": 2}]}]
        nodes[2].answers["ListDivergences"] = [Unavailable("just starting")]
        done = await typed(nodes[0], tmp_path, *LIST, "--json")
        assert done.code == Exit.DONE
        (row,) = done.json["divergences"]
        assert (row["document"], row["position"], row["channel"]) == ("board/a", "1.5", "claim")
        assert (row["field"], row["right"], row["remedy"]) == ("board/3/owner", ["n1", "n3"], "healed")
        assert row["sides"][1] == {"chain": "02" * 8, "nodes": ["n2"]}
        shown = await typed(nodes[0], tmp_path, *LIST)
        assert "board/a: the leader n2 was in the minority" in shown.out
        assert "board/a: it continues in epoch 2" in shown.out


async def test_a_divergence_that_is_not_healed_gives_exit_code_1(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["ListDivergences"] = [{"divergences": [{**REPORT, "remedy": "REMEDY_FROZEN", "right": []}]}]
    assert (await typed(node, tmp_path, *LIST, "--json")).code == Exit.NO


async def test_no_divergences_give_exit_code_0(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["ListDivergences"] = [{"divergences": []}]
    done = await typed(node, tmp_path, *LIST, "--json")
    assert (done.code, done.json) == (Exit.DONE, {"divergences": []})


async def test_status_warns_of_unfinished_and_recent_repairs(tmp_path: Path) -> None:
    def report(key: str, remedy: str, **more: int) -> dict[str, Any]:
        return {**REPORT, "document": {"space": "board", "key": key}, "remedy": f"REMEDY_{remedy}", **more}

    now_ms = int(time.time() * 1000)
    async with scripted("n1", "n2") as nodes:
        well(nodes)
        reports = [report("raised", "HEALED", next_epoch=2, found_at_ms=now_ms), report("old", "HEALED", next_epoch=2)]
        reports += [report("frozen", "FROZEN"), report("same", "HEALED", found_at_ms=now_ms - 1)]
        nodes[0].answers["ListDivergences"] = [Unavailable("just starting")]
        nodes[1].answers["ListDivergences"] = [{"divergences": reports}]
        done = await typed(nodes[0], tmp_path, "status", "--json")
    frozen, raised, same = found = [each for each in done.json["findings"] if each["about"] == "divergence"]
    assert all(each["severity"] == "warning" and "moot doc divergences" in each["next"] for each in found)
    assert frozen["text"] == "board/frozen: its replicas differ, and it is frozen"
    assert raised["text"].startswith("board/raised: its replicas differed; it continues in epoch 2")
    assert same["text"].startswith("board/same: its replicas differed; its epoch is unchanged")
    assert "owner" not in done.out, "the path of a field may have private keys"


async def test_the_table_shows_where_the_replicas_differ_and_which_agree(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["ListDivergences"] = [{"divergences": [REPORT]}]
    assert (
        rows_in((await typed(node, tmp_path, *LIST)).out)[1]
        == "board/a | 1.5 | claim | answer, state | board/3/owner | n1,n3 | n2 | healing"
    )
