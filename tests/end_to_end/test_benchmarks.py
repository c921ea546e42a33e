"""Tests for `moot demo` and `moot bench`: the keys of their --json output, and that they leave no process running."""

from __future__ import annotations

import tempfile
from collections.abc import Callable
from pathlib import Path

import psutil
import pytest
from hypothesis import given
from hypothesis import strategies as st

from chaos.bench.load import PAYLOAD_BYTES, payload
from chaos.bench.measuring import percentile
from chaos.bench.send import WORKLOADS
from cluster.foundation.command_errors import Exit
from tests.cli.terminal import Finished, called

Run = Callable[..., Finished]


@pytest.fixture(name="run")
def command_with_its_own_temporary_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    """Runs `moot ... --json` in this process, so that its clusters use the launcher of all tests."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    return lambda *arguments: called(*arguments, "--json", cwd=tmp_path)


def nodes_below(folder: Path) -> list[psutil.Process]:
    """The running processes that work below a folder."""
    return [each for each in psutil.process_iter(["cwd"]) if Path(each.info["cwd"] or "/").is_relative_to(folder)]


@pytest.mark.extended
def test_the_demo_kills_leaders_and_all_nodes_and_loses_nothing(tmp_path: Path, run: Run) -> None:
    shown = run("demo", "--messages", "150", "--seed", "4")
    assert shown.code == Exit.DONE, shown.out
    found = shown.json
    assert set(found) >= {
        "messages",
        "kills",
        "lost",
        "duplicated",
        "text_matches",
        "watcher_matches",
        "watcher_resets",
        "hashes_equal",
        "unavailable_ms",
        "seconds",
        "messages_per_s",
        "after_restart",
        "seed",
        "passed",
    }
    assert (found["messages"], found["lost"], found["duplicated"], found["watcher_resets"]) == (150, 0, 0, 0)
    for check in ("passed", "in_order", "text_matches", "watcher_matches", "hashes_equal"):
        assert found[check], (check, found)
    again = found["after_restart"]
    assert (again["lost"], again["duplicated"], again["text_matches"], again["hashes_equal"]) == (0, 0, True, True)
    assert found["kills"] == len(found["unavailable_ms"]) == 2
    assert all(kill["message"] < 150 for kill in found["killed"]), "both leaders were killed before the last message"
    assert all(pause_ms > 0 for pause_ms in found["unavailable_ms"])
    assert "killed" in shown.err, "progress goes to stderr, line by line"
    assert nodes_below(tmp_path) == []
    assert list(tmp_path.iterdir()) == []


@pytest.mark.extended
def test_watch_measures_deltas_and_the_cpu_wait_of_each_process(tmp_path: Path, run: Run) -> None:
    counts = ("--viewers", "20", "--documents", "2", "--rate", "400", "--nodes", "2")
    shown = run("bench", "watch", *counts, "--seconds", "3", "--repeat", "1", "--stuck", "0")
    assert shown.code == Exit.DONE, shown.err
    found = shown.json
    assert (found["viewers"], found["nodes"], found["stuck_bytes"]) == (20, 2, 0)
    assert found["deltas_per_s"] > 0
    assert found["own_p50_ms"] <= found["p50_ms"] <= found["p99_ms"] <= found["max_ms"]
    assert set(found["waited_percent"]) == set(found["cpu_us_per_delta"]) == {"n1", "n2", "client"}
    assert nodes_below(tmp_path) == []


@pytest.mark.extended
def test_send_measures_every_workload_in_an_insecure_and_a_secure_cluster(tmp_path: Path, run: Run) -> None:
    options = ("--workloads", "all", "--tls", "--levels", "16", "--seconds", "0.2", "--repeat", "1", "--documents", "8")
    shown = run("bench", "send", *options)
    assert shown.code == Exit.DONE, shown.err
    assert [row["workload"] for row in shown.json["workloads"]] == list(WORKLOADS)
    for row in shown.json["workloads"]:
        for found in (row["moot"], row["moot_tls"]):
            assert found["acked_per_s"] > 0
            assert 0 < found["p50_ms"] <= found["p99_ms"] <= found["max_ms"]
        assert row["moot_tls"]["cpu_ratio"] == pytest.approx(
            row["moot_tls"]["nodes_cpu_us"] / row["moot"]["nodes_cpu_us"], abs=0.01
        )
    assert nodes_below(tmp_path) == []


@pytest.mark.extended
def test_recover_restores_all_messages_by_replay(run: Run) -> None:
    shown = run("bench", "recover", "--messages", "500", "--single-messages", "50")
    assert shown.code == Exit.DONE, shown.err
    for messages, found in ((500, shown.json), (50, shown.json["single"])):
        assert (found["messages"], found["lost"]) == (messages, 0)
        assert found["replayed_per_s"] > 0
        assert 0 < found["restart_to_gateway_s"] <= found["restart_to_read_s"] <= found["restart_to_all_replicas_s"]


@pytest.mark.extended
def test_failover_measures_how_long_no_write_is_acknowledged_and_that_none_is_lost(tmp_path: Path, run: Run) -> None:
    arguments = ("--kills", "1", "--kinds", "kill,transfer", "--seed", "1")
    shown = run("bench", "failover", *arguments)
    assert shown.code == Exit.DONE, shown.err
    assert set(shown.json["kinds"]) == {"kill", "transfer"}
    for kind in ("kill", "transfer"):
        measured = shown.json["kinds"][kind]["moot"]
        assert 0 < measured["min_ms"] <= measured["p50_ms"] <= measured["max_ms"]
        assert len(measured["gaps_ms"]) == 1
    assert nodes_below(tmp_path) == []


@pytest.mark.extended
def test_gossip_measures_how_soon_the_others_declare_a_killed_node_dead(tmp_path: Path, run: Run) -> None:
    shown = run("bench", "gossip", "--rounds", "1", "--seed", "1")
    assert shown.code == Exit.DONE, shown.err
    assert (shown.json["members"], shown.json["rounds"]) == (3, 1)
    assert 0 < shown.json["moot"]["p50_ms"] == shown.json["moot"]["max_ms"]
    assert nodes_below(tmp_path) == []
    assert run("bench", "gossip", "--against", "etcd").code == Exit.USAGE


@pytest.mark.extended
def test_a_tally_has_exactly_what_clients_have_added_although_their_gateway_was_killed(tmp_path: Path, run: Run) -> None:
    shown = run("bench", "tally", "--rate", "5000", "--clients", "3", "--seconds", "2", "--kill-gateway")
    assert shown.code == Exit.DONE, shown.err
    found = shown.json
    assert 0 < found["commands"] < found["added"]
    assert 0 < found["p50_ms"] <= found["p99_ms"]
    assert nodes_below(tmp_path) == []


def test_unknown_kind_of_failover_is_refused(run: Run) -> None:
    shown = run("bench", "failover", "--kinds", "kill,burn")
    assert (shown.code, "pause" in shown.out + shown.err) == (Exit.USAGE, True)


@pytest.mark.extended
def test_idle_measures_many_groups_and_a_baseline_with_few(tmp_path: Path, run: Run) -> None:
    # Few groups: the benchmark waits until every node leads as many, which takes seconds for each group.
    arguments = ("--groups", "6", "--seconds", "0.3", "--wakes", "2")
    shown = run("bench", "idle", *arguments)
    assert shown.code == Exit.DONE, shown.err
    found = shown.json
    assert (found["groups"], found["nodes"]) == (6, 3)
    names = {"n1", "n2", "n3"}
    for figure in ("cpu_percent", "cpu_percent_baseline", "bytes_per_group", "rss_bytes", "rss_bytes_baseline"):
        assert set(found[figure]) == names, figure
    assert found["replicas"] == dict.fromkeys(names, 7), "6 groups and the system shard"
    assert 0 < found["start_s"] <= found["leaders_s"] <= found["quiet_s"]
    assert len(found["first_use_ms"]) == 2
    assert "of 7" in shown.err, "progress says how many groups have leaders"
    assert nodes_below(tmp_path) == []


@pytest.mark.extended
def test_grow_measures_the_same_active_documents_after_each_step(tmp_path: Path, run: Run) -> None:
    arguments = ("--documents", "200", "--active", "20", "--shards", "2", "--seconds", "0.3")
    shown = run("bench", "grow", *arguments)
    assert shown.code == Exit.DONE, shown.err
    found = shown.json
    assert (found["documents"], found["active"], found["nodes"]) == (200, 20, 3)
    first, last = found["steps"]
    assert [step["documents"] for step in found["steps"]] == [20, 200]
    names = {"n1", "n2", "n3"}
    for step in found["steps"]:
        for figure in ("rss_bytes", "in_memory", "disk_bytes"):
            assert set(step[figure]) == names, figure
        assert min(step["acked_per_s"], step["restarted_rss_bytes"], step["join_s"], step["replica_s"]) > 0
        assert 0 < step["restart_s"] <= step["current_s"]
    assert found["ratio"]["documents"] == 10
    assert found["ratio"]["disk_bytes"] == pytest.approx(
        sum(last["disk_bytes"].values()) / sum(first["disk_bytes"].values()), 0.01
    )
    assert nodes_below(tmp_path) == []
    assert list(tmp_path.iterdir()) == []


def test_more_active_documents_than_documents_are_refused(tmp_path: Path) -> None:
    assert called("bench", "grow", "--documents", "10", "--active", "11", cwd=tmp_path).code == Exit.USAGE


@given(values=st.lists(st.floats(0, 1000), min_size=1), percent=st.sampled_from([0.1, 50, 99, 100]))
def test_percentile_is_the_nearest_rank(values: list[float], percent: float) -> None:
    ascending = sorted(values)
    found = percentile(ascending, percent)
    assert found in ascending
    assert sum(value <= found for value in ascending) >= len(ascending) * percent / 100
    assert sum(value < found for value in ascending) < max(1.0, len(ascending) * percent / 100)


def test_each_payload_is_new_and_has_100_bytes() -> None:
    payloads = {payload() for _ in range(1000)}
    assert len(payloads) == 1000
    assert set(map(len, payloads)) == {PAYLOAD_BYTES} == {100}


@pytest.mark.parametrize("levels", ["", "0", "1,", "-5"])
def test_invalid_levels_are_refused(levels: str, tmp_path: Path) -> None:
    assert called("bench", "send", "--levels", levels, cwd=tmp_path).code == Exit.USAGE


@pytest.mark.extended
def test_links_propagate_a_change_through_a_chain_and_a_cycle_settles(tmp_path: Path, run: Run) -> None:
    shown = run("bench", "links", "--chain", "3", "--seconds", "0.2")
    assert shown.code == Exit.DONE, shown.err
    for where in ("one_node", "two_nodes"):
        found = shown.json[where]
        assert found["writes"] > 0
        assert 0 < found["p50_ms"] <= found["p99_ms"]
    assert (shown.json["ring_updates"], shown.json["ring_silent"]) == (4, True), (
        "the write, and news of it for each of the three"
    )
    assert nodes_below(tmp_path) == []


@pytest.mark.extended
def test_typed_calls_are_compared_with_generic_ones(tmp_path: Path, run: Run) -> None:
    shown = run("bench", "typed", "--seconds", "0.5", "--repeat", "1", "--watchers", "2")
    assert shown.code == Exit.DONE, shown.err
    assert [level["in_flight"] for level in shown.json["writes"]] == [1, 64]
    for level in shown.json["writes"]:
        assert level["ratio"]["cpu_us"] == pytest.approx(level["typed"]["cpu_us"] / level["generic"]["cpu_us"], abs=0.01)
    assert 0 < shown.json["neighbor"]["typed"]["p50_ms"] <= shown.json["neighbor"]["typed"]["p99_ms"]
    assert nodes_below(tmp_path) == []


@pytest.mark.extended
def test_three_services_are_measured_together_apart_and_without_moot(tmp_path: Path, run: Run) -> None:
    shown = run("bench", "services", "--levels", "2", "--seconds", "0.2", "--repeat", "1")
    assert shown.code == Exit.DONE, shown.err
    (level,) = shown.json["levels"]
    three = {"n1", "n2", "n3", "client"}
    names = {
        "one_node": {"n1", "client"},
        "one_leader": three,
        "three_leaders": three,
        "grpc": {"Stock", "Pages", "Orders", "client"},
    }
    for form, processes in names.items():
        found = level[form]
        assert found["requests"] > 0
        assert 0 < found["p50_ms"] <= found["p99_ms"]
        assert set(found["cpu_us_per_request"]) == processes
    assert nodes_below(tmp_path) == []
