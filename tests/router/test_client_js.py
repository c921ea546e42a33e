"""Differential tests of the browser client against the Python client: both must take the same steps on random cases."""

from __future__ import annotations

import asyncio
import json
import random
import subprocess
import time
from pathlib import Path
from typing import Any, ClassVar

import pytest

from cluster.client import page_after, page_before
from cluster.client.connection.codec import encode_frame
from cluster.client.local_text import LocalText
from cluster.documents.handlers.author_errors import refusal_body
from cluster.documents.runtime import Code
from cluster.documents.state import Refused
from cluster.documents.state.patches.differences import diff
from cluster.documents.state.patches.patch import apply_patch
from cluster.foundation.session import client_liveness
from cluster.foundation.session.client import ClientSession
from cluster.foundation.session.client_events import (
    Answered,
    ArgumentsChanged,
    ArgumentsRefused,
    Changed,
    Connected,
    Consumed,
    Disconnected,
    Event,
    Intent,
    PresenceChanged,
    Received,
    Settings,
    StreamLimits,
    Submitted,
    TimerFired,
    WatchClosed,
    WatchOpened,
)
from cluster.foundation.session.client_gateways import Gateways
from cluster.foundation.session.identity import new_identity
from cluster.foundation.session.operations import Delta, Failure, Kind, Reply
from cluster.router.http.websocket_sessions import limits_of_browsers
from cluster.router.limits import Limits
from cluster.router.sessions import frames
from cluster.shard.apply.answers import failure_of_outcome
from cluster.shard.model.entries import CommandKind
from cluster.v1 import documents_pb2 as wire
from tests.client import text_editors
from tests.router.javascript import NODE, SERVED, STATIC, script_output
from tests.router.secure import AUTHORITY, serving_securely, token_of

NEVER_MS = 10**9
FAILURES = [
    Failure("HANDLER_REFUSED", "", False, "no"),
    Failure("INVALID_PAYLOAD", "", False, "no"),
    Failure("UNAVAILABLE", "", True, "no"),
    Failure("UNAVAILABLE", "", True, "unknown"),
    Failure("OVERLOADED", "", True, "no", 20),
    Failure("NOT_LEADER", "", True, "no", 0, {"leader": "n2"}),
    Failure("LEADER_OUT_OF_REACH", "", True, "no", 0, {"gateways": "n2:1"}),
    Failure("OUTCOME_UNKNOWN", "", False, "unknown"),
    Failure("PERMISSION_DENIED", "", False, "no", 0, {"consumed": "yes"}),
    Failure("INVALID_ARGUMENTS", "", False, "no"),
]
ENDINGS = [
    *FAILURES[2:5],
    *(Failure(reason, "", False, "no") for reason in ("POSITION_REWOUND", "INVALID_ARGUMENTS", "UNKNOWN_SPACE")),
    Failure("TOO_LARGE", "", False, "no", 0, {"limit": "presence_bytes_max"}),
]


class Full(Refused):
    """It takes anything."""


class OnLeave(Refused):
    """Nobody answers."""

    def __init__(self, who: str, *, days: int) -> None:
        super().__init__(who)


pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(NODE is None, reason="Node.js is not installed; these tests run the client for browsers"),
]


