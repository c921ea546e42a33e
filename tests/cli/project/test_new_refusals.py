"""Tests that `moot new` leaves nothing behind if it cannot create a project."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest
from typer.testing import CliRunner

from cluster.cli.app import app
from tests.cli.terminal import called


def test_existing_files_are_not_changed(tmp_path: Path) -> None:
    (tmp_path / "duel").mkdir()
    (tmp_path / "duel" / "notes.txt").write_text("")
    (tmp_path / "match").write_text("")
    for name in ("duel", "match"):
        refused = called("new", name, cwd=tmp_path)
        assert refused.code == 2
        assert "already exists" in refused.err
    assert {path.name for path in tmp_path.rglob("*")} == {"duel", "notes.txt", "match"}


def test_a_full_disk_leaves_nothing_that_blocks_a_retry(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def written(path: Path, content: bytes) -> None:
        path.touch()
        if path.name == "pyproject.toml":
            raise OSError(errno.ENOSPC, "No space left on device")

    (tmp_path / "duel" / ".git").mkdir(parents=True)
    monkeypatch.setattr(Path, "write_bytes", written)
    assert "cannot create duel: No space left" in called("new", "duel", cwd=tmp_path).err
    assert [each.name for each in (tmp_path / "duel").iterdir()] == [".git"]


def test_other_languages_have_only_the_counter_template(tmp_path: Path) -> None:
    refused = called("new", "duel", "--template", "game", "--lang", "c", cwd=tmp_path)
    assert refused.code == 2
    assert "game is not available in c" in refused.err
    assert list(tmp_path.iterdir()) == []


def test_a_webassembly_project_cannot_have_the_name_of_its_library(tmp_path: Path) -> None:
    refused = called("new", "moot", "--lang", "rust", cwd=tmp_path)
    assert refused.code == 2
    assert "the name moot is reserved" in refused.err
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    "name", ["Duel", "../duel", "1st", "class", "true", "json", "cluster", "system", "", "a/b", "düll", "x" * 64, "a\n"]
)
def test_names_that_cannot_be_a_module_and_a_space_are_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    monkeypatch.chdir(tmp_path)
    assert CliRunner().invoke(app, ["new", name]).exit_code == 2
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("name", "template"),
    [("message", "chat"), ("hand", "game"), ("player", "party"), ("too_much", "counter"), ("role", "notes")],
)
def test_names_of_other_classes_in_the_template_are_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, template: str
) -> None:
    monkeypatch.chdir(tmp_path)
    assert CliRunner().invoke(app, ["new", name, "--template", template]).exit_code == 2
    assert list(tmp_path.iterdir()) == []
