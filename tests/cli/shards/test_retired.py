"""Tests for `moot shards retired`, and for what `moot status` says about retired copies."""

from __future__ import annotations

import pytest

from cluster.foundation.command_errors import Exit
from cluster.tools.status.retired_copies import retired_findings, retired_rows
from cluster.v1 import admin_pb2
from tests.cli.plans import answering, planned
from tests.cli.scripted import scripted, typed

COPY = {"shard_id": 2, "last_index": 40, "why": "it was removed", "expires_ms": 86_400_000}
GIVE_UP = ("shards", "retired", "give-up", "2", "--node", "n2")


@pytest.fixture
async def nodes():
    """The node that the commands address, and the one that has the copy."""
    async with scripted("n1", "n2") as (n1, n2):
        n2.answers["GetStatus"] = [{"node_id": "n2", "shards_reserved": [2], "retired_copies": [COPY]}]
        n2.answers["KeepRetiredCopies"] = n2.answers["GiveUpRetiredCopies"] = [{"copies": [COPY]}]
        yield n1, n2


@pytest.mark.parametrize(
    ("copies", "severity", "text"),
    [
        ([COPY | {"uncovered": True}], "warning", "with data that no replica has; it expires on 1970-01-02 00:00 UTC"),
        ([COPY], "note", "until enough replicas have the data; it expires on 1970-01-02 00:00 UTC"),
    ],
)
def test_status_names_each_copy_and_warns_only_of_an_uncovered_one(copies, severity, text):
    status = admin_pb2.GetStatusResponse(node_id="n1", shards_reserved=[2], retired_copies=copies)
    (found,) = retired_findings(retired_rows([status, status]))
    assert (found[0], found[1].removesuffix(" at the earliest")) == (severity, f"n1 keeps a retired copy of shard 2 {text}")


async def test_the_list_includes_the_copies_of_all_nodes(nodes, tmp_path):
    n1, _ = nodes
    n1.answers["GetStatus"] = [{"node_id": "n1", "retired_copies": [COPY | {"shard_id": 5, "expires_ms": 1}]}]
    rows = (await typed(n1, tmp_path, "shards", "retired", "list", "--json")).json["retired_copies"]
    assert [(row["node_id"], row["shard"], row["expires_ms"]) for row in rows] == [("n1", 5, 1), ("n2", 2, 86_400_000)]
    assert "1970-01-02 00:00" in (await typed(n1, tmp_path, "shards", "retired", "list")).out


async def test_keep_asks_the_node_that_has_the_copy(nodes, tmp_path):
    n1, n2 = nodes
    done = await typed(n1, tmp_path, "shards", "retired", "keep", "2", "--node", "n2", "--for", "2h")
    assert (done.code, n2.asked("KeepRetiredCopies")) == (Exit.DONE, [{"node_id": "n2", "shard_id": 2, "keep_ms": 7_200_000}])


@pytest.mark.parametrize(
    ("options", "consent", "code"),
    [((), None, Exit.REFUSED), ((), False, Exit.REFUSED), ((), True, Exit.DONE), (("--yes",), None, Exit.DONE)],
)
async def test_forfeiting_a_copy_requires_confirmation(nodes, tmp_path, monkeypatch, options, consent, code):
    n1, n2 = nodes
    n2.answers["GetPlan"] = [planned(data=["a copy is deleted"])]
    answering(monkeypatch, consent)
    done = await typed(n1, tmp_path, *GIVE_UP, *options)
    assert (done.code, bool(n2.asked("GiveUpRetiredCopies"))) == (code, code is Exit.DONE)


async def test_an_unknown_node_is_rejected_with_the_known_ones(nodes, tmp_path):
    done = await typed(nodes[0], tmp_path, "shards", "retired", "keep", "2", "--node", "n9")
    assert "unknown node 'n9'; the nodes are n1, n2" in done.err
