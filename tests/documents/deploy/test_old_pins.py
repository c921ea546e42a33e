"""Tests that the pin "0.8" has no effect, and that any other pin is one error with its place and the upgrade step."""

from unittest.mock import Mock

import pytest

from cluster.documents.deploy import old_pins
from cluster.documents.deploy.bundle import FORMAT, from_files, from_path
from cluster.documents.typescript.building import build_command
from cluster.errors import InvalidBundle
from cluster.simulate import load
from cluster.tools.devserver.development_node import DevelopmentNode
from tests.cli.stub_cluster import StubCluster
from tests.node.admin.simulated_service import Admin

NOTE = "from moot import Document, anyone\n\nclass Note(Document):\n    gate = anyone\n"
PLACES = {
    "comment": ("note/__init__.py", '"""A note."""\n# moot: edition = {}\n' + NOTE, 2),
    "first line": ("note/__init__.py", "#moot:edition={}  # why\n" + NOTE, 1),
    "other module": ("note/words.py", "\n\n# moot: edition = {}", 3),
    "pyproject": ("note/pyproject.toml", '[tool.rust]\nedition = "2021"\n[tool.moot]\n# edition\nedition = {}\n', 5),
    "package": ("note/package.json", '{\n"edition": "2021",\n"moot": {\n"edition": {}\n}}', 4),
}
"""The path, the text and the line of a pin."""
SAVED_AS = [("utf-8", "\n"), ("utf-8-sig", "\r\n"), ("utf-16", "\r\n"), ("utf-8", "\r")]


def write(folder, place, pin, encoding="utf-8", line_end="\n"):
    path, text, _ = PLACES[place]
    files = {"note/__init__.py": NOTE.encode(), path: text.replace("{}", pin).replace("\n", line_end).encode(encoding)}
    (folder / "note").mkdir(exist_ok=True)
    for name, content in files.items():
        (folder / name).write_bytes(content)
    return files


def check_error(message, place):
    path, _, line = PLACES[place]
    (finding,) = message.splitlines()
    assert f"{path}:{line}: pin: " in finding
    assert '"Upgrading to 0.9"' in finding


@pytest.mark.parametrize("place", PLACES)
def test_the_pin_of_release_0_8_has_no_effect(tmp_path, place):
    for saved_as in SAVED_AS:
        files = write(tmp_path, place, '"0.8"', *saved_as)
        assert from_path(tmp_path / "note").semantics == from_files("note", files.items()).semantics == FORMAT
    load(tmp_path / "note").simulate()


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("pin", ['"0.3"', '"0.9"', '"0.8.0"', "0.8", '""'])
def test_any_other_pin_is_rejected_however_its_file_is_saved(tmp_path, place, pin):
    for saved_as in SAVED_AS:
        files = write(tmp_path, place, pin, *saved_as)
        with pytest.raises(InvalidBundle) as local:
            from_path(tmp_path / "note")
        with pytest.raises(InvalidBundle) as sent:
            from_files("note", files.items())
        check_error(local.value.message, place)
        check_error(sent.value.message, place)


def test_one_error_lists_every_pin_even_behind_an_accepted_one(tmp_path):
    write(tmp_path, "other module", '"0.5"')
    write(tmp_path, "comment", '"0.8"')
    (tmp_path / "pyproject.toml").write_text('[tool.moot]\nedition = "0.5"')
    with pytest.raises(InvalidBundle) as raised:
        from_path(tmp_path / "note")
    places = [line.partition(": ")[0] for line in raised.value.message.splitlines()]
    assert places == [f"{tmp_path.resolve()}/pyproject.toml:2", "note/words.py:3"]


def test_static_files_have_no_pins():
    files = {"note/static/a.py": b'# moot: edition = "0.5"', "note/static/package.json": b'{"moot": {"edition": "0.5"}}'}
    assert dict(from_files("note", files.items()).files) == files


@pytest.mark.parametrize("command", ["deploy note", "deploy note --check", "space deploy notes note"])
def test_the_commands_report_a_pin(monkeypatch, tmp_path, command):
    write(tmp_path, "pyproject", '"0.5"')
    message = StubCluster(monkeypatch, tmp_path).moot(f"{command} --json").json["error"]["message"]
    check_error(message.removeprefix("the code cannot be deployed:\n"), "pyproject")


async def test_the_test_kit_the_development_server_and_a_node_report_a_pin(tmp_path):
    files = write(tmp_path, "comment", '"0.3"')
    with pytest.raises(InvalidBundle) as tested:
        load(tmp_path / "note")
    node = DevelopmentNode(tmp_path / "note", lambda: 1_800_000_000_000, seed=1)
    node.look_at_files()
    with pytest.raises(InvalidBundle) as deployed:
        await Admin().call("DeploySpace", space="notes", files=[{"path": path, "content": files[path]} for path in files])
    for message in (tested.value.message, node.findings, deployed.value.message):
        check_error(message, "comment")


def test_a_pin_is_reported_before_typescript_is_built(tmp_path):
    (tmp_path / "package.json").write_text('{"moot": {"document": "note.ts", "edition": "0.7"}}')
    with pytest.raises(InvalidBundle, match=r"package\.json:1: pin: "):
        build_command(tmp_path)


def test_a_pin_is_located_without_parsing_its_file_for_each_mention(monkeypatch):
    parse = Mock(wraps=old_pins.members_in)
    monkeypatch.setattr(old_pins, "members_in", parse)
    text = "# edition\n" * 1000 + '[tool.moot]\nedition = "0.6"\n# edition\n'
    with pytest.raises(InvalidBundle, match=r"pyproject\.toml:1002: pin"):
        from_files("note", [("note/pyproject.toml", text.encode())])
    assert parse.call_count <= 12
