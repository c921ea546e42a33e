"""Tests what `moot up --detach` and `moot kill` do and report. The nodes are replaced by records of their processes."""

import socket
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from cluster.cli.local import commands, waiting
from cluster.client.context_file import Context
from cluster.foundation.command_errors import CommandFailed, Exit
from cluster.tools.local.local_cluster import AddressTaken, LocalCluster
from cluster.tools.local.ports import HOST, choose_ports
from tests.cli.printed_rows import rows_in
from tests.cli.terminal import called


@pytest.fixture
def machine(monkeypatch):
    """running: the nodes that were started and not stopped."""
    machine = SimpleNamespace(running=set(), wait=AsyncMock(), listeners=Mock())

    def start(local, node, flags):
        is_new = node.node_id not in machine.running
        machine.running.add(node.node_id)
        return is_new

    def stop(local, node):
        was_running = node.node_id in machine.running
        machine.running.discard(node.node_id)
        return was_running

    async def admin(method, **fields):
        return SimpleNamespace(authority="", token="issued")

    for name, fake in {"start": start, "stop": stop, "kill": stop, "check_listeners": machine.listeners}.items():
        monkeypatch.setattr(LocalCluster, name, fake)
    monkeypatch.setattr(LocalCluster, "check_ports", Mock())
    monkeypatch.setattr(commands, "reserve_preferred", lambda base: nullcontext(0))
    monkeypatch.setattr(commands, "start_supervisor", Mock())
    monkeypatch.setattr(waiting, "wait_healthy", machine.wait)
    monkeypatch.setattr(commands, "resize", AsyncMock(return_value=[]))
    monkeypatch.setattr(commands, "open_client", lambda access: nullcontext(SimpleNamespace(admin=admin)))
    monkeypatch.setattr(commands, "deploy_examples", AsyncMock(return_value=["text"]))
    return machine


def up(folder, *options):
    return called("up", "--detach", "--nodes", "1", *options, cwd=folder)


def test_a_second_start_finds_the_nodes_running(machine, tmp_path):
    shown = up(tmp_path)
    (node,) = LocalCluster.open(tmp_path / ".moot").nodes
    assert rows_in(shown.out)[:2] == ["node | gateway | pid | log", f"n1 | {node.address} | 0 | .moot/node-1/node.log"]

    again = up(tmp_path, "--json").json
    assert (again["started"], again["deployed"], again["healthy"]) == ([], ["text"], True)


def test_applications_of_a_secure_cluster_get_a_token(machine, tmp_path):
    assert rows_in(up(tmp_path, "--secure").out)[0] == "node | gateway | http | pid | log"
    assert Context.load(LocalCluster.open(tmp_path / ".moot").context_path).token == "issued"


@pytest.mark.parametrize(("is_healthy", "is_taken"), [(True, True), (False, True), (False, False)])
def test_a_node_that_has_lost_its_port_is_stopped_however_the_wait_ends(machine, tmp_path, is_healthy, is_taken):
    machine.wait.side_effect = None if is_healthy else CommandFailed("not healthy", code=Exit.NO)
    machine.listeners.side_effect = AddressTaken("taken") if is_taken else None
    assert (up(tmp_path).code, machine.running) == ((Exit.UNREACHABLE, set()) if is_taken else (Exit.NO, {"n1"}))


def test_kill_reports_whether_the_node_was_running(machine, tmp_path):
    LocalCluster.create(tmp_path / ".moot", 1)
    machine.running.add("n1")
    assert called("kill", "n1", cwd=tmp_path).out.startswith("n1 killed")
    again = called("kill", "n1", "--json", cwd=tmp_path)
    assert (again.code, again.json) == (Exit.NO, {"node_id": "n1", "killed": False, "state": "stopped"})


def test_the_ports_of_all_servers_follow_the_chosen_one(machine, tmp_path, monkeypatch):
    monkeypatch.setattr("cluster.tools.local.ports.is_free", lambda *_: True)
    monkeypatch.setattr("cluster.tools.local.local_cluster.is_free", lambda *_: True)
    assert up(tmp_path, "--port", "9100").code == up(tmp_path, "--port", "9100").code == Exit.DONE
    local = LocalCluster.open(tmp_path / ".moot")
    local.scale_routers(1)
    local.add()
    assert [(each.client_port, each.http_port) for each in local.servers] == [(9100, 9103), (9120, 9123), (9110, 9113)]


def test_a_chosen_port_that_is_in_use_creates_nothing(machine, tmp_path):
    ((port,),) = choose_ports(1, 1)
    with socket.create_server((HOST, port)):
        done = up(tmp_path, "--port", str(port))
    assert (done.code, f"{port} is in use" in done.err) == (Exit.UNREACHABLE, True)
    assert not (tmp_path / ".moot").exists()


@pytest.mark.parametrize(
    ("option", "value", "why"),
    [("--port", "9100", "ports cannot change"), ("--regions", "50", "without regions"), ("--regions", "1,2", "has 2 numbers")],
)
def test_an_option_that_cannot_apply_starts_nothing(machine, tmp_path, option, value, why):
    LocalCluster.create(tmp_path / ".moot", 1)
    done = up(tmp_path, option, value)
    assert (done.code, why in done.err, machine.running) == (Exit.USAGE, True, set())
