"""Tests that the commands in deploy/README.md, and its container, create a secure cluster across separate hosts."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from cluster.foundation.command_errors import Exit
from tests.cli.terminal import until
from tests.end_to_end.hosts import ENVIRONMENT, NETWORK, ROOT, Hosts, why_not

README = (ROOT / "deploy" / "README.md").read_text()

pytestmark = pytest.mark.skipif(bool(why_not()), reason=why_not())


@pytest.fixture
def machines() -> Iterator[Hosts]:
    with Hosts({"n1": 1, "n2": 2, "n3": 3, "n4": 4, "laptop": 9}) as made:
        yield made


def copied(line: str) -> list[str]:
    """A command as it stands in deploy/README.md."""
    assert f"\n{line}\n" in README, f"deploy/README.md has no line {line}"
    return ["sh", "-c", line]


def wait_until_it_serves(log: Path) -> None:
    """As a person does who starts a node by hand."""
    until(log.read_text, lambda text: "serves on" in text)


@pytest.mark.extended
def test_the_commands_of_the_manual_make_a_secure_cluster(machines: Hosts, tmp_path: Path) -> None:
    home = {**ENVIRONMENT, "HOME": str(tmp_path)}

    def run(host: str, line: str) -> str:
        return machines.run(host, copied(line), tmp_path, home)

    run("n1", "moot node init --node-id n1 --data-dir n1 --host 10.0.0.1")
    machines.start("n1", copied("moot node start --node-id n1 --data-dir n1 --host 10.0.0.1"), tmp_path, home)
    wait_until_it_serves(tmp_path / "n1.log")
    for number in (2, 3, 4):
        printed = run("n1", "moot --node-data n1 node invite")
        place = {"NAME": f"n{number}", "DIR": f"n{number}", "ADDRESS": f"{NETWORK}.{number}"}
        for name, value in place.items():
            printed = printed.replace(name, value)
        machines.start(f"n{number}", ["sh", "-c", printed], tmp_path, home)
    for number in (2, 3, 4):
        wait_until_it_serves(tmp_path / f"n{number}.log")
    run("n1", "moot --node-data n1 status --wait-healthy")
    run("n1", "moot new tally")
    run("n1", "moot --node-data n1 space deploy tally tally/tally.py")
    run("n1", "moot --node-data n1 authority add friends --cluster")
    run("n1", "moot --node-data n1 token create alice@friends --ttl 30d --context alice.toml")
    for line in (
        "moot context add prod --from alice.toml",
        "moot context use prod",
        "moot doc create tally/ours",
        "moot doc send tally/ours add '{\"amount\": 2}'",
    ):
        run("laptop", line)
    stranger = {**ENVIRONMENT, "HOME": str(tmp_path / "stranger")}
    command = ["moot", "doc", "read", "tally/ours", "--address", f"{NETWORK}.4:7400", "--as", "alice@friends", "--json"]
    assert "UNAUTHENTICATED" in machines.run("laptop", command, tmp_path, stranger, Exit.REFUSED)


@pytest.mark.extended
def test_the_containers_find_each_other_and_know_their_health(machines: Hosts, tmp_path: Path) -> None:
    """Processes with the configuration and the environment of the containers, on hosts with their names."""
    services: dict[str, Any] = yaml.safe_load((ROOT / "deploy" / "compose.yaml").read_text())["services"]
    secrets = tmp_path / "moot.secrets"
    secrets.write_text(machines.run("laptop", ["moot", "secrets", "create"], tmp_path, ENVIRONMENT))
    for name, service in services.items():
        own = {"MOOT_DATA_DIR": str(tmp_path / name), "MOOT_SECRETS_FILE": str(secrets)}
        assert set(own) - {"MOOT_DATA_DIR"} <= set(service["environment"])
        command = ["moot", "node", "start", "--config", str(ROOT / "deploy" / "moot.toml")]
        machines.start(name, command, tmp_path, {**ENVIRONMENT, **service["environment"], **own})
    for name in services:
        wait_until_it_serves(tmp_path / f"{name}.log")
    status = ["moot", "--node-data", str(tmp_path / "n1"), "status", "--wait-healthy", "--timeout", "60"]
    machines.run("n1", status, tmp_path, ENVIRONMENT)
    for name in services:
        until((tmp_path / f"{name}.log").read_text, lambda log: "this node is ready" in log)
        machines.run(name, ["python", "-m", "cluster.health"], tmp_path, ENVIRONMENT)
    # A further container of the same kind, as a StatefulSet makes it when it is scaled up, joins the first ones.
    own = {
        "MOOT_NODE_ID": "n4",
        "MOOT_ADVERTISE": "n4",
        "MOOT_DATA_DIR": str(tmp_path / "n4"),
        "MOOT_SECRETS_FILE": str(secrets),
    }
    machines.start("n4", command, tmp_path, {**ENVIRONMENT, **services["n1"]["environment"], **own})
    wait_until_it_serves(tmp_path / "n4.log")
    listing = ["moot", "--node-data", str(tmp_path / "n1"), "nodes", "--json"]
    until(
        lambda: [each["node_id"] for each in json.loads(machines.run("n1", listing, tmp_path, ENVIRONMENT))["nodes"]],
        lambda names: names == ["n1", "n2", "n3", "n4"],
    )
