"""Tests that errors and warnings name their cause, and that following their advice works."""

from __future__ import annotations

import sys
from datetime import timedelta

import pytest

from cluster.documents.deploy.version_check import names_gone
from cluster.errors import InvalidBundle, PermissionDenied, UnknownDocument
from cluster.simulate import load
from tests.documents.conftest import loaded

HEAD = "from datetime import timedelta\nfrom moot import Command, Document, Principal, anyone, field, link, on, read\n"
CLUB = """
class Club(Document):
    gate = anyone

    @on.message
    def found(self, ctx: Command) -> None:
        ctx.send(lobbies.Lobby.seek, ctx.key, on_missing="create")

    @read.export
    def roster(self) -> list[Principal]:
        return [Principal("ann", "acme")]
"""
LOBBY = """
class Lobby(Document, on_missing="create"):
    roster = link({club}.roster, key=lambda self: "main")

    @read.gate
    def enter(self, who: Principal) -> bool:
        return {gate}

    @on.message
    def seek(self, ctx: Command) -> None:
        pass
"""
CLOCK = """
class Clock(Document):
    gate = anyone

    @on.construct
    def begin(self, ctx: Command) -> None:
        {begin}
"""
TICK = "\n    @on.alarm\n    def tick(self, ctx: Command) -> None:\n        {}\n"


def written(folder, **modules):
    for name, source in modules.items():
        (folder / f"{name}.py").write_text(f"{HEAD}{source}# {folder.name}\n")


@pytest.mark.parametrize(
    ("imports", "club", "line"), [("from clubs import Club", "Club", 3), ("import clubs", "clubs.Club", 5)]
)
def test_a_load_error_names_its_file_and_the_import_cycle(tmp_path, imports, club, line):
    written(tmp_path, clubs=f"import lobbies{CLUB}", lobbies=imports + LOBBY.format(club=club, gate="True"))
    cycle = "clubs.py -> lobbies.py -> clubs.py"
    with pytest.raises(InvalidBundle, match=rf"^lobbies.py:{line}: load: .*{cycle}; .* below the classes"):
        load(tmp_path / "lobbies.py:Lobby")

    written(tmp_path, clubs=f"{CLUB}import lobbies\n")
    assert load(tmp_path / "lobbies.py:Lobby").__name__ == "Lobby"
    assert load(tmp_path / "clubs.py:Club").__name__ == "Club"


def test_a_missing_name_is_not_blamed_on_a_cycle(tmp_path):
    written(tmp_path, a="import b\n", b="\nfrom c import missing\n", c="import a\n")
    with pytest.raises(InvalidBundle, match=r"^b.py:4: load: ImportError: .*; correct it"):
        load(tmp_path / "a.py")


def test_a_first_use_that_creates_nothing_is_explained(tmp_path):
    gate = "who in self.roster.get([])"
    written(tmp_path, game="lobbies = None" + CLUB + LOBBY.format(club="Club", gate=gate))
    lobby = load(tmp_path / "game.py:Lobby").simulate(by=None)
    with pytest.raises(UnknownDocument, match="links are still empty"):
        lobby.visitor("ann@acme").seek()

    lobby.visitor("ann@acme").create()
    with pytest.raises(PermissionDenied) as denied:
        lobby.visitor("bob@acme").seek()
    assert not hasattr(denied.value, "__notes__")


def test_a_class_can_be_simulated_after_a_node_has_loaded_it_as_a_recipient(tmp_path):
    written(tmp_path, game=CLUB.replace("lobbies.", "") + LOBBY.format(club="Club", gate="True"))
    club = load(tmp_path / "game.py:Club").simulate()
    club.visitor("ann@acme").found()

    lobby = load(tmp_path / "game.py:Lobby")
    assert sys.modules[lobby.__module__].__file__ != str(tmp_path / "game.py"), "the first simulation's node has loaded it"
    assert lobby.simulate().visitor("ann@acme").seek() is None


def test_the_handler_of_a_repeating_alarm_can_go_once_it_has_cancelled_the_alarm(tmp_path):
    every = CLOCK.format(begin="ctx.every(timedelta(seconds=1), self.tick, id='tick')")
    plain = CLOCK.format(begin="pass")
    written(tmp_path, ticking=every + TICK.format("pass"), ending=plain + TICK.format("ctx.cancel('tick')"), plain=plain)
    clock = load(tmp_path / "ticking.py").simulate()
    with pytest.raises(InvalidBundle, match=r"repeating alarm, let its handler call `ctx.cancel`"):
        clock.deploy(load(tmp_path / "plain.py"))

    clock.deploy(load(tmp_path / "ending.py"))
    clock.advance(timedelta(seconds=1))
    clock.deploy(load(tmp_path / "plain.py"))


def test_a_view_with_the_old_name_ends_the_warning_about_a_rename():
    note = HEAD + "class Note(Document, version={}):\n    gate = anyone\n    {}\n"
    old = loaded(note.format(1, "name: str = field.public('')"))
    renamed = note.format(2, "title: str = field.public('', was='name')")
    (warning,) = names_gone(old, loaded(renamed))
    assert "keep a view named name" in warning.text
    assert names_gone(old, loaded(f"{renamed}    @read.view\n    def name(self) -> str:\n        return self.title\n")) == []
