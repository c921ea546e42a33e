"""Tests that one description gives tests and `moot dev` a project's classes, pages and settings."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.cli.space.code import read_bundle
from cluster.errors import BudgetExceeded, InvalidBundle
from cluster.simulate import load
from cluster.simulate.importing import local_loader
from cluster.simulate.project import Project
from cluster.tools.devserver.development_node import DevelopmentNode
from tests.cli.terminal import called
from tests.tools.devserver.projects import save, write_wiki


def spaces_of(folder: Path) -> list[str]:
    return [each.space for each in Project.read(folder).classes(local_loader(folder))]


@pytest.mark.parametrize(
    ("description", "spaces"),
    [
        ('document = "wiki"', ["search", "wiki"]),
        ('document = "wiki:Page"', ["wiki", "search"]),
        ('document = "wiki:Page"\nsettings.search.history_days = 1', ["wiki", "search"]),
        ('document = "wiki:Page"\nspaces = ["wiki:Search"]', ["wiki", "search"]),
        ('document = "wiki"\nspaces = ["office.py:Desk"]', ["search", "wiki", "desk"]),
        ('document = "wiki"\rspaces = ["office.py"]\r', ["search", "wiki", "desk", "chair"]),
    ],
)
def test_a_project_has_all_classes_of_its_code(tmp_path: Path, description: str, spaces: list[str]) -> None:
    write_wiki(tmp_path, description)
    save(tmp_path / "office.py", "Desk", "Chair")
    assert spaces_of(tmp_path) == spaces


@pytest.mark.parametrize(
    ("settings", "cause"),
    [
        ("1", "must be a table"),
        ("{ page_polcy = '' }", "did you mean page_policy"),
        ("{ wiki.steps_max = 2020-01-01 }", "steps_max = .* is not valid"),
        ("{ history_days = inf }", "history_days = Infinity is not valid"),
        ("{ page_spaces = ['https://a.example'] }", "space names"),
        ("{ wikki.history_days = 1 }", "settings for wikki, but its spaces are search, wiki"),
    ],
)
def test_invalid_settings_are_reported_with_their_file(tmp_path: Path, settings: str, cause: str) -> None:
    write_wiki(tmp_path, f'document = "wiki"\nsettings = {settings}')
    with pytest.raises(InvalidBundle, match=f"pyproject.toml.*{cause}"):
        spaces_of(tmp_path)


@pytest.mark.parametrize(
    ("line", "package", "advice"),
    [
        ("Spases = []", "{}", "'Spases'; did you mean spaces"),
        ("history_days = 30", "{}", "history_days under `settings`"),
        ("wiki.history_days = 30", "{}", "wiki under `settings`"),
        ("zzz = 1", "{}", "its keys are document"),
        ("[moot.settings]\nhistory_days = 30", "{}", "misplaced"),
        ("", '{"//": "a comment", "setings": {}}', "package.json.*did you mean settings"),
        ("", '{"spaces": []}', "reads it from pyproject.toml"),
    ],
)
def test_an_ineffective_key_is_rejected(tmp_path, line, package, advice):
    (tmp_path / "package.json").write_text(f'{{"moot": {package}}}')
    write_wiki(tmp_path, f'document = "wiki:Page"\n{line}')
    for use in (Project.read, lambda path: load(path).simulate()):
        with pytest.raises(InvalidBundle, match=advice):
            use(tmp_path)


def test_a_misspelled_document_key_is_named(tmp_path):
    write_wiki(tmp_path, 'documnet = "wiki"')
    assert "did you mean document" in called("dev", ".", "--check", cwd=tmp_path).err


def test_simulations_have_the_limits_of_their_project(tmp_path: Path) -> None:
    write_wiki(tmp_path, 'document = "wiki:Page"\nsettings = { steps_max = 5000, search.steps_max = 6000 }')
    page = load(tmp_path).simulate()
    page.visitor("ann@acme").rename(title="Tea")
    assert page.node.core.metadata.settings.by_space["search"].steps_max == 6000
    with pytest.raises(BudgetExceeded):
        page.visitor("ann@acme").rename(title="a " * 10_000)


def test_the_development_server_follows_the_page_policy(tmp_path: Path) -> None:
    node = DevelopmentNode(tmp_path, lambda: 1_800_000_000_000, seed=1)
    for settings in ('settings.wiki.page_policy = "img-src https:"', ""):
        write_wiki(tmp_path, f'document = "wiki:Page"\n{settings}')
        assert node.look_at_files()
        assert [b"https:" in node.page_policy(f"/{space}/main/") for space in ("dev", "search")] == [bool(settings), False]


def test_only_a_deployment_needs_the_page_that_a_script_builds(tmp_path: Path) -> None:
    write_wiki(tmp_path, 'document = "wiki:Page"')
    (tmp_path / "wiki/static/index.html").unlink()
    with pytest.raises(InvalidBundle, match="has no file"):
        load(tmp_path)
    (tmp_path / "package.json").write_text('{"scripts": {"build": "vite build"}}')
    load(tmp_path).simulate().visitor("ann@acme").rename(title="Tea")
    assert spaces_of(tmp_path) == ["wiki", "search"]
    assert called("space", "schema", ".", "--format", "typescript", cwd=tmp_path).code == 0
    with pytest.raises(InvalidBundle, match="has no file"):
        Project.read(tmp_path, read_bundle).classes(local_loader(tmp_path))
