"""Tests the TypeScript base for Yjs documents, and the provider against a real node with a space for each language."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest

from chaos.live.processes import LiveCluster
from cluster.documents.typescript.building import build
from cluster.simulate import load
from cluster.tools.projects.npm_package import NAME, write_package
from tests.documents.typescript.project import needs_node
from tests.end_to_end.clusters import kept_running
from tests.foreign import packages
from tests.yjs.base_scenarios import SCENARIOS, check

pytestmark = needs_node

HERE = Path(__file__).parent
TIMEOUT_S = 300


def run(project, *command):
    done = subprocess.run(command, cwd=project, capture_output=True, text=True, timeout=TIMEOUT_S)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    """A built project with team_note.ts, the locked packages and this repository's npm package."""
    folder = tmp_path_factory.mktemp("yjs")
    packages.install(HERE.parent)
    write_package(folder / "node_modules" / NAME)
    for installed in (HERE.parent / "node_modules").iterdir():
        (folder / "node_modules" / installed.name).symlink_to(installed)
    for name in ("team_note.ts", "scenarios.mjs"):
        shutil.copy(HERE / name, folder)
    (folder / "package.json").write_text(json.dumps({"type": "module", "moot": {"document": "team_note.ts"}}))
    build(folder)
    return folder


@pytest.fixture(scope="module")
def typescript_note(project):
    return load(project)


@pytest.fixture(scope="module")
def cluster(project, tmp_path_factory):
    spaces = {"python": HERE.parents[1] / "yjs" / "team_note.py", "typescript": project}
    yield from kept_running(LiveCluster(tmp_path_factory.mktemp("cluster") / "data", 1, shards=1, http=True), spaces)


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_the_typescript_base(typescript_note, scenario):
    check(typescript_note, scenario)


@pytest.mark.parametrize("space", ["python", "typescript"])
def test_the_provider(project, cluster, space):
    report = run(
        project, "node", "--test-reporter=tap", "scenarios.mjs", f"http://127.0.0.1:{cluster.nodes[0].http_port}", space
    )
    assert f"# pass {(HERE / 'scenarios.mjs').read_text().count(chr(10) + 'scenario(')}\n" in report
