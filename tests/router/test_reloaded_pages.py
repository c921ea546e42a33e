"""Tests that writes survive page reloads at any point.

The next page resumes from browser storage. Against the real session table, each write must execute at most once, in order, and
get a response.
"""

from __future__ import annotations

import json
import subprocess
from collections import deque
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import hypothesis.strategies as st
import pytest
from hypothesis import Phase, settings
from hypothesis.stateful import initialize, precondition, rule, run_state_machine_as_test

from cluster.foundation.session.client_events import Connected, Disconnected, Event, Received, Submitted
from cluster.foundation.session.operations import Failure, Kind, Operation, Reply
from cluster.router.sessions.frames import encode_events
from tests.router.javascript import NODE, STATIC
from tests.router.session_model import WINDOW, ClientAgainstServer
from tests.seeds import stride

LIMITS = {"operations_max": 3, "open_operations_max": 64 + 6}
SETTINGS = {"window": WINDOW, "lostMs": 1_000, "backoffMinMs": 10, "backoffMaxMs": 100}
LOST = Failure("OUTCOME_UNKNOWN", "", False, "unknown")

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(NODE is None, reason="Node.js is not installed; these tests run the client for browsers"),
]


@cache
def _node() -> subprocess.Popen[bytes]:
    command = [str(NODE), str(Path(__file__).with_name("kept_page.mjs")), str(STATIC / "moot")]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)


@pytest.fixture(scope="module", autouse=True)
def _ends_with_the_tests() -> Iterator[None]:
    yield
    _node().communicate()
    _node.cache_clear()


class ReloadedPages(ClientAgainstServer):
    """The client is a page in Node.js, with a disk that takes its time."""

    forgets_numbers = False

    @initialize()
    def begin(self) -> None:
        self.disk: dict[str, Any] = {}
        self.lost: set[bytes] = set()
        """What had left, but had not reached the disk when its page was closed. Nobody waits for it any more."""
        self.load()

    def load(self) -> None:
        """A page is opened."""
        self.connected = False
        self.session = self.dialled = b""
        self.to_server: deque[Operation] = deque()
        self.to_client: deque[Reply] = deque()
        self.answered: set[int] = set()
        self.writing: deque[tuple[Any, list[Any], bool]] = deque()
        """What the disk does not have yet, with frames that wait for it, and whether others wait behind them."""
        found = sorted(self.disk.values(), key=lambda record: record["id"])
        told = self.ask(load=found, settings=SETTINGS, forgetsNumbers=self.forgets_numbers)
        self.disk = {str(record["id"]): record for record in told["records"]}
        self.client = SimpleNamespace(session=bytes.fromhex(told["session"]), queued=len(found), wake_at_ms=None)

    def ask(self, **command: Any) -> Any:
        node = _node()
        assert node.stdin is not None
        assert node.stdout is not None
        node.stdin.write(json.dumps({**command, "made": self.made}).encode() + b"\n")
        node.stdin.flush()
        told = json.loads(node.stdout.readline())
        self.made = told["made"]
        return told

    def step(self, event: Event) -> None:
        told = self.ask(step=_plain(event), now=self.now_ms)
        self.client.queued, self.client.wake_at_ms = told["queued"], told["wakeAt"]
        for effects in told["told"]:
            for happened in effects["happened"]:
                ticket, error = happened["ticket"], happened.get("error")
                assert ticket not in self.answered, "answered twice"
                self.answered.add(ticket)
                failure = error and Failure(error["reason"], "", False, error["applied"])
                self.answers.setdefault(ticket, Reply(0, failure=failure))
            changes, frames = effects["changes"], effects["frames"]
            holds = changes["isLate"] or any(held for *_, held in self.writing)
            if not holds:
                self.leave(frames)
            if holds or changes["put"] or changes["drop"]:
                self.writing.append((changes, frames if holds else [], holds))
            if effects["disconnect"]:
                self.drop(keep=True)

    def drop(self, keep: bool) -> None:
        super().drop(keep)
        for _, frames, _ in self.writing:
            frames.clear()

    @precondition(lambda self: self.writing)
    @rule(count=st.integers(1, 4))
    def disk_writes(self, count: int) -> None:
        for _ in range(min(count, len(self.writing))):
            changes, frames, _ = self.writing.popleft()
            for record in changes["drop"]:
                self.disk.pop(str(record["id"]), None)
            for record in changes["put"]:
                self.disk[str(record["id"])] = record
            self.leave(frames)

    def leave(self, frames: list[Any]) -> None:
        for frame in frames:
            self.session = bytes.fromhex(frame["open"]["session"]) if "open" in frame else self.session
            self.to_server += [_operation(each, self.session) for each in frame["operations"]]

    @rule(keep=st.booleans(), count=st.integers(0, 4))
    def reload(self, keep: bool, count: int) -> None:
        """The page is gone. A part of what it has told the disk still gets there."""
        self.drop(keep)
        self.disk_writes(count)
        kept = {record["write"]["send"]["payload"]["ticket"] for record in self.disk.values()}
        for intent in self.submitted:
            if intent.ticket not in kept and intent.ticket not in self.answers:
                self.answers[intent.ticket] = Reply(0, failure=LOST)
                self.lost.add(intent.payload)
        self.load()

    def check(self) -> None:
        for document in self.server.documents.values():
            assert len(set(document.ran)) == len(document.ran), "a write ran twice"
            document.ran = [payload for payload in document.ran if payload not in self.lost]
        super().check()

    def time_passes(self, by_ms: int) -> None:
        self.disk_writes(len(self.writing))
        super().time_passes(by_ms)


