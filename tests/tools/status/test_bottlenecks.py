"""Tests for the findings of `moot status` about disks, networks, code, workers and clients, from recent node metrics."""

from __future__ import annotations

from typing import Any

from tests.tools.status.findings import found, texts, work_row


def sending(node: str, **resent: int) -> dict[str, Any]:
    return work_row(node, packets=[{"peer": peer, "sent": 200, "resent": count} for peer, count in resent.items()])


def test_a_slow_disk_is_named_but_no_single_slow_sync() -> None:
    rows = [
        work_row("n1", syncs=90, sync_ms=256),
        work_row("n2", syncs=1, sync_ms=900),
        work_row("n3", syncs=90, sync_ms=4),
        work_row("n4"),
    ]
    assert texts(*rows) == ["n1: its disk is slow: a sync takes 256 ms"]


def test_the_node_is_named_that_all_links_with_losses_have_in_common() -> None:
    (lossy,) = found(sending("n1", n2=2, n3=30), sending("n2", n1=0, n3=30), sending("n3", n1=30, n2=30))
    assert lossy["text"] == "the network loses packets between n3 and n1, n2: 15 % are retransmitted"
    assert lossy["next"].endswith("moot node drain n3")


def test_no_node_is_blamed_if_one_link_or_all_lose_packets() -> None:
    (one,) = found(sending("n1", n2=20), sending("n2", n1=20))
    (all_of_them,) = found(sending("n1", n2=20), sending("n2", n3=20), sending("n3", n1=20))
    assert one["text"] == "the network loses packets between n1 and n2: 10 % are retransmitted"
    assert "between n1, n2 and n3" in all_of_them["text"]
    assert one["next"] == all_of_them["next"] == "check the network between them"


def test_traffic_to_a_dead_node_is_not_evidence_of_network_loss() -> None:
    assert texts(sending("n1", n2=9, n3=150), sending("n2", n1=0, n3=150)) == []


def test_failures_count_once_and_a_recent_deployment_is_named() -> None:
    shop = {"space": "shop", "count": 12, "handler": "buy", "replaced_ago_ms": 40_000}
    new, old, first = found(
        work_row("n1", failures=[shop, {"space": "chat", "count": 2, "replaced_ago_ms": 86_400_000}]),
        work_row("n2", failures=[shop | {"count": 11}, {"space": "dice", "count": 1}]),
    )
    assert new["text"] == "the code of shop has failed 12 times recently, last in buy; it was deployed 40.0 s ago"
    assert new["next"].endswith("moot space rollback shop")
    assert (old["next"], first["next"]) == ("moot space errors chat", "moot space errors dice")


def test_workers_that_let_asks_wait_are_named_and_people_are_not() -> None:
    pay = {"space": "shop", "principal": "pay@acme"}
    ann = {"space": "shop", "principal": "ann@acme", "documents_waiting": 1, "behind_ms": 50_000}
    thinking = {"space": "chat", "principal": "model@acme", "in_work": 3, "oldest_ms": 200_000}
    assert texts(
        work_row("n1", workers=[pay | {"in_work": 2, "oldest_ms": 5_000, "documents_waiting": 3, "behind_ms": 1_000}, ann]),
        work_row("n2", workers=[pay | {"documents_waiting": 4, "behind_ms": 20_000}, thinking]),
    ) == [
        "the workers of pay@acme have not kept up with shop for 20.0 s: they hold 2 asks, the oldest for 5.0 s, "
        "and more are waiting in 7 documents"
    ]


def test_a_client_is_named_before_it_reaches_a_bound() -> None:
    clients = [
        {"principal": "kiosk@acme", "streams": 600},
        {"principal": "wall@acme", "streams": 1, "watches": 6_000},
        {"principal": "server@acme", "streams": 300, "watches": 9_000},
    ]
    assert texts(work_row("n1", clients=clients)) == [
        "kiosk@acme has 600 sessions and other streams open on n1 (max 1,024)",
        "wall@acme has 6,000 watches open on n1 (max 10,000 per session)",
    ]


def test_a_hung_process_is_distinguished_from_a_dead_one() -> None:
    assert texts(work_row("n2"), state="dead") == ["n1 is dead"]
    assert texts(work_row("n2", peers_hanging=["n1"]), state="dead")[0].startswith("n1 is dead: its process hangs")


def test_clients_that_waited_for_idle_nodes_are_a_note() -> None:
    (note,) = found(work_row("n1", calls=50, p99_ms=900, busy_ms=300))
    assert (note["severity"], note["text"]) == ("note", "latency was high: p99 900 ms on n1; no node was busy for long")
    assert texts(work_row("n1", calls=50, p99_ms=900, busy_ms=10_000)) == [], "a flood has begun 10 seconds ago"
