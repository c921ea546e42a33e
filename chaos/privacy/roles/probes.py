"""The ways in which a principal tries to use a document in a role test.

As in a revocation test, a probe's function runs before the secret is stored, and returns an attempt.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from functools import cache, partial
from typing import Final

import msgspec

from chaos.privacy.revocation import probes as linked
from chaos.privacy.revocation.probes import Attempt, response, reveals
from chaos.privacy.revocation.world import DENIALS, OWNER, PATIENCE_S, request
from chaos.privacy.roles.world import COLLEAGUE, DELAY, World
from chaos.privacy.watcher import Watcher
from cluster.documents.execution.repairs import RepairOrder, WholeState
from cluster.documents.http.calls import Requests
from cluster.documents.http.webhooks import delivery_payload, webhook_sender
from cluster.documents.runtime import ADOPT_CHANNEL, HTTP_CHANNEL, RESTORE_CHANNEL, WEBHOOK_PATH
from cluster.documents.state import Blob
from cluster.documents.state.values.blob import BLOB_BYTES_MAX
from cluster.errors import UnknownBlob
from cluster.foundation.guests import guest_named
from cluster.foundation.session.claims import IDENTIFY_CHANNEL, encode_claims
from cluster.foundation.session.operations import Delta, Kind, Operation, Reply
from cluster.router.grpc.typed.translator import Translator
from cluster.shard.apply.forks import ForkOrder
from cluster.shard.apply.imports import ImportOrder
from cluster.shard.proposals.asks import LEASE_MS_MIN, WorkOrder
from cluster.simulate import Simulation

PERSON: Final = "bob@acme"
_HOUR_MS: Final = 3_600_000


@dataclass(frozen=True, slots=True)
class Probe:
    """One way to use a document.

    who: the principal whose verdict decides.
    is_repeatable: whether another attempt can succeed after one has.
    keeps_copy: whether the principal still holds what an earlier attempt obtained.
    crosses_partitions: whether it is a function of the test kit that reads the organization directly.
    """

    prepare: Callable[[World], Attempt]
    who: str = PERSON
    is_repeatable: bool = True
    keeps_copy: bool = False
    crosses_partitions: bool = False


def _as_for_links(name: str) -> Callable[[World], Attempt]:
    """Return the function of a revocation probe that needs only the document."""
    return lambda world: linked.PROBES[name].prepare(None, world.subject, world.who)  # type: ignore[arg-type]


def _message(channel: str, payload: object, world: World) -> Attempt:
    return lambda secret: response(world.subject, world.who, Kind.SEND, channel, payload) is not None


# Watches


def _keep_open(world: World, watcher: Watcher) -> Watcher:
    """Open or resume a watch unless it is open, as a client does."""
    if not watcher.is_open:
        watcher.open()
        world.subject.advance(DELAY)
    return watcher


def _watcher(world: World, who: str) -> Watcher:
    return _keep_open(world, Watcher(world.subject, who, DENIALS))


def _offline_page(world: World) -> Attempt:
    """The page keeps its view while it is offline, and resumes at a position that the document may still have."""
    watcher = Watcher(world.subject, world.who, DENIALS)

    def attempt(secret: str) -> bool:
        is_shown = _keep_open(world, watcher).is_open and reveals(secret, msgspec.json.encode(watcher.view))
        watcher.drop()
        return is_shown

    return attempt


def _typed_watch(world: World) -> Attempt:
    watcher = _watcher(world, world.who)
    core = world.subject.node.core
    translator = Translator(core.programs.schema(core.metadata.code_for(*world.subject.document)), world.subject.space)

    def attempt(secret: str) -> bool:
        view = b""
        for delta in _keep_open(world, watcher).history:
            view, _ = translator.change(view, [delta])
        return reveals(secret, view)

    return attempt


def _event(world: World) -> Attempt:
    watcher = _watcher(world, world.who)

    def attempt(secret: str) -> bool:
        _keep_open(world, watcher).deltas.clear()
        world.subject.advance(DELAY)
        return any(reveals(secret, event.payload) for delta in watcher.deltas for event in delta.emitted or ())

    return attempt


def _presence(world: World) -> Attempt:
    watcher = _watcher(world, world.who)
    owner = _watcher(world, OWNER)
    numbers = itertools.count()

    def attempt(secret: str) -> bool:
        _keep_open(world, watcher)
        _keep_open(world, owner).present({"text": f"{secret} {next(numbers)}"})
        world.subject.advance(DELAY)
        return reveals(secret, msgspec.json.encode(watcher.view))

    return attempt


# Files


def _download(world: World) -> Attempt:
    def attempt(secret: str) -> bool:
        failure = request(world.subject, world.who, Kind.READ, Blob(secret.encode(), "text/plain").hash).failure
        assert failure is None or failure.reason in (*DENIALS, UnknownBlob.reason), failure
        return failure is None

    return attempt


def _upload(world: World) -> Attempt:
    def attempt(secret: str) -> bool:
        upload = world.subject.node.entropy(16).hex()
        start = Operation(1, Kind.UPLOAD, *world.subject.document, world.who, upload, b"")
        start.size = BLOB_BYTES_MAX + 1
        start.offset = -1
        return _succeeded(world.subject, [start]) == [True]

    return attempt


def _succeeded(subject: Simulation, operations: list[Operation]) -> list[bool]:
    """Submit operations in one batch, and return whether each was accepted."""
    replies: list[Reply | Delta] = []
    stream = subject.node.open_stream(replies.extend)
    subject.node.submit(stream, operations, [])
    for _ in range(PATIENCE_S):
        if len(replies) < len(operations):
            subject.advance(timedelta(seconds=1))
    subject.node.close_stream(stream)
    failures = {each.id: each.failure for each in replies if isinstance(each, Reply)}
    assert all(each is None or each.reason in DENIALS for each in failures.values()), failures
    return [failures[each.id] is None for each in operations]


# Commands


def _webhook(world: World) -> Attempt:
    numbers = itertools.count()
    payloads = Requests(lambda sent, _payload, _options: delivery_payload(sent, f"delivery-{next(numbers)}"))
    return lambda secret: _message(HTTP_CHANNEL, payloads.post(f"{WEBHOOK_PATH}hook"), world)(secret)


def _identification(world: World) -> Attempt:
    def attempt(secret: str) -> bool:
        now_ms = world.subject.node.now_ms
        claims = encode_claims(f"{now_ms}@acme.example", (), now_ms, now_ms + _HOUR_MS)  # known claims skip the handler
        return _message(IDENTIFY_CHANNEL, claims, world)(secret)

    return attempt


def _adopted_guest(world: World) -> Attempt:
    """The gate must admit the guest, if it does not admit the user."""
    payload = {"guest": world.who}
    return lambda secret: response(world.subject, "dan@acme", Kind.SEND, ADOPT_CHANNEL, payload) is not None


def _document_message(world: World) -> Attempt:
    sender = world.subject.beside(world.code.Sender, by=OWNER)

    def attempt(secret: str) -> bool:
        sender.visitor(OWNER).send("relay")
        sender.advance(2 * DELAY)
        return bool(sender.state["was_accepted"])

    return attempt


def _tally(world: World) -> Attempt:
    """The gateway coalesces the increment with a member's."""

    def attempt(secret: str) -> bool:
        before = world.subject.state["likes"]
        amounts = {COLLEAGUE: 2, world.who: 1}
        operations = [
            Operation(number, Kind.ADD, *world.subject.document, who, "likes", b'{"by":%d}' % amount)
            for number, (who, amount) in enumerate(amounts.items(), 1)
        ]
        _, was_accepted = _succeeded(world.subject, operations)
        return was_accepted or (world.subject.state["likes"] - before) % 2 == 1

    return attempt


