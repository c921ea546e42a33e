"""Tests that `moot secrets` generates valid secrets, and identifies a node's secrets without revealing them."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.errors import ClusterError, OutcomeUnknown, Unauthenticated
from cluster.foundation.command_errors import Exit
from cluster.foundation.security.secrets import Secrets, SecretsDirectory
from cluster.node.membership.cluster_file import CLUSTER_FILE
from tests.cli.scripted import ScriptedNode, scripted, typed
from tests.cli.terminal import called


def test_secrets_are_printed_once_and_recognised_later(tmp_path: Path) -> None:
    printed = called("secrets", "create", cwd=tmp_path)
    assert printed.code == Exit.DONE
    folder = SecretsDirectory(tmp_path / "n1")
    folder.store(Secrets.decode(printed.out, "what was printed"))
    first = called("secrets", "status", "--data-dir", "n1", "--json", cwd=tmp_path).json
    assert first["node_key"] is None, "the command makes no key"
    folder.node_key()
    second = called("secrets", "status", "--data-dir", "n1", cwd=tmp_path)
    assert second.code == Exit.DONE
    assert first["secrets"] in second.out
    assert first["authority"] in second.out
    for secret in Secrets.decode(printed.out, "").encode().split('"'):
        assert len(secret) < 20 or secret not in second.out


async def test_a_rotation_reports_nodes_without_the_new_secrets_and_the_client_deadline(
    node: ScriptedNode, tmp_path: Path
) -> None:
    answer = {"number": 2, "clients_until_ms": 1_800_000_000_000}
    node.answers["RotateSecrets"] = [answer, answer | {"nodes_lacking": ["n2", "n3"]}]
    done = await typed(node, tmp_path, "secrets", "rotate", "--reason", "a year has passed")
    assert done.code == Exit.DONE
    assert "2027-01-15" in done.out
    assert node.asked("RotateSecrets") == [{"reason": "a year has passed", "stolen": False}]
    told = await typed(node, tmp_path, "secrets", "rotate")
    assert (told.code, "n2, n3" in told.out) == (Exit.NO, True)


async def test_another_node_fences_a_stolen_node_and_reports_recent_activity(tmp_path: Path) -> None:
    async with scripted("n1", "n2") as (stolen, node):
        row = {"at_ms": 1_800_000_000_000, "by": "eve@staff", "what": "granted operator eve@staff", "reason": "[red]"}
        node.answers["DistrustNode"] = [{"changed": True, "recent": [row]}]
        command = ("node", "distrust", "n1", "--reason", "a laptop")
        done = await typed(node, tmp_path, *command, "--address", f"{stolen.address},{node.address}")
        assert done.code == Exit.DONE
        assert all(word in done.out for word in ("need new files", "2027-01-15", "granted operator eve@staff", "[red]"))
        assert node.asked("DistrustNode") == [{"node_id": "n1", "reason": "a laptop"}]
        assert stolen.asked("DistrustNode") == []
        alone = await typed(stolen, tmp_path, *command)
        assert (alone.code, "this is n1 itself" in alone.err) == (Exit.UNREACHABLE, True)


@pytest.mark.parametrize(("error", "code"), [(OutcomeUnknown(), Exit.UNREACHABLE), (Unauthenticated(), Exit.REFUSED)])
async def test_a_stolen_node_is_fenced_even_if_another_node_does_not_identify_itself(
    tmp_path: Path, error: ClusterError, code: Exit
) -> None:
    async with scripted("n1", "n2") as (silent, node):
        silent.answers["GetStatus"] = [error]
        node.answers["DistrustNode"] = [{"changed": True}]
        command = ("node", "distrust", "n3", "--reason", "a laptop")
        assert (await typed(node, tmp_path, *command, "--address", f"{silent.address},{node.address}")).code == Exit.DONE
        assert len(node.asked("DistrustNode")) == 1
        assert (await typed(silent, tmp_path, *command)).code == code
        assert silent.asked("DistrustNode") == []


def test_a_node_is_selected_by_its_data_directory_as_in_other_commands(tmp_path: Path) -> None:
    secrets = Secrets.create()
    SecretsDirectory(tmp_path / "n1").store(secrets)
    told = called("--node-data", "n1", "secrets", "status", cwd=tmp_path)
    assert (told.code, secrets.fingerprint in told.out) == (Exit.DONE, True), told.err


def test_an_insecure_cluster_and_a_wrong_directory_have_no_secrets(tmp_path: Path) -> None:
    found = called("secrets", "status", "--data-dir", "n1", cwd=tmp_path)
    assert (found.code, found.out) == (Exit.NO, "no secrets: n1 is not a node's data directory\n")
    assert not (tmp_path / "n1").exists()
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1" / CLUSTER_FILE).touch()
    found = called("secrets", "status", "--data-dir", "n1", cwd=tmp_path)
    assert (found.code, found.out) == (Exit.NO, "this node has no secrets: its cluster is plain\n")
