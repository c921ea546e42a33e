"""Tests that large files in the simulator for authors are uploaded, read and deleted as in a cluster."""

from __future__ import annotations

import hashlib
from datetime import timedelta

import pytest

from cluster.errors import TooLarge, UnknownBlob
from cluster.examples.album import Album
from cluster.shard.storage.files import PART_BYTES
from tests.simulate.files import Locker

FILM = hashlib.shake_128(b"film").digest(20 * 1024 * 1024 + 5)


@pytest.mark.extended
def test_a_large_file_is_readable_by_viewers_of_the_field_that_holds_it() -> None:
    album = Album.simulate(by="alice@acme")
    alice, bob = album.visitor("alice@acme"), album.visitor("bob@acme")
    film = alice.upload(FILM, "video/mp4")
    assert (film.hash, film.size) == (hashlib.sha256(FILM).hexdigest(), len(FILM))
    assert alice.hang(picture=film) == film.hash
    assert alice.blob(film.hash) == film
    assert alice.blob(film).data == FILM
    with pytest.raises(UnknownBlob):
        bob.blob(film)
    alice.show(hash=film.hash)
    assert bob.blob(film).data == FILM


def test_a_file_stays_after_a_restart_and_while_time_passes() -> None:
    album = Album.simulate(by="alice@acme")
    alice = album.visitor("alice@acme")
    film = alice.upload(FILM[: 3 * PART_BYTES], "video/mp4")
    alice.hang(picture=film)
    album.advance(timedelta(days=3))
    album.restart()
    alice.connect()
    assert alice.blob(film).data == FILM[: 3 * PART_BYTES]


def test_small_files_go_with_the_message_and_too_large_ones_are_refused() -> None:
    alice = Album.simulate(by="alice@acme").visitor("alice@acme")
    small = alice.upload(b"tea", "text/plain")
    assert small.data == b"tea"
    alice.hang(picture=small)
    with pytest.raises(TooLarge, match="26214400"):
        alice.upload(bytes(25 * 1024 * 1024 + 1))


def test_a_message_named_upload_takes_precedence_over_the_visitor_method() -> None:
    """Tests of older releases know no method of this name."""
    alice = Locker.simulate(by="alice@acme").visitor("alice@acme")
    assert alice.upload(text="mine") == "mine"
