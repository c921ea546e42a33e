"""Tests for the album example: pictures that only some principals can read."""

from __future__ import annotations

import pytest

from cluster.chaos import Actor, Chaos, invariant, rule, shown
from cluster.documents.state.values.blob import BLOB_BYTES_MAX, Blob
from cluster.errors import HandlerRefused, TooLarge, UnknownBlob
from cluster.examples.album import Album, NotYours
from cluster.ids import Principal
from cluster.pytest_plugin import RunChaos
from cluster.replay.audit import audit

TEA = Blob(b"tea" * 100, "image/png")


class Wall(Chaos[Album]):
    """Everybody has the same few pictures, and decides alone who sees them."""

    @rule(weight=3)
    async def hang(self, me: Actor) -> None:
        await me.hang(picture=picture(me), caption=me.who)

    @rule
    async def show(self, me: Actor) -> None:
        await me.show(hash=picture(me).hash, cover=me.random.random() < 0.5)

    @rule
    async def take_down(self, me: Actor) -> None:
        await me.take_down(hash=picture(me).hash)

    @shown
    def others_see_only_what_is_open(self, me: Actor, view) -> None:
        assert all(photo["open"] or photo["owner"] == me.who for photo in view["photos"].values())

    @invariant
    def a_picture_keeps_its_owner(self, album: Album) -> None:
        assert all(photo.caption == photo.owner for photo in album.photos)


def picture(me: Actor) -> Blob:
    return Blob(f"picture {me.random.randint(1, 3)}".encode(), "text/plain")


@pytest.mark.extended
def test_a_wall_shows_only_what_its_owners_have_opened(chaos: RunChaos) -> None:
    chaos(Wall)


def test_a_picture_is_hidden_until_its_owner_shows_it() -> None:
    album = Album.simulate(by=None)
    alice, bob = album.visitor("alice@acme"), album.visitor("bob@acme")
    hers, his = alice.watch(), bob.watch()
    name = alice.hang(picture=TEA, caption="tea")
    assert [photo["picture"] for photo in hers.view["photos"].values()] == [
        {"hash": TEA.hash, "size": 300, "media_type": "image/png"}
    ]
    assert his.view["photos"] == {}
    assert alice.blob(name).data == TEA.data
    for asked in (name, Blob(b"never").hash):
        with pytest.raises(UnknownBlob):
            bob.blob(asked)
    alice.show(hash=name, cover=True)
    assert bob.blob(name) == TEA
    assert his.view["cover"]["hash"] == name


def test_a_missing_album_gives_the_same_error_as_a_missing_picture() -> None:
    album = Album.simulate(by=None)
    with pytest.raises(UnknownBlob):
        album.visitor("bob@acme").blob(TEA.hash)


def test_a_picture_that_is_taken_down_cannot_be_read() -> None:
    album = Album.simulate(by=None)
    alice = album.visitor("alice@acme")
    name = alice.hang(picture=TEA)
    with pytest.raises((NotYours, HandlerRefused)):
        album.visitor("bob@acme").take_down(hash=name)
    alice.take_down(hash=name)
    with pytest.raises(UnknownBlob):
        alice.blob(name)


def test_an_audit_shows_who_sees_a_picture() -> None:
    album = Album.simulate(by=None)
    alice, bob = album.visitor("alice@acme"), Principal("bob", "acme")
    alice.hang(picture=TEA)
    assert alice.position is not None
    index = alice.position.index
    assert audit(album.history(), bob, index, None).hidden
    seen = audit(album.history(), Principal("alice", "acme"), index, None)
    assert [operation["path"].rpartition("/picture")[2] for operation in seen.seen] == ["/hash"], "as many bytes, but others"


def test_pictures_survive_a_restart_and_replay() -> None:
    album = Album.simulate(by=None)
    alice = album.visitor("alice@acme")
    name = alice.hang(picture=TEA)
    shown = alice.write(text="hello")
    assert shown["media_type"] == "text/plain"
    album.restart()
    assert alice.blob(name).data == TEA.data
    assert alice.blob(shown["hash"]).data == b"hello"
    assert album.replay().equal


def test_a_picture_that_is_too_large_changes_nothing() -> None:
    album = Album.simulate(by=None)
    alice = album.visitor("alice@acme")
    alice.watch()
    position = alice.view() and alice.position
    with pytest.raises(TooLarge, match="at most 262144"):
        alice.send("hang", {"picture": {"data": "AAAA" * (BLOB_BYTES_MAX // 3 + 1)}})
    assert alice.view()["photos"] == {}
    assert alice.position == position
