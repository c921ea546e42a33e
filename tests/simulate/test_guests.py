"""Tests for guests in document code, with no gateway in front of it."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.documents.api.document import Document
from cluster.documents.deploy.bundle import FORMAT
from cluster.documents.runtime import ADOPT_CHANNEL
from cluster.errors import InvalidBundle, PermissionDenied, UnknownChannel
from cluster.foundation.guests import guest_named
from cluster.foundation.session.operations import Kind
from cluster.simulate import Simulation
from cluster.simulate.importing import load
from tests.simulate.guest_source import SOURCE
from tests.stored_bundles import simulate_stored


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


CART = """from moot import Command, Document, Principal, field, on, read

class Cart(Document, guests=True):
    owner: Principal = field.public()

    @on.construct
    def open(self, ctx: Command, owner: Principal) -> None:
        self.owner = owner

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who == self.owner

    @on.adopt
    def carry_over(self, ctx: Command, guest: Principal) -> None:
        self.owner = ctx.sender
"""


def cart_of_a_guest(folder: Path, source: str = CART) -> Simulation:
    (folder / "cart.py").write_text(source)
    return load(folder / "cart.py").simulate(owner=guest_named("ann"))


def test_an_adoption_passes_the_gate_with_either_identity(tmp_path: Path) -> None:
    cart = cart_of_a_guest(tmp_path)
    ann, bob = cart.visitor("ann@acme"), cart.visitor("bob@acme")
    with pytest.raises(PermissionDenied):
        bob.adopt_guest(cart.guest("bob"))
    for payload in ({}, {"guest": 1}, {"guest": "ann@acme"}):
        with pytest.raises(PermissionDenied):
            bob.send(ADOPT_CHANNEL, payload)
    ann.adopt_guest(cart.guest("ann"))
    ann.adopt_guest(cart.guest("other"))
    with pytest.raises(PermissionDenied):
        bob.send(ADOPT_CHANNEL, {"guest": "ann@acme"})
    assert ann.view() == {"owner": "ann@acme"}
    assert cart.replay().equal


@pytest.mark.parametrize(
    ("source", "format", "pinned"),
    [(CART, 4, True), (CART, 6, False), (CART.replace(", guests=True", ""), FORMAT, True)],
    ids=["format 4", "unmarked", "closed"],
)
def test_a_guest_lends_no_rights_in_older_code_or_without_the_option(tmp_path, monkeypatch, source, format, pinned):
    simulate_stored(monkeypatch, format, pinned=pinned)
    cart = cart_of_a_guest(tmp_path, source)
    with pytest.raises(PermissionDenied):
        cart.visitor("ann@acme").adopt_guest(cart.guest("ann"))


def test_only_the_holder_of_an_admitted_guest_learns_why_an_adoption_fails(tmp_path: Path) -> None:
    cart = cart_of_a_guest(tmp_path, CART.partition("    @on.adopt")[0])
    ann = cart.visitor("ann@acme")
    with pytest.raises(UnknownChannel):
        ann.adopt_guest(cart.guest("ann"))
    with pytest.raises(PermissionDenied):
        ann.adopt_guest(cart.guest("bob"))
    with pytest.raises(PermissionDenied):
        ann.send("other", {"guest": guest_named("ann")})


def test_a_revoked_guest_cannot_be_adopted(tmp_path: Path) -> None:
    cart = cart_of_a_guest(tmp_path)
    cart.node.operate(Kind.SEND, "access", {"do": "add_anonymous", "name": "guest", "spaces": ["other"]})
    cart.node.operate(Kind.SEND, "access", {"do": "revoke_tokens", "principal": guest_named("ann")})
    with pytest.raises(PermissionDenied, match="revoked"):
        cart.visitor("ann@acme").adopt_guest(cart.guest("ann"))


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