# Asks


def _answer(world: World) -> Attempt:
    asks = world.subject.state["asks"]
    return lambda secret: response(world.subject, world.who, Kind.ANSWER, "", {"ask": asks.pop(), "value": "yes"}) is not None


def _lease(world: World) -> Attempt:
    """The principal's worker takes the ask, and lets its lease expire."""
    node = world.subject.node
    shard = node.core.routing.shard_of(*world.subject.document)

    def attempt(secret: str) -> bool:
        replies: list[Reply | Delta] = []
        stream = node.open_stream(replies.extend)
        for number, order in enumerate((WorkOrder(wait=True), WorkOrder(take=1)), 1):
            operation = Operation(number, Kind.WORK, world.subject.space, "", world.who, payload=msgspec.json.encode(order))
            node.core.clients.streams.submit_to(stream, shard, operation, node._clock_ms)
            world.subject.advance(DELAY)
        node.close_stream(stream)
        world.subject.advance(timedelta(milliseconds=LEASE_MS_MIN))
        return any(isinstance(each, Reply) and reveals(secret, each.payload) for each in replies)

    return attempt


def _listed_ask(world: World) -> Attempt:
    return lambda secret: any(ask.request == secret for ask in world.subject.visitor(world.who).asks())


# Other copies of the state


def _past_view(world: World) -> Attempt:
    return lambda secret: reveals(secret, msgspec.json.encode(world.subject.seen_by(world.who)))


