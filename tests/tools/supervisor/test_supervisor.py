"""Tests for the supervisor and its directory, with fake processes and a fake clock."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest.mock import Mock, patch

import pytest

from cluster.errors import ConfigurationInvalid, DirectoryInUse, FormatTooNew, StorageDamaged, WrongCluster
from cluster.foundation.command_errors import Exit
from cluster.foundation.config import InitialNode, NodeConfig, load
from cluster.foundation.security.secrets import Secrets, SecretsDirectory
from cluster.ids import NodeId
from cluster.node.membership.bootstrap import bootstrap
from cluster.node.membership.cluster_file import ClusterFile, store_cluster_file
from cluster.node.membership.data_directory import RESTORING_FILE, identity_for_joining
from cluster.tools.supervisor.directory import MachineDirectory
from cluster.tools.supervisor.layout import lay_out
from cluster.tools.supervisor.restarts import DELAY_S_MAX, DELAY_S_MIN, REMOVED, STABLE_S, restart_delay_s
from cluster.tools.supervisor.supervisor import Supervisor


class Machine:
    """A supervisor of two fake processes, and the settings with which it has started them."""

    def __init__(self, directory: MachineDirectory) -> None:
        config = NodeConfig("a", str(directory.path), processes="2", join=("127.0.0.1:1",), invitation="secret")
        self.directory = directory
        self.layout = lay_out(config, 1, (), ())
        self.step = Supervisor(self.layout, directory).step
        self.started: list[NodeConfig] = []
        self._processes: dict[str, Mock] = {}

    def spawn(self, command: list[str], env: dict[str, str], **_: Any) -> Mock:
        self.started.append(load(None, env))
        process = self._processes[command[-1]] = Mock(pid=0, returncode=None, poll=lambda: process.returncode)
        return process

    def join(self, number: int) -> Path:
        path = Path(self.layout[number].data_dir)
        path.mkdir()
        (path / "CLUSTER").touch()
        return path

    def exit(self, node: str, code: int) -> None:
        self._processes[node].returncode = code


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Machine]:
    with closing(MachineDirectory(tmp_path)) as directory:
        machine = Machine(directory)
        monkeypatch.setattr(subprocess, "Popen", machine.spawn)
        yield machine


def test_the_first_process_uses_the_invitation_and_the_others_its_secrets(machine: Machine) -> None:
    machine.step(0)
    assert [each.invitation for each in machine.started] == ["secret"]
    secrets = SecretsDirectory(machine.join(1))
    secrets.store(Secrets.create())
    machine.step(1)
    _, second = machine.started
    assert (second.invitation, second.join, Path(second.secrets_file).parent) == ("", ("127.0.0.1:7401",), secrets.path)


def test_a_process_that_keeps_crashing_is_restarted_less_and_less_often(machine: Machine) -> None:
    for second in range(60):
        assert machine.step(second)
        machine.exit("a", -9)
    assert len(machine.started) == 7
    assert restart_delay_s(-9, 1, DELAY_S_MAX) == DELAY_S_MAX
    assert restart_delay_s(-9, STABLE_S, DELAY_S_MAX) == DELAY_S_MIN


@pytest.mark.parametrize("code", [Exit.USAGE, Exit.OPERATOR, REMOVED])
def test_a_process_that_needs_an_operator_stays_down_while_the_others_run(machine: Machine, code: int) -> None:
    machine.join(1)
    machine.join(2)
    machine.step(0)
    machine.exit("a", code)
    assert all(machine.step(second) for second in range(100))
    assert len(machine.started) == 2
    machine.exit("a.2", code)
    assert not machine.step(100)


def test_the_supervisor_gives_up_if_the_first_process_cannot_join(machine: Machine) -> None:
    machine.step(0)
    machine.exit("a", Exit.OPERATOR)
    assert not machine.step(1)
    assert len(machine.started) == 1


def test_a_directory_has_one_supervisor(machine: Machine) -> None:
    with pytest.raises(DirectoryInUse):
        MachineDirectory(machine.directory.path)


def test_a_machine_that_lost_all_data_does_not_start_over(machine: Machine) -> None:
    path = machine.join(1)
    machine.step(0)
    shutil.rmtree(path)
    with pytest.raises(StorageDamaged, match="missing"):
        machine.directory.check(machine.layout)


def test_the_list_of_processes_has_a_format_version(tmp_path: Path) -> None:
    file = tmp_path / "PROCESSES"
    file.write_text('{"format":1,"used":[2]}')
    with closing(MachineDirectory(tmp_path)) as directory:
        directory.record([1])
    assert file.read_text() == '{"format":1,"used":[1,2]}'
    file.write_text('{"format":2}')
    with pytest.raises(FormatTooNew, match="format 2"):
        MachineDirectory(tmp_path)


def test_a_renamed_machine_is_refused(machine: Machine) -> None:
    identity_for_joining(machine.join(1), NodeId("b"))
    with pytest.raises(WrongCluster, match="node b, not a"):
        machine.directory.check(machine.layout)


async def test_a_single_node_and_a_supervisor_refuse_each_others_directories(machine: Machine) -> None:
    single = machine.join(1)
    store_cluster_file(single, ClusterFile(bytes(16), (), 1, 3, (InitialNode(NodeId("a"), "127.0.0.1", 1, 2, 3),)))
    with pytest.raises(ConfigurationInvalid, match="single node"):
        MachineDirectory(single)
    with pytest.raises(ConfigurationInvalid, match="--processes"):
        await bootstrap(NodeConfig("a", str(machine.directory.path), init="on"))


def restored(path: Path) -> list[str]:
    """Write a directory like that of a restore, and return its entries."""
    identity_for_joining(path, NodeId("a"))
    store_cluster_file(path, ClusterFile(bytes(16), (), 1, 3, ()))
    SecretsDirectory(path).store(Secrets.create())
    (path / "store").mkdir()
    return sorted(each.name for each in path.iterdir())


@pytest.mark.parametrize("moves", range(5))
def test_a_restored_node_becomes_the_first_process_even_after_a_crash(tmp_path: Path, moves: int) -> None:
    entries, rename, allowed = restored(tmp_path), Path.rename, iter(range(moves))
    (tmp_path / "moot.toml").touch()

    def crashing(path: Path, target: Path) -> None:
        next(allowed)
        rename(path, target)

    with closing(MachineDirectory(tmp_path)) as directory, patch.object(Path, "rename", crashing), pytest.raises(StopIteration):
        directory.adopt_restored()
    with closing(MachineDirectory(tmp_path)) as directory:
        directory.adopt_restored()
        assert directory.members() == {1}
    assert sorted(each.name for each in tmp_path.iterdir()) == ["moot.toml", "process-1"]
    assert sorted(each.name for each in (tmp_path / "process-1").iterdir()) == entries


def test_a_restore_that_is_unfinished_or_for_another_machine_is_refused(tmp_path: Path) -> None:
    restored(tmp_path)
    with closing(MachineDirectory(tmp_path)) as directory, pytest.raises(WrongCluster, match="node a, not b"):
        directory.check(lay_out(NodeConfig("b", str(tmp_path), processes="2"), 1, (), ()))
    (tmp_path / RESTORING_FILE).touch()
    with pytest.raises(ConfigurationInvalid, match="unfinished restore"):
        MachineDirectory(tmp_path)