def _plain(event: Event) -> dict[str, Any]:
    """An event as session.js takes it."""
    if isinstance(event, Submitted):
        intents = []
        for intent in event.intents:
            sent = {"channel": "say", "payload": {"ticket": intent.ticket, "text": intent.payload.decode()}}
            intents.append({"ticket": intent.ticket, "space": "text", "key": intent.key, "size": 1, "write": {"send": sent}})
        return {"type": "submitted", "intents": intents}
    if isinstance(event, Received):
        return {"type": "received", **json.loads(encode_events(event.events))}
    if isinstance(event, Connected):
        return {"type": "opened", "limits": LIMITS}
    return {"type": "disconnected" if isinstance(event, Disconnected) else "time"}


def _operation(plain: dict[str, Any], session: bytes) -> Operation:
    payload = plain["send"]["payload"]["text"].encode()
    names = (plain["id"], Kind.SEND.value, "text", plain["document"]["key"], "", "say", payload)
    return Operation(*names, session, plain["sequence"], plain["acked_through"])


class NewNumbers(ReloadedPages):
    """A planted bug: a page sends what it finds under new numbers."""

    forgets_numbers = True


TestReloadedPages = ReloadedPages.TestCase
TestReloadedPages.settings = settings(max_examples=60 // stride(2), stateful_step_count=50, deadline=None)


@pytest.mark.extended
def test_a_mutant_that_renumbers_writes_after_a_reload_is_detected() -> None:
    search = settings(max_examples=500, stateful_step_count=50, deadline=None, derandomize=True, phases=[Phase.generate])
    with pytest.raises(AssertionError, match="a write ran twice"):
        run_state_machine_as_test(NewNumbers, settings=search)


def test_a_message_whose_answer_was_lost_runs_once_after_a_reload() -> None:
    page = ReloadedPages()
    page.begin()
    page.connect()
    page.submit("a", "", 2)
    page.disk_writes(1)
    page.serve(["run"])
    page.reload(keep=True, count=0)
    page.submit("a", "", 1)
    page.disk_writes(1)
    page.reload(keep=True, count=0)
    page.submit("a", "", 1)
    page.teardown()
    assert page.server.documents["a"].ran == [b"1", b"2", b"3", b"4"]
    assert [reply.failure for reply in page.answers.values()] == [None] * 4


def test_a_write_that_the_document_has_forgotten_is_never_resent() -> None:
    page = ReloadedPages()
    page.begin()
    page.connect()
    page.submit("a", "", 1)
    page.disk_writes(1)
    page.serve(["run"])
    page.disconnect(keep=False)
    page.submit("a", "", 1)
    page.disk_writes(1)
    page.sessions_are_forgotten("a")
    page.reload(keep=False, count=0)
    page.teardown()
    assert page.server.documents["a"].ran == [b"1", b"2"], "the second one had never left"
    reasons = [reply.failure and reply.failure.reason for reply in page.answers.values()]
    assert reasons == ["OUTCOME_UNKNOWN", None]
