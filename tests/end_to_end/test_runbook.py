"""Runs the commands of the recovery runbooks on secure machines with two processes each, behind a router."""

import json
import random
import re
import shlex
import shutil
import subprocess
import sys
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest

from cluster import health
from cluster.foundation.security.secrets import SHARED_FILE
from cluster.tools.local.examples import example
from cluster.tools.local.ports import SEARCH_PORTS, is_free
from tests.cli.terminal import ROOT, TIMEOUT_S, called, environment, until

pytestmark = pytest.mark.extended

RUNBOOK = (ROOT / "docs/quorum-loss.md").read_text() + (ROOT / "docs/restore.md").read_text()
NAMES = ("n1", "n2", "n3", "r1")
PORTS_EACH = 30


class Site:
    """The machines of one test. It replaces the runbook's paths and addresses with its own."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder, self._stack, self._running = folder, stack, {}
        count = PORTS_EACH * len(NAMES)
        first = until(lambda: random.Random().choice(SEARCH_PORTS), lambda port: all(map(is_free, range(port, port + count))))
        self.ports = dict(zip(NAMES, range(first, first + count, PORTS_EACH), strict=True))
        (folder / "archive").mkdir()

    def words(self, command: str) -> list[str]:
        own = {
            "s3://backups/moot": str(self.folder / "archive"),
            "/var/lib/moot": str(self.folder),
            "10.0.0.1:7401": f"127.0.0.1:{self.ports['n1'] + 1}",
            "10.0.0.1": "127.0.0.1",
            "10.0.0.9": "127.0.0.1",
            "moot.example.com": "localhost",
        }
        for theirs, ours in own.items():
            command = command.replace(theirs, ours)
        return shlex.split(command)[1:]

    def start(self, command: str) -> None:
        words = self.words(command)
        name = words[words.index("--node-id") + 1]
        port = self.ports[name]
        words += f"--client-port {port} --peer-port {port + 1} --gossip-port {port + 2} --until-stdin-closes".split()
        settings = environment(
            MOOT_DISK_FREE_BYTES_MIN="0", MOOT_ARCHIVE_EVERY_MS="200", MOOT_PLACEMENT_BALANCE_AFTER_MS="1000"
        )
        with (self.folder / f"{name}.log").open("w") as log:
            process = subprocess.Popen(
                [sys.executable, "-m", "cluster", *words], cwd=self.folder, env=settings, stdin=subprocess.PIPE, stderr=log
            )
        self._running[name] = self._stack.enter_context(process)

    def await_log(self, name: str, text: str) -> None:
        until((self.folder / f"{name}.log").read_text, lambda log: text in log, TIMEOUT_S)

    def lose(self, *names: str) -> None:
        for name in names:
            self._running[name].terminate()
        for name in names:
            self._running.pop(name).wait(TIMEOUT_S)
            shutil.rmtree(self.folder / name, ignore_errors=True)

    def run(self, command: str, holds=lambda out: True) -> str:
        """Repeat a command until it succeeds with the wanted output."""
        command, _, file = command.partition(" > ")
        ask = partial(called, "--node-data", str(self.folder / "n1"), *self.words(command), cwd=self.folder)
        done = until(ask, lambda done: done.code == 0 and holds(done.out), TIMEOUT_S)
        if file:
            (self.folder / file).write_text(done.out)
        return done.out

    def rows(self, command: str, key: str, holds=lambda rows: True) -> list[dict]:
        return json.loads(self.run(f"{command} --json", lambda out: holds(json.loads(out)[key])))[key]

    def check_serves(self, value: int) -> None:
        """Check that the router is attached and has the data, and that no shard is copied within the machine."""
        through = f"--address 127.0.0.1:{self.ports['r1']}"
        self.run(f"moot doc read counter/a {through}", lambda out: str(value) in out)
        self.rows("moot nodes", "nodes", lambda nodes: [each["node_id"] for each in nodes] == ["n1", "n1.2"])
        self.run("moot status --wait-healthy --copies 1")
        assert {len(each["replicas"]) for each in self.rows("moot shards list", "shards")} == {1}


def documented(start: str) -> str:
    """Return the runbook's first command that begins with these words."""
    return re.search(rf"(?:^ *|^\$ |`)({re.escape(start)}[^`\n]*)", RUNBOOK, re.MULTILINE)[1]


def test_machines_with_processes_and_a_router_are_recovered_and_restored(tmp_path: Path) -> None:
    first = documented("moot node start --node-id n1 --data-dir /var/lib/moot/n1 --host 10.0.0.1 --processes 2")
    credential, router = documented("moot secrets router"), documented("moot node start --role gateway")
    with ExitStack() as stack:
        site = Site(tmp_path, stack)
        site.start(f"{first} --init --secure")
        site.await_log("n1", "node n1.2 serves")
        for name in ("n2", "n3"):
            secrets = f"/var/lib/moot/n1/process-1/secrets/{SHARED_FILE}"
            site.start(f"{first.replace('n1', name)} --join 10.0.0.1:7401 --secrets-file {secrets}")
        site.run(credential)
        site.start(router)
        site.run(f"moot deploy {example('counter')}")
        site.run("moot doc create counter/a")
        site.run("""moot doc send counter/a add '{"amount": 987654}'""")
        site.rows("moot nodes", "nodes", lambda nodes: len(nodes) == 6)
        site.run("moot status --wait-healthy")
        site.rows("moot shards list", "shards", lambda shards: all(map(has_one_voter_per_host, shards[1:])))

        site.lose("n2", "n3")
        site.run(documented("moot shards recover --lost n2,n3 --dry-run"), lambda out: "n2, n2.2" in out and "n3, n3.2" in out)
        site.run(documented("moot shards recover --lost n2,n3 --unsafe"))
        site.check_serves(987654)

        site.run("moot status --json", lambda out: json.loads(out)["archive"]["complete"])
        shutil.copy(tmp_path / "n1/process-1/secrets" / SHARED_FILE, tmp_path)
        site.lose("n1")
        site.run(documented("moot backup list s3:"))
        site.run(documented("moot backup restore s3://backups/moot /var/lib/moot/n1"))
        site.start(first)
        site.await_log("r1", "restart this router")
        site.lose("r1")
        site.start(router)
        site.check_serves(987654)
        assert health.check(f"127.0.0.1:{site.ports['r1']}")

        site.run(documented("moot backup release"))
        until(lambda: not health.check(f"127.0.0.1:{site.ports['r1']}"))
        site.run("moot status --wait-healthy --copies 2")


def has_one_voter_per_host(shard: dict) -> bool:
    return sorted(node.partition(".")[0] for node in shard["replicas"]) == ["n1", "n2", "n3"]
