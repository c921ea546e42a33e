"""Tests for guests in document code, with no gateway in front of it."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.documents.declaration.document import Document
from cluster.errors import InvalidBundle, PermissionDenied
from cluster.simulate.importing import load

SOURCE = Path(__file__).with_name("party.py").read_text()


def party(folder: Path, old: str = "", new: str = "") -> type[Document]:
    folder.mkdir(exist_ok=True)
    (folder / "party.py").write_text(SOURCE.replace(old, new))
    return load(folder / "party.py")


def test_a_user_adopts_the_private_data_of_a_guest(tmp_path: Path) -> None:
    room = party(tmp_path).simulate()
    guest, other, ann = room.guest("ann"), room.guest("bob"), room.visitor("ann@acme")
    guest.score()
    assert [each.view()["mine"] for each in (guest, other, ann)] == [1, 0, 0]
    ann.adopt_guest(guest)
    room.restart()
    assert [each.view()["mine"] for each in (guest, other, ann)] == [0, 0, 1]
    assert room.aggregate("Parties", by=guest.who).value == {"parties": 1}
    assert room.replay().equal


def test_without_the_option_open_gates_deny_guests(tmp_path: Path) -> None:
    room, closed = party(tmp_path).simulate(), party(tmp_path / "closed", "guests=True", "version=2")
    guest = room.guest("ann")
    screen = guest.watch()
    room.deploy(closed)
    assert room.visitor("ann@guest").score() == 1, "an authority of this name is not affected"
    assert isinstance(screen.ended, PermissionDenied)
    newcomer = closed.simulate(by=None).guest("ann")
    for attempt in (guest.score, guest.view, lambda: room.aggregate("Parties", by=guest.who), newcomer.create, newcomer.view):
        with pytest.raises(PermissionDenied):
            attempt()


@pytest.mark.parametrize(
    ("old", "new", "error"),
    [
        ("guests=True", 'guests="no"', "must be True or False"),
        ("guest: Principal", "guest: str", "the signature must be"),
        ("@on.adopt", "@on.adopt\n    @on.message", "could name any guest"),
    ],
)
def test_wrong_declarations_are_rejected(tmp_path: Path, old: str, new: str, error: str) -> None:
    with pytest.raises((InvalidBundle, TypeError), match=error):
        party(tmp_path, old, new).simulate()
