"""Tests that a project's worker functions are found in any file layout, and that a file that fails to load is named."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster import Document
from cluster.workers.loading import forget, load

TILL = """# Für die Kasse
from moot.workers import Ask, worker

@worker("payments@acme")
def charge(cents: int, ask: Ask) -> str:
    return "paid"
"""


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    monkeypatch.setattr(sys, "path", list(sys.path))
    yield tmp_path
    forget(tmp_path)


def names(path: Path) -> list[str]:
    return [function.name for function in load(path).functions]


@pytest.mark.parametrize(
    ("name", "content", "told"),
    [
        ("queue.py", TILL.encode(), r"queue\.py has the same name as another module"),
        ("till.sync-conflict.py", TILL.encode(), r"sync-conflict\.py cannot be imported"),
        ("till.py", TILL.encode("utf-16"), r"till\.py is in UTF-16"),
        ("till.py", TILL.replace("paid", "gebührenfrei").encode("cp1252"), r"(?i)utf-8.*till\.py"),
        ("till.py", TILL.replace("def ", "def\N{NO-BREAK SPACE}").encode(), r"U\+00A0.*till\.py, line 5"),
    ],
    ids=["taken", "copy", "utf-16", "cp1252", "pasted"],
)
def test_a_file_that_cannot_be_imported_is_named(root: Path, name: str, content: bytes, told: str) -> None:
    (root / name).write_bytes(content)
    with pytest.raises((ValueError, SyntaxError), match=told):
        load(root)


@pytest.mark.slow
def test_the_extension_may_be_in_upper_case(root: Path) -> None:
    (root / "TILL.PY").write_text(TILL)
    assert names(root) == names(root / "TILL.PY") == ["TILL.charge"]


def test_of_two_files_with_one_name_none_is_skipped(root: Path) -> None:
    for folder in ("mail", "money"):
        (root / folder).mkdir()
        (root / folder / "jobs.py").write_text(TILL.replace("payments", folder))
    with pytest.raises(ValueError, match=r"money/jobs\.py has the same name as another module, .*mail/jobs\.py"):
        load(root)


def test_files_below_import_those_at_the_top(root: Path) -> None:
    (root / "jobs").mkdir()
    (root / "jobs" / "till.py").write_text(f"import price_list\n{TILL}")
    (root / "price_list.py").touch()
    assert names(root) == ["till.charge"]


def test_a_virtual_environment_in_the_project_adds_no_spaces(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (root / "till.py").write_text(TILL)
    monkeypatch.setattr(sys.modules[Document.__module__], "__file__", str(root / ".venv/lib/site-packages/document.py"))
    assert load(root).spaces == ()


def test_a_package_may_be_mounted_as_links(root: Path) -> None:
    data = root / "booth" / "..data"
    data.mkdir(parents=True)
    for name, text in {"__init__.py": "", "till.py": TILL}.items():
        (data / name).write_text(text)
        (data.parent / name).symlink_to(f"..data/{name}")
    assert names(data.parent) == ["booth.till.charge"]
