"""Tests for chaos runs against real processes: bug detection and cleanup."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from chaos.live.authored.guard import CLUSTER, clean_up
from chaos.live.authored.record import LiveRecord
from chaos.live.authored.run import run_live, run_there
from chaos.live.authored.running_cluster import RunningCluster
from chaos.live.authored.schedule import PlannedFault, Schedule, draw
from chaos.live.processes import LiveCluster
from cluster.chaos import Actor, Chaos, Run, eventually, rule
from cluster.chaos.declaration import read_declaration
from cluster.errors import InvalidRequest
from cluster.tools.local.connections import access_to_local
from tests.chaos.authored.guide_code import BANK, SALE, TRANSFERS
from tests.chaos.live.authored.lobby import Lobby
from tests.chaos.live.authored.shoppers import Vouchers
from tests.cli.terminal import called, environment, moot, until
from tests.examples.players import Guests
from tests.seeds import sample


class Visitors(Chaos[Lobby]):
    @rule
    async def wave(self, me: Actor) -> None:
        await me.wave()

    @eventually
    def people_are_here(self, lobby: Lobby, run: Run) -> None:
        for actor in run.actors:
            assert actor.view is None or actor.who in lobby.people

    @eventually
    def connections_are_here(self, lobby: Lobby, run: Run) -> None:
        for actor in run.actors:
            assert actor.view is None or actor.who in lobby.connections.values()


@pytest.mark.extended
async def test_a_bug_that_shows_when_nodes_die_is_found_and_its_corrected_twin_is_not(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("chaos.live.authored.run.QUIET_MS", 500)  # no alarm is pending in a lobby
    # First, visitors wave. Then one has to be back before n2 is, or the document hears first that its connection is gone.
    schedule = Schedule(seconds=8, faults=[PlannedFault(at_s=5, for_s=2.5, kill="n2")])
    record = await run_live("test_lobby.py::Visitors", read_declaration(Visitors), schedule, 1, tmp_path / "cluster")
    assert [broken.check for broken in record.violations] == ["people_are_here"]
    assert [(fault.what, fault.nodes) for fault in record.faults] == [("kill n2", ["n2"])]
    done = [call for call in record.calls if call.outcome == "done"]
    assert done
    assert all(call.applied for call in done)


async def test_no_http_request_is_lost_with_the_store_of_a_node(tmp_path: Path) -> None:
    schedule = Schedule(seconds=5, faults=[PlannedFault(at_s=2, for_s=0.2, wipe="leader")])
    record = await run_live("test_visitors.py", read_declaration(Guests), schedule, 1, tmp_path / "cluster")
    assert record.violations == []
    assert any(call.channel == "POST /sign" and call.applied for call in record.calls)
    (fault,) = record.faults
    (wiped,) = fault.nodes
    log = next((tmp_path / "cluster").glob(f"node-{wiped[1:]}/node.log")).read_text()
    assert log.count("serves on") == 2


@pytest.mark.extended
async def test_a_world_follows_recreated_documents_and_those_that_messages_create(tmp_path: Path) -> None:
    schedule = Schedule(seconds=6, faults=[PlannedFault(at_s=3, for_s=0.5, kill="leader")])
    record = await run_live("shoppers.py", read_declaration(Vouchers), schedule, 1, tmp_path / "cluster")
    assert record.violations == []
    assert sum(call.channel == "vouchers.redeem" and call.applied for call in record.calls) > 2, "a voucher was recreated"
    assert record.marks["logged receipts.note"]
    assert record.marks["checked each_payment_has_a_receipt"]
    assert record.marks["checked each_voucher_paid_once"]


async def test_an_existing_cluster_gets_only_faults_that_its_operators_allow(tmp_path: Path) -> None:
    declaration = read_declaration(Visitors)
    async with LiveCluster(tmp_path / "staging", 3, shards=1, settings={"chaos": "pause"}) as live:

        async def run(*faults: PlannedFault) -> LiveRecord:
            schedule = Schedule(seconds=5, faults=[*faults])
            return await run_there("test_lobby.py", declaration, schedule, 1, "staging", access_to_local(live.local))

        with pytest.raises(InvalidRequest, match=r"n\d does not allow the fault kill: its setting `chaos`"):
            await run(PlannedFault(at_s=0.5, for_s=1, kill="n2"))
        with pytest.raises(InvalidRequest, match="does not support 'reset'"):
            await run(PlannedFault(at_s=0.5, for_s=1, reset="n2"))
        with pytest.raises(InvalidRequest, match="at most 30 s: pause n2"):
            await run(PlannedFault(at_s=2.5, for_s=31, pause="n2"))
        assert await (await RunningCluster.reach(access_to_local(live.local))).allowed() == ["cut", "delay", "pause"]
        record = await run(PlannedFault(at_s=0.2, for_s=0.5, cut="n1 > n3"), PlannedFault(at_s=0.8, for_s=1, pause="n2"))
        assert [(fault.what, fault.nodes) for fault in record.faults] == [("cut n1 > n3", ["n1", "n3"]), ("pause n2", ["n2"])]
        assert any(call.outcome == "done" for call in record.calls)
        logs = [live.local.log_path(node).read_text() for node in live.nodes]
        assert "injected a fault: NODE_FAULT_CUT to n3 for 500 ms" in logs[0]
        assert "injected a fault: NODE_FAULT_PAUSE for 1000 ms" in logs[1]
        assert "NODE_FAULT" not in logs[2]


def prepared(folder: Path, test: str = SALE) -> dict[str, str]:
    """Put a test of the guide into a folder. Returns the variables with which all temporary files are there, too."""
    (folder / "bank.py").write_text(BANK)
    (folder / "test_it.py").write_text(test)
    (folder / "temporary").mkdir()
    return {"TMPDIR": str(folder / "temporary")}


def left_in(folder: Path) -> list[psutil.Process]:
    """The processes that work in a folder."""
    found = []
    for process in psutil.process_iter():
        try:
            if process.cwd().startswith(str(folder / "temporary")):
                found.append(process)
        except psutil.Error:
            continue
    return found


def test_a_test_of_the_guide_runs_as_printed(tmp_path: Path) -> None:
    variables = prepared(tmp_path, sample([TRANSFERS, SALE], 1)[0])
    command = ("chaos", "live", "test_it.py", "--seconds", "1", "--json", "--report", "run.html")
    done = moot(*command, cwd=tmp_path, **variables)
    assert done.code == 0, done.out + done.err
    assert done.json["violations"] == []
    assert done.json["positions"] > 1
    assert "<title>Passed" in (tmp_path / "run.html").read_text()
    assert not left_in(tmp_path)
    assert not list((tmp_path / "temporary").iterdir())


@pytest.mark.extended
def test_regions_delay_every_message_even_after_a_fault_has_healed(tmp_path: Path) -> None:
    variables = prepared(tmp_path)
    schedule = Schedule(seconds=3, faults=[PlannedFault(at_s=0.1, for_s=0.2, delay="all", ms=5)])
    (tmp_path / "faults.toml").write_text(schedule.to_toml())
    options = ("--schedule", "faults.toml", "--regions", "100", "--json", "--report", "run.html")
    done = moot("chaos", "live", "test_it.py", *options, cwd=tmp_path, **variables)
    assert done.code == 0, done.out + done.err
    committed = [call for call in done.json["calls"] if call["applied"]]
    assert min(call["ended_s"] - call["began_s"] for call in committed) >= 0.1, "a commit takes a round trip"
    assert "--regions 100" in (tmp_path / "run.html").read_text(), "the command that repeats the run"


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        (("--regions", "30,70"), "--regions has 2 numbers"),
        (("--bandwidth", "300KB"), "--bandwidth requires --regions"),
        (("--regions", "70", "--context", "staging"), "only to a cluster that the test starts"),
    ],
)
def test_an_unusable_topology_is_refused(tmp_path: Path, options: tuple[str, ...], cause: str) -> None:
    prepared(tmp_path)
    refused = called("chaos", "live", "test_it.py", *options, cwd=tmp_path)
    assert refused.code == 2
    assert cause in refused.err


def test_a_terminated_run_leaves_nothing_behind(tmp_path: Path) -> None:
    variables = environment(**prepared(tmp_path))
    command = [sys.executable, "-m", "cluster", "chaos", "live", "test_it.py"]
    with subprocess.Popen(command, cwd=tmp_path, env=variables, stderr=subprocess.PIPE, text=True) as process:
        until(lambda: left_in(tmp_path), lambda found: len(found) == 3, timeout_s=90)
        process.send_signal(signal.SIGTERM)
        _, err = process.communicate(timeout=100)
    assert process.returncode == 130, err
    assert "Traceback" not in err
    assert not left_in(tmp_path)
    assert not list((tmp_path / "temporary").iterdir())


def test_a_schedule_is_saved_and_its_errors_are_reported(tmp_path: Path) -> None:
    prepared(tmp_path)
    command = ("chaos", "live", "test_it.py")
    assert called(*command, "--seed", "7", "--write", "faults.toml", cwd=tmp_path).code == 0
    written = tmp_path / "faults.toml"
    assert written.read_text() == draw(7, 60).to_toml()
    written.write_text(written.read_text().replace("nodes = 3", "nodes = 0"))
    refused = called(*command, "--schedule", "faults.toml", cwd=tmp_path)
    assert refused.code == 2
    assert "faults.toml, line 2, nodes: expected an integer >= 1" in refused.err


def test_cleanup_also_kills_paused_processes(tmp_path: Path) -> None:
    """A run that is killed cannot resume the nodes that it has paused."""
    folder = tmp_path / "run"
    node = folder / CLUSTER / "node-1"
    node.mkdir(parents=True)
    with subprocess.Popen(["sleep", "1000"], cwd=node) as hung:
        os.kill(hung.pid, signal.SIGSTOP)
        row = {"number": 1, "node_id": "n1", "client_port": 1, "peer_port": 2, "gossip_port": 3, "pid": hung.pid}
        row["created_s"] = psutil.Process(hung.pid).create_time()
        registry = {"format": 1, "shards": 1, "settings": {}, "nodes": [row]}
        (folder / CLUSTER / "cluster.json").write_text(json.dumps(registry))
        clean_up(folder)
        assert hung.wait() == -signal.SIGKILL
    assert not folder.exists()
