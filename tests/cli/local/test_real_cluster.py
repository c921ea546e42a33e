"""Tests cuts and resizing on the real nodes of `moot up`. tests/smoke follows the manual's walk-through."""

from contextlib import suppress

import psutil
import pytest

from cluster.foundation.command_errors import Exit
from cluster.tools.local.local_cluster import LocalCluster
from tests.cli.terminal import called, moot, patience, until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]
STARTS_PROCESSES = {"up", "down", "restart", "cut", "heal"}


@pytest.fixture
def typed(tmp_path):
    def type_there(text, code=Exit.DONE):
        words = text.split()
        with patience():
            done = (moot if words[0] in STARTS_PROCESSES else called)(*words, "--json", cwd=tmp_path)
        assert code in (None, done.code), done
        return done.json

    yield type_there
    moot("down", cwd=tmp_path)
    until(lambda: processes_of(tmp_path), lambda left: not left)


def processes_of(folder):
    """Return the command lines of the processes that work in a directory or name it."""
    found = []
    for process in psutil.process_iter():
        with suppress(psutil.Error):
            if str(folder / ".moot") in " ".join([process.cwd(), *process.cmdline()]):
                found.append(" ".join(process.cmdline()))
    return found


def has_relay(folder):
    return any("relay_process" in line for line in processes_of(folder))


def nodes_when(typed, **states):
    def nodes():
        return {row["node_id"]: row for row in typed("status", None)["nodes"]}

    return until(nodes, lambda rows: {name: rows[name]["state"] for name in states if name in rows} == states)


def test_a_cluster_without_regions_has_a_relay_only_from_its_first_cut(typed, tmp_path):
    typed("up --detach --shards 1")
    typed("doc create counter/c")
    assert not has_relay(tmp_path)

    typed("cut n1")
    assert has_relay(tmp_path)
    assert nodes_when(typed, n1="dead", n2="alive")["n1"]["process"] == "running"
    assert typed("doc send counter/c add")["answer"] == 1
    typed("heal")
    nodes_when(typed, n1="alive")

    typed("down")
    assert not LocalCluster.open(tmp_path / ".moot").network.relayed


@pytest.mark.extended
def test_a_secure_cluster_keeps_its_regions_but_not_its_cuts(typed):
    typed("up --detach --secure --regions 20,40,60 --routers 1 --shards 1")
    typed("doc create counter/c")
    typed("cut b")
    nodes_when(typed, n2="dead")
    typed("restart n2")
    typed("restart n1")
    assert typed("doc send counter/c add")["answer"] == 1
    typed("down")

    assert typed("up --detach --nodes 4")["started"] == ["n1", "n2", "n3", "r1", "n4"]
    rows = nodes_when(typed, n2="alive", n4="alive")
    assert [row["labels"]["region"] for row in rows.values()] == list("abca")
    assert typed("doc send counter/c add")["answer"] == 2
    assert until(lambda: nodes_when(typed)["n1"]["round_trips_us"].get("n3")) >= 60_000


@pytest.mark.extended
def test_an_interrupted_shrink_is_cancelled_or_completed(typed, tmp_path):
    def names(text):
        return [row["node_id"] for row in typed(text)["nodes"]]

    typed("up --detach --nodes 1")
    typed("doc create counter/c")
    assert names("up --detach --nodes 5") == ["n1", "n2", "n3", "n4", "n5"]
    until(lambda: typed("status", None), lambda status: status["copies"] == 3 and status["settled"])
    assert typed("up --detach --nodes 2", Exit.REFUSED)

    typed("shards freeze")
    holder = next(row["node_id"] for row in typed("status", None)["nodes"][1:] if row["replicas"])
    typed(f"node decommission {holder} --timeout 0", Exit.NO)
    assert len(names("up --detach --nodes 5")) == 5
    assert typed(f"node decommission {holder} --status", Exit.NO)["standing"] == "active"
    typed("shards thaw")

    typed(f"node decommission {holder} --timeout 0", Exit.NO)
    local = LocalCluster.open(tmp_path / ".moot")
    until(lambda: local.state(local.find(holder)) == "stopped")
    typed("down")
    assert holder not in names("up --detach")
    assert len(names("up --detach --nodes 3")) == 3
    assert typed("doc send counter/c add")["answer"] == 1
