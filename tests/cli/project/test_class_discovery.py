"""Tests that every tool finds the classes and spaces of a project that `moot deploy` finds."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from cluster.cli.project import worker
from cluster.cli.space import restore_code
from cluster.cli.space.code import load as load_bundle
from cluster.cli.space.code import read_bundle
from cluster.simulate import load
from cluster.simulate.project import Project
from cluster.workers.loading import forget
from tests.cli.stub_cluster import StubCluster
from tests.cli.terminal import called
from tests.documents.typescript.project import needs_node, project, with_packages

HEAD = (
    "from datetime import timedelta\nfrom moot import Command, Document, Maybe, Record, anyone, on\nHOUR = timedelta(hours=1)\n"
)
ASKING = """
class {name}(Document, space="{space}"):
    gate = anyone

    @on.message
    def go(self, ctx: Command) -> None:
        {ask}

    @on.answer
    def done(self, ctx: Command, value: Maybe[bool]) -> None:
        pass
"""
RECORDS = """
class Letter(Record):
    number: int
class Notice(Record):
    number: int
class OpenDoor(Record):
    number: int
    purpose: str
"""
WORKERS = """
from moot.workers import worker
from depot import Letter
@worker("mailer@service")
def mail(letter: Letter) -> bool: ...
"""
CLASSES = {"Parcel": "parcels", "Bank": "locker-banks", "Firm": "firms"}


def asking(name: str, request: str, before: str = "") -> str:
    ask = f'{before}ctx.ask("mailer@service", {request}, then=self.done, within=HOUR)'
    return ASKING.format(name=name, space=CLASSES[name], ask=ask)


def write_depot(folder: Path, bank: str = asking("Bank", 'OpenDoor(1, "drop")')) -> None:
    """Write a project with a main class, a class in another module of its package, and a class in a listed file."""
    files = {
        "pyproject.toml": '[tool.moot]\ndocument = "depot:Parcel"\nspaces = ["office.py"]',
        "depot/__init__.py": HEAD + RECORDS + asking("Parcel", "Letter(1)"),
        "depot/bank.py": HEAD + "from depot import Letter, Notice, OpenDoor\n" + bank,
        "office.py": HEAD + 'class Firm(Document, space="firms"):\n    gate = anyone\n',
        "jobs.py": WORKERS,
    }
    for name, text in files.items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(text)


@pytest.fixture
def depot(tmp_path, monkeypatch):
    write_depot(tmp_path)
    monkeypatch.chdir(tmp_path)
    return tmp_path


def moot(words: str):
    done = called(*words.split(), "--json", cwd=Path.cwd())
    assert done.code == 0, done.err + done.out
    return done.json


FORMATS = ("json", "proto", "python", "python-sync", "typescript")
ONE_CLASS = {
    **{f"schema {form}": lambda path, form=form: moot(f"space schema {path} --format {form}")["space"] for form in FORMATS},
    "space deploy": lambda path: load_bundle(read_bundle(Path(path))).declaration.cls._moot_space,
    "test kit": lambda path: load(path).simulate().space,
    "dev": lambda path: CLASSES[moot(f"dev {path} --check")["schema"]["document"]],
}
ALL_CLASSES = {
    **{
        f"schema {form}": lambda form=form: list(moot(f"space schema . --format {form} --output-dir out")["outputs"])
        for form in FORMATS
    },
    "deploy and rollback": lambda: [each.space for each in Project.read(Path(), read_bundle).classes(load_bundle)],
    "dev": lambda: [CLASSES[each["document"]] for each in moot("dev . --check")["spaces"].values()],
}


@pytest.mark.parametrize("tool", ONE_CLASS)
def test_a_tool_selects_any_class_of_a_project_in_its_declared_space(depot, tool):
    paths = {".": "parcels", ".:Bank": "locker-banks", ".:Firm": "firms", "depot:Bank": "locker-banks", "office.py": "firms"}
    assert {path: ONE_CLASS[tool](path) for path in paths} == paths


@pytest.mark.parametrize("tool", ALL_CLASSES)
def test_a_tool_finds_all_classes_of_a_project(depot, tool):
    assert sorted(ALL_CLASSES[tool]()) == sorted(CLASSES.values())


@needs_node
@pytest.mark.extended
def test_a_class_in_typescript_is_built_and_found_like_any_other(depot):
    pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")
    source = 'import * as m from "moot-client/document";\nexport const Tally = m.document({ gate: m.anyone, state: {} });'
    project(with_packages(depot), "tally", source)
    (depot / "pyproject.toml").write_text('[tool.moot]\ndocument = "depot:Parcel"\nspaces = ["tally", "office.py"]')
    assert ONE_CLASS["schema proto"](".:Tally") == "tally"
    assert sorted(ALL_CLASSES["schema proto"]()) == sorted([*CLASSES.values(), "tally"])


def test_the_code_of_every_space_of_a_project_can_be_restored(depot, monkeypatch):
    restore_bundles = AsyncMock(return_value=[])
    monkeypatch.setattr(restore_code, "restore_bundles", restore_bundles)
    assert StubCluster(monkeypatch, depot).moot("space restore-code .").code == 0
    deployed = {each.bundle.encode() for each in Project.read(depot, read_bundle).classes(load_bundle)}
    assert deployed <= set(restore_bundles.call_args.args[1])


def test_the_proto_files_of_a_project_compile_together_and_replace_only_their_own_kind(depot):
    command = "space schema . --format proto --output-dir proto"
    outputs = moot(command)["outputs"]
    assert outputs["locker-banks"] == "proto/locker/banks/v1/locker_banks.proto"
    protoc = [sys.executable, "-m", "grpc_tools.protoc", "-Iproto", f"-o{os.devnull}", *outputs.values()]
    subprocess.run(protoc, check=True, timeout=60)
    assert moot(command)["outputs"] == outputs

    Path(outputs["parcels"]).unlink()
    Path(outputs["locker-banks"]).write_text("// by hand")
    assert "already exists" in called(*command.split(), cwd=depot).err
    assert not Path(outputs["parcels"]).exists()
    assert "cannot be combined" in called(*command.split(), "--space", "other", cwd=depot).err


@pytest.mark.parametrize(
    ("bank", "is_served"),
    [
        pytest.param(asking("Bank", 'OpenDoor(1, "drop")'), False, id="another type"),
        pytest.param(asking("Bank", "Letter(1)"), True, id="its type"),
        pytest.param(asking("Bank", "Notice(1)"), True, id="the same fields"),
        pytest.param(asking("Bank", "made", "made = Letter(1); "), True, id="a variable"),
        pytest.param(asking("Bank", "made()") + "def made() -> Letter:\n    return Letter(1)\n", True, id="a function"),
        pytest.param(asking("Bank", "made", 'made = OpenDoor(1, "drop"); '), False, id="a variable of another type"),
        pytest.param(asking("Bank", "made()") + "def made():\n    return Letter(1)\n", True, id="an unknown type"),
    ],
)
def test_a_worker_serves_only_the_spaces_that_may_ask_it(tmp_path, monkeypatch, bank, is_served):
    write_depot(tmp_path, bank)
    monkeypatch.setattr(sys, "path", list(sys.path))
    try:
        project, spaces = worker._load_workers(worker._WorkerConfig(tmp_path, (), 1, None))
    finally:
        forget(tmp_path)
    assert set(spaces.asking(project.functions)) == {"parcels", "locker-banks" if is_served else "parcels"}
    assert set(spaces.asking()) == {"parcels", "locker-banks"}, "a function in TypeScript takes any request"
