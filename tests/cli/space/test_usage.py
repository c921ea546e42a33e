"""Tests for `moot space usage`, which sums the counts of all nodes, and `moot space fund`, which reports the balance."""

from __future__ import annotations

from pathlib import Path

from tests.cli.scripted import ScriptedNode, scripted, typed

BALANCE = {
    "paid": 1_000,
    "left": -50,
    "limited": True,
    "payments": [{"at_ms": 1_700_000_000_000, "by": "ann@staff", "steps": 1_000, "reason": "for May"}],
}


async def test_usage_is_summed_over_all_nodes(tmp_path: Path) -> None:
    async with scripted("n1", "n2") as (first, second):
        first.answers["GetUsage"] = [
            {
                "steps": 300,
                "steps_read": 50,
                "documents": [{"name": "a", "steps": 300}],
                "principals": [{"name": "ann@acme", "steps": 300}],
            }
        ]
        second.answers["GetUsage"] = [
            {
                "steps": 500,
                "documents": [{"name": "b", "steps": 400}, {"name": "a", "steps": 100}],
                "principals": [{"name": "ben@acme", "steps": 500}],
                "balance": BALANCE,
            }
        ]
        found = (await typed(first, tmp_path, "space", "usage", "chat", "--limit", "1", "--json")).json
        assert found["steps"] == 800
        assert found["documents"] in ([{"name": "a", "steps": 400}], [{"name": "b", "steps": 400}])
        assert found["principals"] == [{"name": "ben@acme", "steps": 500}]
        assert found["balance"]["left"] == -50
        shown = (await typed(first, tmp_path, "space", "usage", "chat")).out
        assert "50 of them for readers" in shown
        assert "-50 steps left" in shown
        assert "for May" in shown


async def test_a_payment_is_sent_as_it_was_typed(node: ScriptedNode, tmp_path: Path) -> None:
    node.answers["FundSpace"] = [{"balance": BALANCE | {"left": 950, "daily": 70}}]
    done = await typed(node, tmp_path, "space", "fund", "chat", "1000", "--reason", "for May")
    assert (done.code, "950 steps left, at least 70 each day" in done.out) == (0, True)
    asked = {"space": "chat", "steps": 1_000, "daily": None, "unlimited": False, "reason": "for May"}
    assert node.asked("FundSpace") == [asked]
    for wrong in (("-5",), ("--reason", "for June")):
        refused = await typed(node, tmp_path, "space", "fund", "chat", *wrong)
        assert refused.code == 2
    assert node.asked("FundSpace") == [asked], "without a number the space would have nothing, and could not write"
