"""Tests for where the node of `moot dev` keeps the documents of each class while the source file is edited."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.errors import InvalidRequest, Overloaded
from cluster.tools.devserver import development_node
from cluster.tools.devserver.development_node import DevelopmentNode
from cluster.tools.devserver.workers import DevelopmentWorkers
from tests.tools.devserver.projects import HEAD, add, document, save
from tests.tools.devserver.serving import serving


@pytest.mark.slow
def test_classes_keep_their_documents_while_others_come_and_go(tmp_path: Path) -> None:
    path = tmp_path / "game.py"
    node = DevelopmentNode(path, lambda: 1_800_000_000_000, seed=1)

    def spaces() -> dict[str, str]:
        assert node.look_at_files(), "the save is new"
        assert node.findings == ""
        return {space: schema["document"] for space, schema in node.code()["spaces"].items()}

    save(path, "Lobby")
    assert spaces() == {"lobby": "Lobby"}
    assert (add(node, ""), add(node, "dev"), add(node, "lobby")) == (1, 2, 3), "each means the first class"
    save(path, "Table", "Lobby")
    assert spaces() == {"table": "Table", "lobby": "Lobby"}
    assert (add(node, "table"), add(node, "lobby")) == (1, 4)
    save(path, "Lobby")
    assert spaces() == {"lobby": "Lobby"}
    with pytest.raises(InvalidRequest, match="there is no space 'table'; the spaces are lobby"):
        node.document("table", "main")
    save(path, "Lobby", "Table")
    assert spaces() == {"lobby": "Lobby", "table": "Table"}
    assert add(node, "table") == 2


def test_the_development_node_lists_the_pages_of_the_author(tmp_path: Path) -> None:
    save(tmp_path / "game.py", "Lobby")
    tests = Path(__file__).parent
    for path, pages in ((tmp_path / "game.py", []), (tests / "clicks", ["/clicks/main/"]), (tests / "notes", ["/notes/main/"])):
        node = DevelopmentNode(path, lambda: 1_800_000_000_000, seed=1)
        node.look_at_files()
        assert node.pages() == pages


def test_a_class_that_is_alone_keeps_its_documents_under_a_new_name(tmp_path: Path) -> None:
    save(tmp_path / "game.py", "Lobby")
    node = DevelopmentNode(tmp_path / "game.py", lambda: 1_800_000_000_000, seed=1)
    node.look_at_files()
    assert add(node, "") == 1
    save(tmp_path / "game.py", "Hall")
    node.look_at_files()
    assert node.code()["schema"]["document"] == "Hall"
    assert (add(node, ""), add(node, "hall")) == (2, 3), "pages may name it as they will after the next start"


JOURNAL = """
from cluster import Command, Document, anyone, field, on


class Kept(Document):
    gate = anyone
    lines: list[str] = field.public()


class Journal(Kept, space="journals", on_missing="create"):
    @on.message
    def note(self, ctx: Command, line: str) -> int:
        self.lines.append(line)
        return len(self.lines)
"""
SHOP = """
from cluster import Command, Document, Maybe, anyone, field, on
from {journal} import Journal


class Shop(Document):
    gate = anyone
    noted: int = field.public(0)

    @on.message
    def add(self, ctx: Command) -> int:
        ctx.send(Journal.note, "main", "sold", then=self.told)
        return self.noted

    @on.answer
    def told(self, ctx: Command, done: Maybe[int]) -> None:
        self.noted = done.get(-1)
