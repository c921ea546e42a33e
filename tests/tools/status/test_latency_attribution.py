"""Tests for the findings of `moot status` about high latency, from recent node metrics."""

from __future__ import annotations

from typing import Any

from cluster.foundation.humanize import visible
from cluster.tools.status.latency_attribution import long_work, slow_answers, slowness_row
from cluster.v1 import admin_pb2


def spent(name: str, ms: float, principal: str | None = "eve@acme", *, reads: bool = False) -> dict[str, Any]:
    return {"name": name, "ms": ms, "principal": principal, "reads": reads}


def node(name: str, p99_ms: float | None, busy_ms: int, *documents: dict[str, Any], **more: Any) -> dict[str, Any]:
    row = {"node_id": name, "window_ms": 20_000, "busy_ms": busy_ms, "calls": 100, "p99_ms": p99_ms, "longest": None}
    return {**row, "documents": list(documents), "principals": [], "spaces": [], **more}


def test_answers_are_slow_if_clients_wait_and_nodes_are_busy() -> None:
    hot = spent("burn/hot", 16_600)
    assert slow_answers([node("n1", 2_200.0, 20_000, hot), node("n2", 900.0, 20_000, hot), node("n3", 3.0, 100)]) == (
        "latency is high: p99 2.2 s on n1, n2; 83 % of their time goes to burn/hot, sent by eve@acme",
        "make its handlers cheaper (moot space errors burn), or limit their steps: "
        "moot space settings burn --set steps_max=100000",
    )
    assert slow_answers([node("n1", 2_200.0, 4_000, hot)]) is None, "they wait for something else, such as an election"
    assert slow_answers([node("n1", 100.0, 20_000, hot)]) is None, "a busy node may be quick"
    assert slow_answers([node("n1", None, 20_000, hot)]) is None


def test_the_node_that_is_busy_is_named_if_others_wait_for_it() -> None:
    rows = [node("n1", 800.0, 1_000), node("n2", None, 18_000, spent("burn/hot", 9_000, None, reads=True))]
    found = slow_answers(rows)
    assert found is not None
    assert found[0] == "latency is high: p99 800 ms on n1; 50 % of the time of n2 goes to burn/hot, read by several principals"


def test_a_principal_or_a_space_is_named_if_no_document_takes_much() -> None:
    few = spent("burn/1", 100)
    eve, burn = {"name": "eve@acme", "ms": 19_000}, {"name": "burn", "ms": 20_000}
    by_eve = slow_answers([node("n1", 800.0, 20_000, few, principals=[eve], spaces=[burn])])
    by_space = slow_answers([node("n1", 800.0, 20_000, few, spaces=[burn])])
    by_nobody = slow_answers([node("n1", 800.0, 20_000, few)])
    assert by_eve is not None
    assert by_space is not None
    assert by_nobody is not None
    assert by_eve[0].endswith("95 % of their time goes to the requests of eve@acme")
    assert by_space == ("latency is high: p99 800 ms on n1; 100 % of their time goes to the space burn", by_space[1])
    assert by_eve[1].endswith("moot space usage burn")
    assert "no single document, space or user" in by_nobody[0]


def test_a_single_long_piece_of_work_is_named_once_for_all_nodes_that_did_it() -> None:
    rows = [node(name, 5.0, 1_500, longest=spent("burn/hot", ms)) for name, ms in (("n1", 1_400), ("n2", 1_300), ("n3", 20))]
    rows.append(node("n4", 5.0, 900, longest=spent("big/one", 800, "rita@acme", reads=True)))
    assert [text for text, _ in long_work(rows)] == [
        "n1, n2 stalled for 1.4 s: a message from eve@acme to burn/hot",
        "n4 stalled for 800 ms: a read by rita@acme of big/one",
    ]


def test_names_cannot_change_what_a_terminal_shows() -> None:
    (told,) = long_work([node("n1", 5.0, 900, longest=spent("big/\x1b[2Jone", 800, "r\u202eta@acme"))])
    assert "a message from r\\u202eta@acme to big/\\u001b[2Jone" in visible(told[0])  # as every command prints it


def test_a_caller_who_cannot_see_names_still_sees_the_duration() -> None:
    answer = admin_pb2.GetStatusResponse(node_id="n1")
    answer.recent_work.window_ms = answer.recent_work.busy_ms = 10_000
    answer.recent_work.calls, answer.recent_work.p99_ms = 9, 700.0
    answer.recent_work.longest.ms = 600
    row = slowness_row(answer)
    assert slow_answers([row]) == (
        "latency is high: p99 700 ms on n1",
        "an operator can see the source of the load in moot status",
    )
    assert list(long_work([row])) == [("n1 stalled for 600 ms", "an operator can see the cause in moot status")]
