"""Generates scenarios, runs them on releases, and lists the differences."""

import json
import os
import subprocess
import sys
from random import Random
from typing import NamedTuple

from cluster.tools.local.ports import choose_ports
from tests.compatibility.behavior.generate_bases import generate_chat, generate_note
from tests.compatibility.behavior.generate_document import generate_document
from tests.compatibility.behavior.generate_project import generate_project
from tests.compatibility.behavior.generate_service import generate_service
from tests.compatibility.behavior.scenario import Scenario
from tests.upgrade.release import ROOT

GENERATORS = {
    "project": generate_project,
    "document": generate_document,
    "chat": generate_chat,
    "note": generate_note,
    "service": generate_service,
}
QUERIES = ("find", "aggregate", "reflect")
NODE = """
node_id = "n1"
data_dir = "data"
shard_count = 1
replication_factor = 1
disk_free_bytes_min = 67108864
initial_nodes = ["n1=127.0.0.1:{0}:{1}:{2}"]
client_port = {0}
peer_port = {1}
gossip_port = {2}
http_port = {3}
"""


class Difference(NamedTuple):
    """An observation that differs after a step. `old` and `new` are JSON texts, or None where a release has no such path."""

    scenario: Scenario
    step: int
    path: str
    old: str | None
    new: str | None

    def __str__(self):
        name, _, _, steps = self.scenario
        return f"{name}, step {self.step} {steps[self.step]}: {self.path} was {self.old}, is {self.new}"


def generate(seeds):
    """A scenario of each kind for each seed."""
    scenarios = []
    for seed in seeds:
        for kind, generator in GENERATORS.items():
            name = f"{kind}{seed}x"  # no name is a prefix of another
            scenarios.append(Scenario(name, kind, *generator(Random(name), name)))
    return scenarios


def run(code, scenarios, folder):
    """The observations of each scenario, by name, from one node and one observer that run the release in `code`."""
    [ports] = choose_ports(1, 4)
    (folder / "moot.toml").write_text(NODE.format(*ports))
    environment = {name: value for name, value in os.environ.items() if not name.startswith("MOOT_")}
    environment["PYTHONPATH"] = f"{code}{os.pathsep}{ROOT}"
    start = [sys.executable, "-m", "cluster", "node", "start", "--config", "moot.toml"]
    observer = [sys.executable, "-m", "tests.compatibility.behavior.observer", str(code), str(ports[3])]

    with (folder / "node.log").open("w") as log, subprocess.Popen(start, cwd=folder, env=environment, stderr=log) as node:
        try:
            environment["MOOT_ADDRESS"] = f"127.0.0.1:{ports[0]}"
            done = subprocess.run(
                observer, cwd=folder, env=environment, input=json.dumps(scenarios), capture_output=True, text=True, check=False
            )
        finally:
            node.kill()
    assert done.returncode == 0, f"the observer failed in {folder}:\n{done.stderr[-4000:]}"
    return json.loads(done.stdout)


def differences(scenarios, old, new):
    """Yield the differences between two runs. A scenario ends once they make its later steps incomparable."""
    for scenario in scenarios:
        for step, (before, after) in enumerate(zip(old[scenario.name], new[scenario.name], strict=True)):
            paths = [path for path in before | after if before.get(path) != after.get(path)]
            paths = [path for path in paths if path.startswith("/result")] or paths  # the rest follows from the result
            yield from (Difference(scenario, step, path, before.get(path), after.get(path)) for path in paths)
            has_diverged = "/result/error" in paths if scenario.kind == "project" else bool(paths)
            if has_diverged and scenario.steps[step][0] not in QUERIES:
                break
