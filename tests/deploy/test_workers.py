"""Tests for the unit, the image and the manifests of a worker, and for the token that docs/workers.md creates for them."""

from __future__ import annotations

import asyncio
import re
import shlex
import sys
from pathlib import Path, PurePath

import pytest
import yaml

from chaos.live.processes import LiveCluster, until
from cluster.cli.project.worker import GRACE_S
from cluster.client import connect
from cluster.errors import PermissionDenied
from cluster.tools.projects.node_workers import STOP_S
from tests.cli.terminal import called, environment
from tests.deploy.files import DEPLOY, ROOT, command_exists, instructions, unit
from tests.end_to_end.clusters import kept_running

PAGE = (ROOT / "docs" / "workers.md").read_text()
UNIT = unit("moot-worker@.service")
COMPOSE = yaml.safe_load((DEPLOY / "worker.compose.yaml").read_text())
SERVICE = COMPOSE["services"]["worker"]
POD = yaml.safe_load((DEPLOY / "worker.kubernetes.yaml").read_text())["spec"]["template"]["spec"]
(CONTAINER,) = POD["containers"]
ARGUMENTS = {
    "systemd": UNIT["Service"]["ExecStart"].replace("%i", "notes").split()[1:],
    "compose": SERVICE["command"],
    "kubernetes": CONTAINER["args"],
}
NOTES = """
from datetime import timedelta
from moot import Command, Document, Maybe, Principal, anyone, field, on

class Notes(Document):
    gate = anyone
    answers: list[str] = field.public()

    @on.construct
    def create(self, ctx: Command) -> None:
        for name in ("assistant", "compactor"):
            ctx.ask(Principal(name, "service"), name, then=self.answered, within=timedelta(hours=1))

    @on.answer
    def answered(self, ctx: Command, answer: Maybe[str]) -> None:
        self.answers.append(answer.value or "")
"""
WORKERS = """
from moot.workers import Ask, worker

@worker("assistant@service")
def assistant(request: str, ask: Ask) -> str:
    return request

@worker("compactor@service")
def compactor(request: str, ask: Ask) -> str:
    return request
"""


def context_of(setup):
    return ARGUMENTS[setup][ARGUMENTS[setup].index("--context") + 1]


@pytest.mark.parametrize("setup", ARGUMENTS)
def test_each_setup_starts_a_command_of_the_command_line(setup):
    assert command_exists(ARGUMENTS[setup])


def test_the_unit_reads_the_token_that_the_manual_installs():
    name, source = UNIT["Service"]["LoadCredential"].replace("%i", "notes").split(":")
    assert f"install -D -m 600 worker.toml {source}\n" in PAGE
    assert context_of("systemd") == "${CREDENTIALS_DIRECTORY}/" + name


def test_the_compose_service_reads_the_token_that_the_manual_installs():
    (secret,) = SERVICE["secrets"]
    source = PurePath("deploy", COMPOSE["secrets"][secret["source"]]["file"])
    (user,) = re.findall(r"--uid (\d+)", " ".join(instructions("RUN")))
    assert f"install -m 400 -o {user} worker.toml {source}\n" in PAGE
    assert context_of("compose") == f"/run/secrets/{secret['target']}"


def test_the_pod_reads_the_token_that_the_manual_installs():
    ((secret, key),) = re.findall(r"create secret generic (\S+) --from-file=(\S+)", PAGE)
    (volume,) = [each["name"] for each in POD["volumes"] if each.get("secret", {}).get("secretName") == secret]
    (folder,) = [each["mountPath"] for each in CONTAINER["volumeMounts"] if each["name"] == volume]
    assert context_of("kubernetes") == f"{folder}/{key}"


@pytest.mark.parametrize("name", ["worker.toml", COMPOSE["secrets"]["worker"]["file"], SERVICE["env_file"][0]["path"]])
@pytest.mark.parametrize("rules", [ROOT / ".gitignore", DEPLOY / "worker.Dockerfile.dockerignore"], ids=lambda path: path.name)
def test_credentials_are_neither_committed_nor_built_into_the_image(rules, name):
    assert any(PurePath(name).match(pattern.removeprefix("**/")) for pattern in rules.read_text().split())


def test_a_crashed_worker_is_restarted_without_limit():
    assert (UNIT["Service"]["Restart"], UNIT["Unit"]["StartLimitIntervalSec"]) == ("always", "0")
    assert SERVICE["restart"] == "unless-stopped"


def test_a_worker_is_not_killed_before_its_functions_have_finished():
    seconds = UNIT.getint("Service", "TimeoutStopSec")
    assert (SERVICE["stop_grace_period"], POD["terminationGracePeriodSeconds"]) == (f"{seconds}s", seconds)
    assert max(GRACE_S, STOP_S) < seconds
    assert f"have {GRACE_S:.0f} s to finish" in PAGE


@pytest.fixture(scope="module")
def operator(tmp_path_factory):
    """The directory of an operator who has deployed `notes` to a secure cluster, and run the commands of the manual."""
    folder = tmp_path_factory.mktemp("operator")
    (folder / "notes.py").write_text(NOTES)
    (folder / "workers.py").write_text(WORKERS)
    live = LiveCluster(folder / ".moot", 1, shards=1, secure=True)
    for _ in kept_running(live, {"notes": folder / "notes.py", "other": folder / "notes.py"}):
        for line in re.findall(r"^moot (.*)", PAGE, flags=re.MULTILINE):
            done = called(*shlex.split(line), cwd=folder)
            assert done.code == 0, done.err
        yield folder


@pytest.mark.extended
@pytest.mark.parametrize("setup", ARGUMENTS)
async def test_each_setup_answers_as_both_principals_and_stops_on_sigterm(operator: Path, setup):
    token = operator / "worker.toml"
    arguments = [str(token) if each == context_of(setup) else each for each in ARGUMENTS[setup]]
    variables = environment(PYTHONPATH=f"{ROOT}:{DEPLOY / 'checkout'}")
    process = await asyncio.create_subprocess_exec(sys.executable, "-m", "cluster", *arguments, cwd=operator, env=variables)
    try:
        async with connect(context=token) as client:
            await client.create("notes", setup)

            async def answered():
                return sorted((await client.read("notes", setup)).value["answers"]) == ["assistant", "compactor"]

            await until(answered, "both answers")
        process.terminate()
        assert await asyncio.wait_for(process.wait(), UNIT.getint("Service", "TimeoutStopSec")) == 0
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()


@pytest.mark.extended
async def test_the_token_reaches_no_other_space_or_authority_and_no_admin_call(operator: Path):
    async with connect(context=operator / "worker.toml") as client:
        with pytest.raises(PermissionDenied):
            await client.acting_as("assistant@service").create("other", "a")
        with pytest.raises(PermissionDenied):
            await client.acting_as("ann@acme").create("notes", "a")
        with pytest.raises(PermissionDenied):
            await client.admin("GetSpace", space="notes")