"""


@pytest.mark.parametrize("folder", ["", "shop"])
def test_documents_reach_those_whose_classes_are_in_other_files(tmp_path: Path, folder: str) -> None:
    (tmp_path / folder).mkdir(exist_ok=True)
    (tmp_path / folder / "journal.py").write_text(JOURNAL)
    main = tmp_path / folder / ("__init__.py" if folder else "shop.py")
    main.write_text(SHOP.format(journal=".journal" if folder else "journal"))
    node = DevelopmentNode(tmp_path / (folder or "shop.py"), lambda: 1_800_000_000_000, seed=1)
    node.look_at_files()
    assert node.findings == ""
    assert {space: schema["document"] for space, schema in node.code()["spaces"].items()} == {
        "shop": "Shop",
        "journals": "Journal",
    }, "the base is left out"
    assert (add(node, "shop"), add(node, "shop")) == (0, 1)


def test_one_of_several_classes_can_be_named(tmp_path: Path) -> None:
    save(tmp_path / "game.py", "Lobby", "Table")
    node = DevelopmentNode(tmp_path / "game.py:Table", lambda: 1_800_000_000_000, seed=1)
    node.look_at_files()
    assert list(node.code()["spaces"]) == ["table"]
    assert node.code()["schema"]["document"] == "Table"


def test_a_save_that_drops_values_waits_for_consent(tmp_path: Path) -> None:
    path = tmp_path / "game.py"
    node = DevelopmentNode(path, lambda: 1_800_000_000_000, seed=1)
    save(path, "Lobby")
    node.look_at_files()
    path.write_text(path.read_text().replace("count", "number"))
    node.look_at_files()
    assert node.findings == "", "no document holds a value"
    add(node, "lobby")
    save(path, "Lobby")
    node.look_at_files()
    assert 'game.py:5: upgrade: number was removed, but documents hold values in it; if it was renamed, write was="number"' in (
        node.findings
    )
    assert add(node, "lobby") == 2, "the previous code still runs"

    shown = node.code()["pending_plan"]
    path.write_text(path.read_text().replace("count", "total"))
    assert node.look_at_files()
    node.accept(shown)
    assert add(node, "lobby") == 3, "the consent was for another save"
    node.accept(node.code()["pending_plan"])
    assert (node.findings, node.code()["pending_plan"], add(node, "lobby")) == ("", "", 1)


def test_after_a_night_of_sleep_a_repeated_alarm_fires_once(tmp_path: Path) -> None:
    ticking = """
    @on.construct
    def begin(self, ctx: Command) -> None:
        ctx.every(timedelta(minutes=10), self.ring)

    @on.alarm
    def ring(self, ctx: Command) -> None:
        self.count += 100
"""
    path = tmp_path / "clock.py"
    path.write_text(f"from datetime import timedelta\n{HEAD}{document('Clock')}{ticking}")
    now_ms = 1_800_000_000_000
    node = DevelopmentNode(path, lambda: now_ms, seed=1)
    node.look_at_files()
    assert add(node, "") == 1
    now_ms += 10 * 3_600_000
    node.tick()
    assert add(node, "") == 102


def test_a_viewer_without_readers_makes_room_for_another(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(development_node, "VIEWERS_MAX", 1)
    save(tmp_path / "game.py", "Lobby")
    node = DevelopmentNode(tmp_path / "game.py", lambda: 1_800_000_000_000, seed=1)
    node.look_at_files()
    main = node.document("lobby", "main")
    node.viewer("ann", main)
    node.viewer("bob", main).readers = 1
    with pytest.raises(Overloaded, match="at most 1 viewers"):
        node.viewer("cy", main)


def test_worker_functions_are_loaded_once_a_file_has_any(tmp_path: Path) -> None:
    save(tmp_path / "game.py", "Lobby")
    reports: list[str] = []
    node = DevelopmentNode(tmp_path / "game.py", lambda: 1_800_000_000_000, seed=1)
    workers = DevelopmentWorkers(node, reports.append, lambda: None)
    workers.look_at_files()
    assert reports == []
    source = "from moot.workers import worker\n\n@worker('echo@acme')\ndef echo(word: str) -> str:\n    return word\n"
    (tmp_path / "echoes.py").write_text(source)
    workers.look_at_files()
    assert [report.rpartition(".")[2] for report in reports] == ["echo answers str for echo@acme"]


async def test_a_malformed_request_to_start_over_keeps_the_documents(tmp_path: Path) -> None:
    save(tmp_path / "game.py", "Lobby")
    async with serving(tmp_path / "game.py") as page:
        add(page.node, "lobby")
        assert (await page.post("/api/restart", b"not JSON")).status == 400
        assert add(page.node, "lobby") == 2