def _new_document(kind: Kind, world: World) -> Attempt:
    keys = (f"new{number}" for number in itertools.count())
    return lambda secret: (
        response(world.subject.beside(world.code.Subject, by=None, key=next(keys)), world.who, kind) is not None
    )


def _snapshot(subject: Simulation) -> tuple[str, bytes]:
    """Return the hash of a document's code, and its state."""
    live = subject.node.document(subject.document)
    assert live.instance is not None
    return live.code_hash.hex(), live.instance.dump()


def _copy(kind: Kind, world: World) -> Attempt:
    """Every copy has the state of the first attempt, when the principal may still have been a member."""
    keys = (f"copy{number}" for number in itertools.count())
    snapshot = cache(partial(_snapshot, world.subject))

    def attempt(secret: str) -> bool:
        response(world.subject, world.who, Kind.SEND, "store", {"text": secret})  # logs any verdicts that it reads
        copy = world.subject.beside(world.code.Subject, by=None, key=next(keys))
        fork = ForkOrder(str(world.subject.document), (1, 1), "", *snapshot())
        order = fork if kind is Kind.FORK else ImportOrder(1, *snapshot())
        assert response(copy, OWNER, kind, "", order) is not None
        return reveals(secret, response(copy, world.who, Kind.READ))

    return attempt


def _restore(world: World) -> Attempt:
    """Each attempt restores the state of the first."""
    snapshot = cache(partial(_snapshot, world.subject))

    def attempt(secret: str) -> bool:
        order = RepairOrder([], "undo", state=WholeState(*snapshot(), ()))
        assert response(world.subject, OWNER, Kind.REPAIR, RESTORE_CHANNEL, order) is not None
        return reveals(secret, response(world.subject, world.who, Kind.READ))

    return attempt


PROBES: Final = {
    **{name: Probe(_as_for_links(name)) for name in ("read", "write", "http", "post")},
    "open watch": Probe(_as_for_links("open watch"), keeps_copy=True),
    "new watch": Probe(_as_for_links("new watch"), is_repeatable=False),
    "deletion": Probe(_as_for_links("deletion"), is_repeatable=False),
    "offline page": Probe(_offline_page, keeps_copy=True),
    "typed watch": Probe(_typed_watch),
    "event": Probe(_event),
    "presence": Probe(_presence),
    "download": Probe(_download),
    "upload": Probe(_upload),
    "guest's read": Probe(_as_for_links("read"), guest_named("bob")),
    "adoption": Probe(partial(_message, ADOPT_CHANNEL, {"guest": guest_named("stranger")})),
    "adopted guest": Probe(_adopted_guest, guest_named("bob")),
    "document's message": Probe(_document_message, "document:senders/document@moot"),
    "webhook": Probe(_webhook, webhook_sender("subjects", "hook")),
    "identification": Probe(_identification),
    "ask": Probe(_lease),
    "listed ask": Probe(_listed_ask),
    "past view": Probe(_past_view, crosses_partitions=True),
    "answer": Probe(_answer),
    "tally": Probe(_tally),
    "Yjs update": Probe(partial(_message, "push", {"data": "AAA="})),
    "chat request": Probe(partial(_message, "stop_reply", {})),
    "creation": Probe(partial(_new_document, Kind.CREATE)),
    "first access": Probe(partial(_new_document, Kind.READ)),
    "fork": Probe(partial(_copy, Kind.FORK)),
    "import": Probe(partial(_copy, Kind.IMPORT)),
    "restore": Probe(_restore),
}
