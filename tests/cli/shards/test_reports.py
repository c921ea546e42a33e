"""Tests the text with which commands describe shards."""

from unittest.mock import AsyncMock

from cluster.foundation.command_errors import Exit
from tests.cli.printed_rows import rows_in
from tests.cli.scripted import scripted, typed

SETTLED = {"automatic": True, "settled": True, "node_id": "n1"}


async def test_a_shard_is_shown_as_its_leader_sees_it(tmp_path):
    member = {"replica_id": 4, "node_id": "n2", "role": "REPLICA_ROLE_VOTER", "match_index": 9, "lag_entries": 1}
    known = {"shard_id": 3, "leader": "n2", "term": 5, "committed": True}
    split = {"at": 0x80000000, "child_shard_id": 6}
    async with scripted("n1", "n2") as (follower, leader):
        follower.answers["GetShardConfiguration"] = [known | {"node_id": "n1"}]
        leader.answers["GetShardConfiguration"] = [known | {"node_id": "n2", "members": [member], "split": split}]
        done = await typed(follower, tmp_path, "shards", "show", "3")
    assert rows_in(done.out)[1:] == [
        "node | state | role | replica | match index | lag",
        "n2 | unspecified | voter | 4 | 9 | 1",
        "shard 3 is being split at 80000000: shard 6 gets the upper range",
    ]


async def test_halted_shards_are_listed_with_their_command(node, tmp_path):
    halted = {"shard_id": 3, "raft_index": 1042, "offset": 1, "cause": "it ended twice", "node_id": "n1"}
    node.answers["ListHalted"] = [{"halted": [halted | {"document": {"space": "counter", "key": "visits"}}]}]
    node.answers["ExplainPlacement"] = [SETTLED]
    done = await typed(node, tmp_path, "shards", "list", "--halted")
    assert (done.code, rows_in(done.out)[1:]) == (Exit.NO, ["3 | n1 | 1042 | 1 | counter/visits | it ended twice"])


async def test_why_says_when_every_replica_is_in_place(node, tmp_path):
    node.answers["ExplainPlacement"] = [SETTLED]
    done = await typed(node, tmp_path, "shards", "why")
    assert (done.code, rows_in(done.out)) == (Exit.DONE, ["every replica is where it should be | n1 decides"])


async def test_why_advises_on_a_shard_without_a_quorum(node, tmp_path, monkeypatch):
    lost = [{"shard": 3, "missing": ["n2", "n3"]}, {"shard": 4, "missing": ["n4"]}]
    monkeypatch.setattr("cluster.cli.shards.placement.lost_quorums", AsyncMock(return_value=lost))
    node.answers["ExplainPlacement"] = [SETTLED | {"shards": [{"shard_id": 3, "state": "unknown"}]}]
    *_, problem, advice = rows_in((await typed(node, tmp_path, "shards", "why", "3")).out)
    assert problem == "shard 3: no majority of the voters is alive, n2, n3 missing"
    assert advice.endswith("moot shards recover --lost n2,n3 --dry-run")


async def test_a_freeze_says_if_it_changes_nothing(node, tmp_path):
    node.answers["FreezePlacement"] = [{"frozen_shards": [3]}]
    assert (await typed(node, tmp_path, "shards", "freeze", "3")).out == "shard 3 is frozen, as before\n"


async def test_earlier_recoveries_are_listed(node, tmp_path):
    shards = [{"shard_id": 3, "source": "n1", "last_index": 17}]
    node.answers["ListRecoveries"] = [
        {"recoveries": [{"at_ms": 1_800_000_000_000, "by": "olga@staff", "reason": "fire", "lost": ["n2"], "shards": shards}]}
    ]
    done = await typed(node, tmp_path, "shards", "recover", "--list")
    assert rows_in(done.out)[1:] == ["2027-01-15 08:00 | olga@staff | fire | n2 | 3 (n1, 17)"]


async def test_an_unchanged_replication_factor_is_reported_as_such(node, tmp_path, monkeypatch):
    row = {"replication_factor": 3, "previous": 3, "changed": False, "progress": None}
    monkeypatch.setattr("cluster.cli.shards.replicate.replication.replicate", AsyncMock(return_value=row))
    assert (await typed(node, tmp_path, "shards", "replicate", "3")).out == "the replication factor is already 3\n"
    assert (await typed(node, tmp_path, "shards", "replicate", "3", "--json")).json == row


async def test_where_names_the_shard_and_the_leader_of_a_document(node, tmp_path):
    node.answers["Where"] = [{"hash": 255, "shard": {"shard_id": 3, "leader": "n1"}, "leader_gateway_address": "a:1"}]
    assert rows_in((await typed(node, tmp_path, "where", "chat/lobby")).out)[1:] == ["chat/lobby | 000000ff | 3 | n1 | a:1"]
