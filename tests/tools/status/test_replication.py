"""Tests for what `moot status` says while shards have fewer voters than the replication factor."""

from __future__ import annotations

import pytest

from cluster.tools.status.verdict import diagnose
from tests.tools.status.facts import cluster_of

STALLED = {"node_id": "n2", "shard": 2, "kind": "stalled", "raft_index": 7, "cause": "the code is being compiled"}
REPLAYING = {"node_id": "n2", "shard": 2, "applied_index": 6, "commit_index": 10, "leads": False}


def status_of(states=("alive",) * 3, placement=None, **more):
    """Diagnose a cluster in which shards 0 and 1 have three voters, shard 2 has two, and shard 3 has one."""
    data = cluster_of() | {"copies": 1}
    data["nodes"] = [cluster_of(node_id=f"n{number}", state=state)["nodes"][0] for number, state in enumerate(states, 1)]
    held = {("n1", "n2", "n3"): [0, 1], ("n1", "n2"): [2], ("n1",): [3]}
    data["voter_sets"] = [{"voters": voters, "outgoing": [], "shards": shards} for voters, shards in held.items()]
    data["placement"] |= {"frozen": False, "frozen_shards": [], **(placement or {})}
    return diagnose(data | more, 0, whole=True)


def severities(status):
    return {each["about"]: each["severity"] for each in status["findings"]}


def test_the_progress_is_a_note_but_the_cluster_is_not_settled():
    status = status_of(placement={"frozen_shards": [1]})
    (found,) = status["findings"]
    assert (found["severity"], found["text"]) == ("note", "2 of 4 shards have 3 replicas")
    assert (status["healthy"], status["settled"], status["shards_short_of_voters"]) == (True, False, [2, 3])


@pytest.mark.parametrize(
    ("facts", "cause", "remedy"),
    [
        ({"placement": {"frozen": True}}, "placement is frozen", "moot shards thaw"),
        ({"placement": {"frozen_shards": [1, 3]}}, "frozen for shard 3", "moot shards thaw 3"),
        ({"placement": {"automatic": False}}, "`placement` is off", "restart"),
        ({"placement": {"standstill": "3 of 7 nodes appear dead"}}, "paused", "moot shards why"),
        ({"awaits_hosts": True}, "share one host", "moot node invite"),
        ({"awaits_hosts": True, "alarms_held": True}, "share one host", "moot backup release"),
        ({"copies_wanted": 5}, "only 1 copy of some shards, not 5", "moot node invite"),
    ],
)
def test_a_warning_says_what_the_cluster_waits_for(facts, cause, remedy):
    (found,) = [each for each in status_of(**facts)["findings"] if each["about"] == "copies"]
    assert (found["severity"], cause in found["text"], remedy in found["next"]) == ("warning", True, True), found


def test_new_replicas_that_catch_up_are_errors_only_if_something_has_failed():
    catching_up = {"halted": [STALLED], "replicas_replaying": [REPLAYING | {"shard": 1}]}
    assert severities(status_of(**catching_up)) == {"halted": "note", "replay": "note", "copies": "note"}
    found = severities(status_of(("alive", "alive", "alive", "dead"), **catching_up))
    assert (found["halted"], found["replay"]) == ("error", "error")
    assert severities(status_of(halted=[STALLED | {"kind": "failed"}]))["halted"] == "error"
    assert severities(status_of(replicas_replaying=[REPLAYING | {"leads": True}]))["replay"] == "error"


@pytest.mark.parametrize(("shards", "severity"), [([2], None), ([1, 2], "error")])
def test_voters_on_one_host_are_an_error_only_in_a_shard_that_has_all_its_voters(shards, severity):
    host = {"label": "host", "name": "a", "nodes": ["n1", "n2"], "shards_stopped": [], "why": None, "failures_tolerated": 0}
    assert severities(status_of(failure_domains=[host | {"shards_misplaced": shards}])).get("hosts") == severity
