"""Tests what commands and client programs load. A short command spends most of its time on imports."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from tests.cli.terminal import environment

PROBE = """
import contextlib, gc, io, json, sys

def observe():
    print(json.dumps({"modules": list(sys.modules), "collects": gc.isenabled(), "frozen": gc.get_freeze_count()}))
"""
COMMANDS = """
from cluster.cli.app import main

for line in sys.argv[1:]:
    sys.argv = ["moot", *line.split()]
    with contextlib.suppress(SystemExit), contextlib.redirect_stdout(io.StringIO()):
        main()
observe()
"""

SERVER = ["grpc", "cryptography", "rocksdict", "cluster.router.server", "cluster.node.node", "cluster.shard.replica"]
RUNTIME = [*SERVER, "cluster.replay", "cluster.shard.apply", "cluster.documents.execution", "cluster.documents.deploy.loader"]
CALLER = [*RUNTIME, "cluster.documents.sandbox", "psutil", "cluster.foundation.config"]
COMMAND_PARTS = ["cluster.cli.output", "cluster.cli.doc.commands", "cluster.foundation.config"]


def observed(program: str, *arguments: str) -> dict:
    command = [sys.executable, "-c", PROBE + program, *arguments]
    done = subprocess.run(command, env=environment(), capture_output=True, text=True, timeout=60, check=True)
    return json.loads(done.stdout)


@pytest.mark.parametrize(
    ("lines", "needed", "needless"),
    [
        (["--version"], "cluster.cli.app", ["rich", "asyncio", "cluster.errors"]),
        (["--help"], "rich", ["asyncio", "psutil", "cluster.client", "cluster.documents", *COMMAND_PARTS]),
        (["doc read a/b --address nowhere"], "cluster.cli.doc.commands", CALLER),
        (["status --address nowhere", "space find", "space export"], "cluster.cli.space.exporting", RUNTIME),
        (["space import", "deploy missing --address nowhere"], "cluster.simulate.project", SERVER),
        (
            ["node start --node-id n1"],
            "cluster.cli.node.start",
            ["cluster.client", "cluster.replay", "cluster.cli.status.report"],
        ),
    ],
    ids=["version", "help", "doc", "reading", "deploying", "node"],
)
def test_a_command_does_not_import_what_only_others_need(lines: list[str], needed: str, needless: list[str]) -> None:
    loaded = observed(COMMANDS, *lines)["modules"]
    assert needed in loaded
    assert [name for name in needless if name in loaded] == []


def test_a_client_program_imports_neither_the_runtime_nor_the_cli() -> None:
    loaded = observed("import cluster.client; observe()")["modules"]
    assert [name for name in (*CALLER, "rich", "typer") if name in loaded] == []


def test_a_command_runs_with_the_collector_but_its_imports_are_exempt() -> None:
    program = """
from cluster.cli import output, startup

with startup.deferring_collection():
    output.without_json(observe)()
"""
    found = observed(program)
    assert found["collects"]
    assert found["frozen"] > len(found["modules"])
