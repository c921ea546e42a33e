"""Tests for `moot nodes --why NODE`, which shows every node's view of one node's health, with the reasons."""

from __future__ import annotations

from pathlib import Path

from cluster.errors import UnknownNode
from cluster.foundation.command_errors import Exit
from tests.cli.scripted import scripted, typed

WHY = ("nodes", "--why", "n3")
NEVER_MET = UnknownNode("gossip on n1 has not met n3")


def opinion(observer: str, state: str, **fields: object) -> dict[str, object]:
    held: dict[str, object] = {
        "observer": observer,
        "node_id": "n3",
        "state": f"NODE_STATE_{state}",
        "published": f"NODE_STATE_{state}",
        "boot_generation": 4,
        "incarnation": 2,
        "in_state_ms": 1500,
        "accusers": [],
        "paths": [],
        "rtt_us": 700,
        "episodes": [],
        "local_health": 0,
        "stalls": 0,
        "refutations": 0,
    }
    return {**held, **fields}


DIED = opinion(
    "n1",
    "DEAD",
    accusers=["n2"],
    paths=[{"path": "datagram", "works": False}, {"path": "data", "works": True}],
    local_health=3,
    stalls=2,
    episodes=[
        {
            "ago_ms": 4000,
            "what": "suspected",
            "teller": "n9",
            "accusers": [{"node_id": "n2", "paths": ["direct", "stream"]}],
            "boot_generation": 4,
            "incarnation": 2,
        }
    ],
)


async def test_every_responding_node_reports_who_suspected_a_node_when_and_how(tmp_path: Path) -> None:
    """Trap 20: the logs of the victim name no accuser."""
    async with scripted("n1", "n2") as (first, second):
        first.answers["ExplainNode"] = [DIED]
        second.answers["ExplainNode"] = [opinion("n2", "ALIVE")]
        told = await typed(first, tmp_path, *WHY, "--json")
        assert told.code == Exit.NO, "somebody does not hold it alive"
        answer = told.json
        assert [(each["observer"], each["state"], each["paths"]) for each in answer["opinions"]] == [
            ("n1", "dead", {"datagram": False, "data": True}),
            ("n2", "alive", {}),
        ]
        (episode,) = answer["opinions"][0]["episodes"]
        assert episode["accusers"] == [{"node_id": "n2", "paths": ["direct", "stream"]}]
        assert (answer["unmet"], answer["silent"]) == ([], [])
        shown = await typed(first, tmp_path, *WHY)
        assert "n2 (direct+stream)" in shown.out
        assert "data path; not by datagrams" in shown.out
        assert "health 3 of 8" in shown.out


async def test_a_node_that_no_other_node_knows_is_an_error(tmp_path: Path) -> None:
    async with scripted("n1", "n2") as (first, second):
        first.answers["ExplainNode"] = [NEVER_MET]
        second.answers["ExplainNode"] = [opinion("n2", "ALIVE")]
        told = await typed(first, tmp_path, *WHY, "--json")
        assert told.code == Exit.DONE
        assert told.json["unmet"] == ["n1"]
        second.answers["ExplainNode"] = [NEVER_MET]
        told = await typed(first, tmp_path, *WHY, "--json")
        assert told.code == Exit.REFUSED
        error = told.json["error"]
        assert error["reason"] == "UNKNOWN_NODE"
        assert "moot nodes" in error["next"]


async def test_a_node_that_has_not_met_the_subject_is_named(tmp_path: Path) -> None:
    async with scripted("n1", "n2") as (first, second):
        first.answers["ExplainNode"] = [NEVER_MET]
        second.answers["ExplainNode"] = [opinion("n2", "ALIVE")]
        assert (await typed(first, tmp_path, *WHY)).out.splitlines()[-1] == "do not know it: n1"