class Trace:
    """Random events for a client session, with what each led to. The server is none that exists: it also contradicts itself."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.names: list[str] = []
        self.now_ms = 0.0
        # A page asks in another way whether the gateway is there, so here its replies are lost before it is asked.
        settings = Settings(
            window=4, operation_timeout_ms=NEVER_MS, reply_timeout_ms=1_000, watch_credit_bytes=300, lost_reply_ms=1_000
        )
        self.client = ClientSession(self.make_session, lambda: 0.5, settings)
        self.connected = False
        self.tickets = self.versions = 0
        self.open: dict[int, wire.Operation] = {}
        self.watches: dict[int, int] = {}
        self.queries: set[int] = set()
        """Positions by the ids of the watches of the page."""
        self.shown: dict[int, Delta] = {}
        self.steps: list[Any] = []
        self.expected: list[Any] = []

    def make_session(self) -> bytes:
        name = new_identity(len(self.names) + 1, b"s" * 10)
        self.names.append(name.hex())
        return name

    def step(self, event: Event, plain: dict[str, Any]) -> None:
        effects = self.client.step(event, self.now_ms)
        sent = [encode_frame(frame) for frame in effects.frames]
        for frame in sent:
            for operation in frame.operations:
                if operation.WhichOneof("request") not in ("grant", "unwatch"):
                    self.open[operation.id] = operation
        wake_at = self.client.wake_at_ms
        happened = [_news(each) for each in effects.happened]
        elsewhere = effects.elsewhere.reason if effects.elsewhere else None
        wakes = None if wake_at is None or wake_at >= NEVER_MS else wake_at
        self.expected.append((sent, happened, effects.disconnect, elsewhere, self.client.queued, wakes))
        self.steps.append((plain, self.now_ms))
        if effects.disconnect:
            self.connected = False
            self.open.clear()

    def run(self, steps: int) -> None:
        for _ in range(steps):
            self.random.choice(
                [
                    self.submit,
                    self.submit,
                    self.connection,
                    self.reply,
                    self.reply,
                    self.reply,
                    self.watch,
                    self.delta,
                    self.delta,
                    self.time,
                ]
            )()

    def submit(self) -> None:
        key = self.random.choice("ab")
        intents, plain = [], []
        for _ in range(self.random.randint(1, 3)):
            self.tickets += 1
            reads = self.random.random() < 0.2
            intents.append(
                Intent(
                    self.tickets,
                    (Kind.READ if reads else Kind.SEND).value,
                    "text",
                    key,
                    "" if reads else "say",
                    b"" if reads else b"1",
                )
            )
            wanted = {"read": {}} if reads else {"write": {"send": {"channel": "say", "payload": 1}}}
            plain.append({"ticket": self.tickets, "space": "text", "key": key, "size": 1, **wanted})
        self.step(Submitted(intents), {"type": "submitted", "intents": plain})

    def connection(self) -> None:
        self.open.clear()
        if self.connected and self.random.random() < 0.4:
            self.connected = False
            self.step(Disconnected(), {"type": "disconnected"})
        elif not self.connected:
            self.connected = True
            limits = StreamLimits(operations_max=3, open_operations_max=64 + 6)
            opened = Connected(limits, self.client.session)
            self.step(opened, {"type": "opened", "limits": {"operations_max": 3, "open_operations_max": 64 + 6}})

    def reply(self) -> None:
        """An answer to something, now and then of a server that has forgotten the session."""
        if not self.open:
            return
        operation = self.open.pop(self.random.choice(list(self.open)))
        failure = None if self.random.random() < 0.6 else self.random.choice(FAILURES)
        if operation.sequence and self.random.random() < 0.2:
            reason = self.random.choice(["SEQUENCE_GAP", "KEY_REUSED", "OUTCOME_UNKNOWN"])
            expected = str(self.random.randint(0 if reason == "OUTCOME_UNKNOWN" else 1, operation.sequence))
            failure = Failure(reason, "", reason == "SEQUENCE_GAP", "no", 0, {"expected": expected})
        if operation.WhichOneof("request") == "watch" and failure is None:
            return
        self.receive(Reply(operation.id, 1, self.random.randint(1, 50), b"" if failure else b"7", failure))

    def receive(self, event: Reply | Delta) -> None:
        size = event.credit_bytes if isinstance(event, Delta) else 0
        self.step(Received([event]), {"type": "received", "size": size, **json.loads(frames.encode_events([event]))})

    def watch(self) -> None:
        if self.watches and self.random.random() < 0.7:
            watch = self.random.choice(list(self.watches))
            choice = self.random.randrange(4)
            if choice == 0:
                del self.watches[watch]
                self.step(WatchClosed(watch), {"type": "unwatched", "watch": watch})
            elif choice == 1:
                self.versions += 1
                self.step(
                    ArgumentsChanged(watch, b'{"v":%d}' % self.versions, self.versions),
                    {"type": "wanted", "watch": watch, "arguments": {"v": self.versions}, "version": self.versions},
                )
            elif choice == 2 and watch not in self.queries:  # nobody sees who watches a query
                self.present(watch)
            else:
                size = self.random.randint(1, 200)
                self.step(Consumed(watch, size), {"type": "consumed", "watch": watch, "size": size})
            return
        self.tickets += 1
        self.watches[self.tickets] = 0
        key, query = self.random.choice([("a", ""), ("", "Texts.titles")])
        told = {"type": "watched", "watch": self.tickets, "space": "text", "key": key} | ({"query": query} if query else {})
        self.queries |= {self.tickets} if query else set()
        self.step(WatchOpened(self.tickets, "text", key, query=query), told)

    def present(self, watch: int) -> None:
        """A presence value, for which the gateway often has no room."""
        before = set(self.open)
        self.step(PresenceChanged(watch, b'{"at":1}'), {"type": "wanted", "watch": watch, "value": {"at": 1}})
        for id in sorted(self.open.keys() - before):
            if self.open[id].HasField("present") and self.random.random() < 0.5:
                del self.open[id]
                self.receive(Reply(id, failure=Failure("OVERLOADED", "", True, "no", 50, {"limit": "open_operations_max"})))

    def delta(self) -> None:
        """A patch that fits, or comes twice, or has a gap before it; a whole view; or the end of the watch."""
        ids = [id for id, operation in self.open.items() if operation.WhichOneof("request") == "watch"]
        if not ids:
            return
        watch = self.random.choice(ids)
        last = self.shown.get(watch)
        index = last.index if last is not None else 0
        version = self.random.choice([0, self.versions])
        kind = self.random.randrange(8)
        if kind == 0:
            self.open.pop(watch)
            self.receive(Delta(watch, 0, 0, 0, 0, failure=self.random.choice(ENDINGS)))
            return
        resets = last is None or kind == 1
        base = index if kind > 2 else self.random.randint(0, index + 3)
        delta = Delta(watch, 1, base, 1, base + self.random.randint(0, 3), resets, b"{}" if resets else b"[]")
        delta.arguments = version
        delta.from_arguments = last.arguments if last is not None else 0
        self.shown[watch] = delta
        self.receive(delta)

    def time(self) -> None:
        self.now_ms += self.random.choice([1, 10, 50, 300, 1_500])
        self.step(TimerFired(), {"type": "time"})


def _news(happened: Any) -> list[Any]:
    """As replay.mjs tells it."""
    if isinstance(happened, Answered):
        reply = happened.reply
        payload = json.loads(reply.payload) if reply.payload else None
        reason = reply.failure.reason if reply.failure else None
        return ["answered", happened.ticket, 0, reply.epoch, reply.index, payload, reason]
    if isinstance(happened, Changed):
        return ["changed", happened.watch, 0, happened.delta.epoch, happened.delta.index, None, None]
    if isinstance(happened, ArgumentsRefused):
        return ["refused", happened.watch, happened.version, 0, 0, None, happened.failure.reason]
    return ["ended", happened.watch, 0, 0, 0, None, happened.failure.reason]


def _request(plain: dict[str, Any]) -> wire.SessionRequest:
    """A frame of the JavaScript client as the message of the Python client."""
    plain["operations"].sort(key=lambda operation: "grant" in operation)
    request, _ = frames.decode_request(json.dumps(plain, separators=(",", ":")).encode())
    for operation in request.operations:
        if operation.HasField("read"):
            operation.read.consistency = wire.CONSISTENCY_LINEARIZABLE
    return request


def _patches(source: random.Random) -> list[dict[str, Any]]:
    """Changes of random views, and patches that do not fit."""
    texts = ["", "tea", "grüße 😀 an alle 🎉", "a/b~c", "x" * 80, "😀" * 70]

    def value(depth: int) -> Any:
        kind = source.randrange(3 if depth else 6)
        if kind >= 3:
            return [value(depth + 1) for _ in range(source.randrange(4))] if kind == 3 else view(depth + 1)
        return source.choice([None, 1, True, *texts])

    def view(depth: int = 0) -> dict[str, Any]:
        return {name: value(depth) for name in source.sample(["a", "b/c", "~d", "__proto__", ""], source.randrange(1, 5))}

    cases: list[dict[str, Any]] = []
    pairs = [(view(), view()) for _ in range(300)]
    cases += [{"view": before, "patch": diff(before, after)} for before, after in pairs]
    long = "😀" * 40 + "z" * 40
    cases.append({"view": {"t": long}, "patch": [{"op": "splice", "path": "/t", "at": 38, "delete": 4, "insert": "é"}]})
    for patch in (
        {"op": "remove", "path": "/no"},
        {"op": "replace", "path": "/t/x", "value": 1},
        {"op": "splice", "path": "/t", "at": 99, "delete": 0, "insert": ""},
    ):
        cases.append({"view": {"t": "text"}, "patch": [patch]})
    return cases


def _gateway_calls(source: random.Random) -> tuple[list[Any], list[Any]]:
    """Calls, and what the Python class returns."""
    gateways = Gateways(["a", "b"], lambda: 0.5)
    names = [*"abcdef", *(f"n{number}" for number in range(20))]
    calls: list[Any] = []
    answers: list[Any] = []
    now_ms = 0
    for _ in range(60):
        now_ms += source.choice([1, 500, 4_000])
        name = source.choice(names)
        several = source.sample(names, 4)
        call, method, given = source.choice(
            [
                ("take", gateways.take, ()),
                ("learn", gateways.learn, (several,)),
                ("spare", gateways.spare, (now_ms,)),
                ("openTo", gateways.open_to, (several, name, now_ms)),
                ("avoid", gateways.avoid, (name, now_ms)),
                ("prefer", gateways.prefer, (name,)),
            ]
        )
        calls.append([call, *given])
        answers.append(method(*given))  # type: ignore[operator]
    return calls, answers


class RecordedText(LocalText):
    """Keeps what it is called with, and what it answers, with letters that JavaScript counts as two."""

    all: ClassVar[list[RecordedText]] = []
    letters = str.maketrans({"a": "😀", "b": "😁", "c": "é"})

    def __init__(self, text: str, base: int) -> None:
        super().__init__(text, base)
        self.calls: list[Any] = [[text.translate(self.letters), base]]
        self.answers: list[Any] = []
        self.all.append(self)

    def record(self, name: str, *given: Any) -> Any:
        answer = getattr(super(), name)(*given)
        self.calls.append([name, *given])
        self.answers.append([answer, self.text, self.settled])
        return answer

    def splice(self, at: int, delete: int, insert: str) -> None:
        self.record("splice", at, delete, insert)

    def take(self) -> Any:
        return self.record("take")

    def answered(self, index: int) -> Any:
        return self.record("answered", index)

    def refused(self, earliest_base: int) -> Any:
        return self.record("refused", earliest_base)

    def changed(self, index: int, text: str, splices: Any) -> Any:
        return self.record("changed", index, text, splices)

    def translated(self, value: Any) -> Any:
        if isinstance(value, str):
            return value.translate(self.letters)
        return [self.translated(each) for each in value] if isinstance(value, list | tuple) else value


def _texts(monkeypatch: pytest.MonkeyPatch) -> list[RecordedText]:
    """What three authors of one text see, with deltas, answers and refusals in any order."""
    monkeypatch.setattr(text_editors, "LocalText", RecordedText)
    RecordedText.all.clear()
    for seed in range(16):
        text_editors.play(seed, 3, 100, 4 if seed % 2 else 1000, resets=seed % 3 == 0)
    return RecordedText.all


def test_the_pure_modules_do_what_their_originals_do(monkeypatch: pytest.MonkeyPatch) -> None:
    texts = _texts(monkeypatch)
    monkeypatch.setattr(client_liveness, "SHARE", 1.0)  # pages ask in client.js whether the gateway is there
    traces = [Trace(seed) for seed in range(100)]
    for trace in traces:
        trace.run(80)
    patches = _patches(random.Random(1))
    moves = [_gateway_calls(random.Random(seed)) for seed in range(20)]
    settings = {"window": 4, "lostMs": 1_000, "watchCreditBytes": 300}
    cases = {
        "folder": str(STATIC / "moot"),
        "sessions": [{"names": trace.names + ["spare"] * 9, "settings": settings, "steps": trace.steps} for trace in traces],
        "patches": patches,
        "gateways": [calls for calls, _ in moves],
        "texts": [[text.calls[0], *([name, *text.translated(given)] for name, *given in text.calls[1:])] for text in texts],
    }
    ran = subprocess.run(
        [str(NODE), str(Path(__file__).with_name("replay.mjs"))],
        input=json.dumps(cases).encode(),
        capture_output=True,
        timeout=60,
    )
    assert ran.returncode == 0, ran.stderr.decode()
    results = json.loads(ran.stdout)

    for seed, (trace, got) in enumerate(zip(traces, results["sessions"], strict=True)):
        for place, (expected, found) in enumerate(zip(trace.expected, got, strict=True)):
            actual = (
                [_request(frame) for frame in found["frames"]],
                *(found[name] for name in ("happened", "disconnect", "elsewhere", "queued", "wakeAt")),
            )
            assert actual == expected, (seed, place, trace.steps[place])
    for case, found in zip(patches, results["patches"], strict=True):
        try:
            assert found == {"after": apply_patch(case["view"], case["patch"]), "untouched": True}, case
        except ValueError:
            assert found["error"] == "RangeError", case
    for calls, answers in moves:
        assert results["gateways"].pop(0) == answers, calls
    for text, found in zip(texts, results["texts"], strict=True):
        assert found == text.translated(text.answers), text.calls


async def test_a_page_of_another_site_uses_a_secure_cluster(tmp_path: Path) -> None:
    """Its function is asked for another token when the first one is refused. Who has none that counts is told so."""
    authority = tmp_path / "ca.pem"
    authority.write_bytes(AUTHORITY.certificate_pem)
    async with serving_securely(clock_ms=lambda: time.time_ns() // 1_000_000) as caller:
        address = f"https://localhost:{caller.port}"
        process = await asyncio.create_subprocess_exec(
            *(str(NODE), "--experimental-websocket", "--no-warnings", str(Path(__file__).with_name("secure_page.mjs"))),
            *(SERVED.as_uri(), address, "old", token_of("ann@staff")),
            env={"NODE_EXTRA_CA_CERTS": str(authority)},
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )
        output, error = await asyncio.wait_for(process.communicate(), 60)
    assert process.returncode == 0, error.decode()
    told = json.loads(output)
    assert told == {
        "withdrawn": "AbortError",
        "echoed": {"text": "tea"},
        "refused": ["HANDLER_REFUSED", "no"],
        "principal": "ann@staff",
        "status": "connected",
        "unsent": 0,
        "why": "UNAUTHENTICATED",
        "stranger": "refused",
    }


def test_a_message_whose_answer_was_lost_is_shown_once() -> None:
    assert script_output("lost_answer.mjs") == {"shown": [[], ["tea"], ["tea"], ["tea"]], "index": 2}


def test_numbers_of_rejected_writes_with_lost_copies_are_not_reused() -> None:
    """If the next write filled the gap, those copies could run."""
    refused = [["old", 1, "tea"], ["old", 2, "milk"]]
    written = script_output("lost_copies.mjs", client=STATIC / "moot" / "session.js")
    assert written == [*refused, *refused, ["old", 3, "cake"], ["new", 1, "cake"]]


def test_a_page_renews_its_token_at_three_quarters_of_the_time() -> None:
    """Browsers would not wait for a year, and a token that has expired must not be asked for without a pause."""
    assert script_output("renewal.mjs") == {"pauses": [2_700_000, 1_000_000_000, 1_000], "sent": ["second", "third"]}


def test_a_clock_that_is_set_does_not_move_the_times_of_a_pages_sessions() -> None:
    """Gateways refuse sessions from the future."""
    assert script_output("set_clock.mjs") == [-1, 0], "the first one is older than what the gateway tells"


def test_a_page_reads_the_clusters_clock_and_corrects_it_after_sleep() -> None:
    assert script_output("cluster_clock.mjs") == {"times": [5_000, 902_000, 902_000, 962_000], "connections": 2}


def test_a_page_sends_no_frame_that_gateways_refuse_for_its_size() -> None:
    """The gateway would close the connection, and the page would resend the frame forever."""
    told = script_output("large_messages.mjs")
    assert told["large"] == "TOO_LARGE no"
    assert len(told["sizes"]) == 2
    assert max(told["sizes"]) <= limits_of_browsers(Limits()).frame_bytes_max


def test_a_page_continues_when_its_listeners_throw() -> None:
    assert script_output("throwing_listeners.mjs") == {
        "answer": 6,
        "heard": [6],
        "view": {"log": "six, one"},
        "unsent": 0,
        "thrown": ["event", "text", "text", "text"],
    }


def test_half_of_a_character_reaches_the_document_as_a_replacement_character() -> None:
    """No gateway can parse a frame with a lone surrogate."""
    request, _ = frames.decode_request(script_output("half_characters.mjs").encode())
    sent = json.loads(request.operations[0].send.payload)
    assert sent == {"half": "tea \ufffd", "typed": '\\ud83d \\\\ud83d "\\n\n\x07', "whole": "\U0001f600"}


def test_every_change_of_arguments_is_answered() -> None:
    ends = ["shown", "shown", "shown", "INVALID_ARGUMENTS", "DOCUMENT_DELETED"]
    assert script_output("shown_arguments.mjs") == {"ends": ends, "read": {"found": {"word": "tea"}}}


@pytest.mark.parametrize(("refusal", "fields"), [(OnLeave("ann", days=3), {"who": "ann", "days": 3}), (Full("no"), {})])
def test_a_page_reads_what_a_refusal_carries_by_name_and_in_order(refusal: Refused, fields: dict[str, Any]) -> None:
    answer = json.dumps(refusal_body(refusal)).encode()
    failure = failure_of_outcome(CommandKind.SEND, Code.REFUSED, answer)
    frame = frames.encode_events([Reply(1, failure=failure)]).decode()
    arguments = list(fields.values()) or ["no"]
    assert script_output("refusal.mjs", frame) == [type(refusal).__name__, arguments, fields]


def test_an_increment_sent_with_a_rejected_open_is_resent() -> None:
    assert script_output("added_at_refusal.mjs") == 1


def test_a_refused_connection_says_nothing_about_a_write_on_an_earlier_one() -> None:
    assert script_output("refused_after_loss.mjs") == ["unknown", "no"]


def test_an_increment_whose_response_was_lost_is_not_retried() -> None:
    assert script_output("added_once.mjs") == {
        "ended": "OUTCOME_UNKNOWN unknown",
        "wrong": ["RangeError"] * 5,
        "second": {"tally": "plays", "amount": 3},
        "value": 4,
    }


def test_large_views_and_messages_arrive_over_a_slow_network() -> None:
    """With a fixed timeout, every attempt would be cut off at the same point."""
    assert script_output("slow_network.mjs") == {"received": 700_000, "answer": "saved", "shown": 800_000, "few": True}


def test_a_file_takes_a_few_round_trips_and_its_parts_stay_in_order() -> None:
    told = script_output("file_windows.mjs", client=STATIC / "files.min.js")
    assert max(told["fast"]["trips"], told["trips"]) <= 6
    assert told["text"] == "".join(f"{number}," for number in range(1, 33))
    assert (told["overtaken"]["stored"], told["overtaken"]["begun"], told["progress"]) == (32, 1, list(range(33)))
    assert told["thin"]["flyingMax"] == 2


def test_a_downloaded_file_keeps_its_type_only_if_it_cannot_run_as_a_page() -> None:
    inert = ["image/png", "video/webm; codecs=vp8", "text/plain; charset=utf-8", "application/pdf"]
    pages = ["text/html", "image/svg+xml", "text/xml", "application/xhtml+xml", "unknown/unknown", "text/plain;a=b,text/html"]
    told = script_output("downloaded_types.mjs", *inert, *pages, client=STATIC / "files.min.js")
    assert told == [[kind, kind] for kind in inert + ["application/octet-stream"] * len(pages)]


def test_a_page_leaves_a_gateway_that_hangs_in_time_although_the_network_was_slow_before() -> None:
    told = script_output("hung_gateways.mjs")
    assert told["silent"] <= 9_000 + 1_000 + 2_000
    assert told["opening"] == 3_000


def test_a_slow_answer_is_no_dead_connection_and_a_hidden_page_notices_one() -> None:
    """A crowd whose pages connect anew instead of waiting never gets an answer."""
    told = script_output("slow_answer.mjs")
    assert (told["answer"], told["connections"]) == ("tea", 1)
    assert 1_000 <= told["left"] <= 4_000


def test_a_page_requests_a_new_token_whenever_one_is_rejected_or_does_not_arrive() -> None:
    stands = ["connecting", "connected", "reconnecting", "connected"]
    assert script_output("second_token.mjs") == {"stands": stands, "asked": 5}


def test_a_page_waits_while_its_token_is_not_yet_valid() -> None:
    assert script_output("late_token.mjs") == {"stands": ["connecting"] * 4 + ["connected"], "sent": {"by": 1}}


def test_a_page_says_to_which_trace_a_message_belongs() -> None:
    assert script_output("traced_page.mjs") == [[0, f"00-{'1' * 32}-{'2' * 16}-01"]]


def test_a_page_has_the_rows_of_a_window_in_the_order_of_the_table() -> None:
    whole = "30 a 7 b 12 c"
    assert script_output("table_order.mjs") == {
        "seen": [whole, whole, whole, "7 b 12 c 3 d", "3 d", whole, "c 3", "a 1 b 2 c 3", whole],
        "isShared": True,
        "like": {"2": 2, "b": 1},
        "list": ["x", "y"],
        "text": "xy",
    }


def test_a_page_turns_the_pages_of_a_table_like_a_program() -> None:
    rows = {name: {} for name in "abcdefghij"}
    windows = [{"rows": rows, "total": 10}, {"rows": rows, "total": 12}, {"rows": {}, "total": 3, "older": 3}]
    windows += [{"rows": rows, "total": 12, "older": older} for older in (0, 1, 2)]
    asked = [[page_before(window, 5), page_after(window, 5)] for window in windows]
    assert script_output("pages.mjs", json.dumps(windows)) == asked
    assert asked[4] == [{"latest": 5, "before": [*"abcdefgh"]}, {"first": 5, "after": [*"jihgfedc"]}]


def test_the_last_input_is_sent_when_a_page_stops_editing() -> None:
    edits = [[{"at": 0, "delete": 0, "insert": "té"}], [{"at": 2, "delete": 0, "insert": " and tea"}]]
    assert script_output("last_words.mjs") == {"edits": edits, "settled": "té and tea"}


def test_a_message_is_sent_even_if_the_client_closes_right_after() -> None:
    assert script_output("last_message.mjs") == {"ended": "OUTCOME_UNKNOWN", "sent": {"text": "bye"}, "status": "refused"}


def test_a_page_does_not_show_what_a_message_would_do_that_was_never_sent() -> None:
    assert script_output("refused_guess.mjs") == {"ends": ["AbortError", "TypeError"], "view": {"count": 1}}


def test_a_page_that_deletes_its_document_is_notified() -> None:
    assert script_output("own_deletion.mjs") == {"reason": "DOCUMENT_DELETED"}


def test_input_that_no_gateway_could_parse_is_rejected_in_the_page() -> None:
    """The gateway would close the connection, and the page would resend the input forever."""
    ends = ["TypeError"] * 4 + ["TOO_LARGE"] * 3
    assert script_output("unreadable.mjs") == {
        "ends": ends,
        "arguments": {"found": {"word": "tea"}},
        "hidden": True,
        "presence": {"at": 1},
        "others": {},
    }


def test_listeners_of_a_hidden_page_are_notified_of_changes() -> None:
    """Browsers draw no animation frames for a hidden page."""
    assert script_output("hidden_page.mjs") == {"before": 0, "after": [1], "heard": [1, 2]}


def test_a_hidden_page_that_waits_for_an_answer_connects_again() -> None:
    """Otherwise an upload would stall until the page is visible again."""
    assert script_output("hidden_read.mjs") == {"count": 1}


def test_a_watch_waits_for_its_document_until_the_first_view() -> None:
    assert script_output("waiting_watch.mjs") == {
        "pauses": [min(100 * attempt, 2000) for attempt in range(1, 26)],
        "states": [[None, None], [{"turn": 1}, None], [{"turn": 1}, "UNKNOWN_DOCUMENT"]],
    }


@pytest.mark.parametrize("loss", ["closes", "hangs", "before the watch"])
def test_a_hidden_page_with_a_watch_connects_again(loss: str) -> None:
    """Otherwise its room could expire while the player waits in it."""
    assert script_output("hidden_watch.mjs", loss) == {"idle": 1, "watched": "room"}


@pytest.mark.parametrize(
    ("fault", "reason", "status"),
    [
        ("no WebSocket", "WebSocket is not defined", "refused"),
        ("forbidden address", "insecure connection", "offline"),
        ("token fails", "token endpoint is down", "offline"),
        ("token hangs", "the token function timed out", "offline"),
        ("port closed", "ws://node.example/-/session is unreachable", "offline"),
        ("no handshake", "ws://node.example/-/session is unreachable", "offline"),
        ("overloaded", "too many sockets", "offline"),
    ],
)
def test_every_reason_for_not_connecting_is_reported_once(fault: str, reason: str, status: str) -> None:
    told = script_output("connection_failures.mjs", fault)
    assert (told["warnings"], told["status"]) == ([f"moot: cannot connect: {reason}"], status)
    assert told["read"] == (reason if status == "refused" else "pending")


def test_one_status_covers_all_unsaved_input_and_no_draft_is_lost() -> None:
    """Each row has the status, and whether closing the page asks first. A draft adds its text and its stored copy."""
    assert script_output("saved_status.mjs") == {
        "a message before the connection": ["Connecting… (unsaved changes)", True],
        "the connection": ["Saving…", True],
        "its response": ["Saved", False],
        "input in a form": ["Unsaved changes", True],
        "a lost network": ["Offline (unsaved changes)", True],
        "a message that is too large": ["Not saved: payload exceeds 1048576 bytes", True],
        "an emptied form": ["Offline", False],
        "a word from the node": ["Saved", False],
        "typing": ["Saving…", True],
        "a refused edit": ["Not saved: no", True, "a"],
        "closing its editor": ["Saved", False],
        "typing and closing": ["Saving…", True],
        "a refusal after closing": ["Not saved: no", True],
        "closing again": ["Saved", False],
        "a draft": ["Saving…", True, "Tea ", "Tea "],
        "a rename that came first": ["Saving…", True, "Tea ", "Tea "],
        "the draft's response": ["Saved", False, "Tea ", None],
        "a rename that came later": ["Unsaved changes", True, "Tea ", None],
        "leaving the field": ["Unsaved changes", True, "Tea ", None],
        "discarding the draft": ["Saved", False, "Cake", None],
        "another draft": ["Saving…", True, "Jam", "Jam"],
        "its refusal": ["Not saved: no", True, "Jam", "Jam"],
        "the next page": ["Saving…", True, "Jam", "Jam"],
        "its acceptance": ["Saved", False, "Jam", None],
        "a rename without a draft": ["Saved", False, "Bread", None],
    }


def test_no_snapshot_changes_without_a_notification() -> None:
    """React relies on this to avoid endless render loops."""
    told = script_output("snapshots.mjs")
    assert told["silent"] == []
    assert told["changed"] == ["connection", "error", "position", "principal", "status", "unsent", "view"]
    assert told["errors"] == {
        "second listener": ["UNKNOWN_DOCUMENT", 2],
        "view": [None, 2],
        "creating": ["DOCUMENT_DELETED", 2],
        "created": [None, 3],
    }


def test_a_page_leaves_a_router_that_names_no_gateway() -> None:
    assert script_output("partitioned_router.mjs") == ["ws://routers.example/-/session"] * 2


def test_a_page_learns_why_a_login_failed_and_can_retry() -> None:
    told = script_output(
        "failed_logins.mjs", client=STATIC / "moot" / "moot.js"
    )  # only nodes serve login.js beside the built client
    causes = {
        "no discovery": "https://id.example/.well-known/openid-configuration returned HTTP 404",
        "no endpoints": "missing authorization_endpoint",
        "cancelled": "access_denied",
        "not led back": "redirect to https://node.example/-/login",
        "another tab": "in another tab",
        "no CORS": "blocks requests from https://node.example",
        "bad code": "invalid_client: a secret is needed",
        "no token": "no access_token",
        "audience": "for another audience",
        "audience, renewed": "for another audience",
        "expired": "has expired",
    }
    for name, cause in causes.items():
        assert cause in told["ended"][name].pop("message"), name
        assert told["ended"][name] == {"status": "login", "isClean": True, "isLogged": name != "expired"}, name
    assert told["passing"] == ["https://id.example/token returned HTTP 503", "the keys are not known yet", "Ann"]


def test_a_subscriber_sees_a_query_become_complete() -> None:
    assert script_output("incomplete_query.mjs") == [None, False, True]
