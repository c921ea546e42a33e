"""Tests that `moot top` aggregates the reports of all nodes."""

from cluster.tools.status.load import KINDS, added_up


def told(node, busy_ms, **most):
    kinds = {kind: [] for kind in (*KINDS, "handlers", "workers", "clients", "packets")} | {"sync_ms": None, "streams_max": 9}
    return {"node_id": node, "window_ms": 1000, "busy_ms": busy_ms, "calls": 50, "p99_ms": 7.0, **kinds, **most}


def test_what_several_nodes_work_on_is_one_row_and_the_busiest_is_first():
    rows = [
        told("n1", 300, spaces=[{"name": "chat", "ms": 100}, {"name": "shop", "ms": 150}]),
        told("n2", 900, spaces=[{"name": "chat", "ms": 700}]),
    ]
    found = added_up(rows)
    assert [(row["name"], row["busy"], row["calls_per_second"]) for row in found["nodes"]] == [("n2", 0.9, 50), ("n1", 0.3, 50)]
    assert found["spaces"] == [{"name": "chat", "busy": 0.8}, {"name": "shop", "busy": 0.15}]


def test_a_document_shows_the_principal_that_caused_most_of_its_work():
    parts = [
        {"name": "chat/a", "ms": ms, "principal": who, "reads": reads}
        for ms, who, reads in ((9, "ann", True), (1, "bob", False))
    ]
    found = added_up([told(f"n{place}", 10, documents=[part]) for place, part in enumerate(parts)])
    assert found["documents"] == [{"name": "chat/a", "busy": 0.01, "principal": "ann", "reads": True}]


def test_a_missing_response_counts_as_no_work():
    kinds = ("nodes", "shards", "spaces", "documents", "principals", "handlers", "paused", "workers", "clients")
    assert added_up([]) == {"window_ms": 0, "named": False, **{kind: [] for kind in kinds}}


def test_a_handler_has_the_time_of_one_call_however_many_replicas_run_it():
    buy = {"space": "shop", "handler": "buy", "ms": 100, "calls": 20}
    assert added_up([told(node, 200, handlers=[buy]) for node in ("n1", "n2")])["handlers"] == [
        {"name": "shop buy", "busy": 0.2, "each_ms": 5.0}
    ]


def test_the_client_with_most_open_across_all_nodes_is_first():
    ann, eve = [{"principal": who, "streams": streams, "watches": 1} for who, streams in (("ann", 5), ("eve", 4))]
    found = added_up([told("n1", 0, clients=[ann, eve]), told("n2", 0, clients=[eve])])
    assert found["clients"] == [{"name": "eve", "streams": 8, "watches": 2}, {"name": "ann", "streams": 5, "watches": 1}]


def test_pauses_are_summed_over_nodes_and_documents_paused_now_are_first():
    def paused(document, pauses, now):
        return {"document": document, "handler": "sum", "pauses": pauses, "now": now}

    rows = [
        told("n1", 0, paused=[paused("shop/a", 90, False), paused("shop/b", 1, False)]),
        told("n2", 0, paused=[paused("shop/b", 2, True)]),
    ]
    assert added_up(rows)["paused"] == [
        {"name": "shop/b", "handler": "sum", "pauses": 3, "now_on": ["n2"]},
        {"name": "shop/a", "handler": "sum", "pauses": 90, "now_on": []},
    ]
