"""Tests for watching a document that a delayed message is about to create."""

import json
from datetime import timedelta

import pytest

from cluster.errors import PermissionDenied, UnknownDocument
from cluster.foundation.session.client_events import WatchOpened
from cluster.foundation.session.client_watch import WAIT_MAX_MS, WatchEndAction, WatchState
from cluster.foundation.session.operations import Delta
from cluster.router.sessions.redaction import ABSENT
from cluster.simulate.kit import TestKit
from tests.chaos.authored import club as club_module
from tests.chaos.authored.club import Club, Match

PAUSE = timedelta(milliseconds=WAIT_MAX_MS)


def test_only_a_waiting_watch_sees_a_document_that_is_created_later():
    club = Club.simulate(by="ann@test", key="main")
    club.part()
    club.visitor("ann@test").start(key="final")
    bob = club.beside(Match, key="final", by=None).visitor("bob@test")
    with pytest.raises(UnknownDocument):
        bob.watch()

    screen = bob.watch(wait=True)
    for _ in range(50):
        club.advance(PAUSE)
    assert (screen.view, screen.ended) == (None, None)

    club.join()
    club.advance(PAUSE)
    assert screen.view["opener"] == "document:clubs/main@moot"


def test_a_denial_ends_a_waiting_watch():
    with pytest.raises(PermissionDenied):
        Club.simulate(by="ann@test").visitor("eve@test").watch(wait=True)


def test_a_watch_waits_only_for_a_document_that_it_has_not_seen():
    """A secure cluster reports a deletion or a revocation as a missing document."""
    watch = WatchState(WatchOpened(1, "matches", "final", wait=True), None, 1000)
    assert watch.after(ABSENT) is WatchEndAction.WAIT
    watch.fit(Delta(1, 0, 0, 1, 1, reset=True, body=b"{}"))
    assert watch.after(ABSENT) is WatchEndAction.END

    resumed = WatchState(WatchOpened(1, "matches", "final", 1, 5, wait=True), None, 1000)
    assert resumed.after(ABSENT) is WatchEndAction.END


def test_tests_in_other_languages_can_delay_messages():
    kit = TestKit(Club)

    def ask(do, **request):
        return json.loads(kit.answer(json.dumps({"do": do, **request}).encode()))

    ask("simulate", who="ann@test", key="main")
    ask("part")
    ask("send", who="ann@test", name="start", args={"key": "final"})
    match = ask("beside", path=f"{club_module.__file__}:Match", key="final", create=False)["ok"]
    assert ask("watch", of=match, who="bob@test", wait=True) == {"ok": 0}
    ask("join")
    assert ask("advance", ms=WAIT_MAX_MS)["screens"]["0"]["view"]["opener"] == "document:clubs/main@moot"
