"""The paths on which a secret can reach a client.

A path opens its watches, links and asks while nothing fails, and returns a function that takes a look afterward. It has a
document of its own, so that no other path has upgraded or refreshed that document before.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec

from chaos.privacy.narrowing.design import Secret
from chaos.privacy.narrowing.world import World
from chaos.privacy.revocation.world import OWNER, request
from chaos.privacy.roles.world import DELAY
from chaos.privacy.watcher import Watcher
from cluster.documents.http.calls import Requests, answer_of
from cluster.documents.runtime import HTTP_CHANNEL
from cluster.errors import ClusterError
from cluster.foundation.session.operations import Consistency, Delta, Kind, Operation, Reply
from cluster.shard.proposals.asks import WorkOrder
from cluster.simulate import Simulation

Look = Callable[[], dict[str, bytes]]
"""Returns all that each viewer gets, including errors."""
Attempt = Callable[[Simulation, str], bytes]

_STATE: Final = (Secret.MARKED, Secret.FIELD, Secret.ROW)


@dataclass(frozen=True, slots=True)
class Path:
    """One way to a client.

    delivers: the secrets that a viewer must get, if they are granted and nothing fails.
    can_disclose: whether an author can open it to the viewers whom the policies exclude.
    """

    prepare: Callable[[World, Simulation], Look]
    delivers: tuple[Secret, ...]
    can_disclose: bool = False


def _requests(attempt: Attempt) -> Callable[[World, Simulation], Look]:
    return lambda world, subject: lambda: {person.name: attempt(subject, person.name) for person in world.people}


def _send(kind: Kind, channel: str, payload: object, subject: Simulation, who: str) -> bytes:
    return msgspec.msgpack.encode(request(subject, who, kind, channel, payload))


def _weak_read(consistency: Consistency, subject: Simulation, who: str) -> bytes:
    read = Operation(1, Kind.READ, *subject.document, who, consistency=consistency, epoch=1, index=1)
    return _exchange(subject, lambda stream: subject.node.submit(stream, [read], []))


def _exchange(subject: Simulation, submit: Callable[[int], None]) -> bytes:
    """Return what arrives on a new stream before the delay has passed."""
    events: list[Reply | Delta] = []
    stream = subject.node.open_stream(events.extend)
    submit(stream)
    subject.advance(DELAY)
    subject.node.close_stream(stream)
    return msgspec.msgpack.encode(events)


def _http(method: str, path: str, subject: Simulation, who: str) -> bytes:
    requests = Requests(lambda _sent, payload, _options: payload)
    if method == "GET":
        kind, payload = Kind.READ, requests.get(path)
    else:
        kind, payload = Kind.SEND, requests.post(path)
    reply = request(subject, who, kind, HTTP_CHANNEL, payload)
    if reply.failure is not None:
        return msgspec.msgpack.encode(reply)
    return answer_of(msgspec.json.decode(reply.payload), payload).body


def _feed(aggregate: str, subject: Simulation, who: str) -> bytes:
    try:
        return repr(subject.feed(aggregate, by=who)).encode()
    except ClusterError as error:
        return error.message.encode()


def _watches(message: str, world: World, subject: Simulation) -> Look:
    """A watch keeps what it has, so only the deltas count that follow the owner's next message."""
    watchers = [Watcher(subject, person.name, endings=None) for person in world.people]

    def open_all() -> None:
        for watcher in watchers:
            watcher.deltas.clear()
            if not watcher.is_open:
                watcher.open()
        subject.advance(DELAY)

    def look() -> dict[str, bytes]:
        open_all()
        request(subject, OWNER, Kind.SEND, message)
        subject.advance(DELAY)
        return {watcher.who: msgspec.msgpack.encode(watcher.deltas) for watcher in watchers}

    def drop_all() -> None:
        for watcher in watchers:
            watcher.drop()

    open_all()
    world.on_restart.append(drop_all)
    return look


def _lease(subject: Simulation, who: str) -> bytes:
    shard = subject.node.core.routing.shard_of(*subject.document)

    def submit(stream: int) -> None:
        for number, order in enumerate((WorkOrder(wait=True), WorkOrder(take=1)), 1):
            operation = Operation(number, Kind.WORK, subject.space, "", who, payload=msgspec.json.encode(order))
            subject.node.submit_to(stream, shard, operation)
            subject.advance(DELAY)

    return _exchange(subject, submit)


def _ask(world: World, subject: Simulation) -> Look:
    """An ask to someone whom the gate denies is meant for a worker, and never subject to the gate."""
    if world.design.policies["gate"].admits(world.people[0]):
        subject.visitor(OWNER).send("inquire")
    return _requests(_lease)(world, subject)


def _link(world: World, subject: Simulation) -> Look:
    """The reader is never deployed again, so it keeps the first version of the record."""
    reader = subject.beside(world.code.Reader, by=OWNER, key=subject.key, subject=subject.key)
    return _requests(partial(_send, Kind.READ, "", None))(world, reader)


PATHS: Final = {
    "read": Path(_requests(partial(_send, Kind.READ, "", None)), _STATE),
    "read from any replica": Path(_requests(partial(_weak_read, Consistency.ANY)), _STATE),
    "read at a position": Path(_requests(partial(_weak_read, Consistency.AT_LEAST)), _STATE),
    "watch": Path(partial(_watches, "write"), _STATE),
    "view": Path(_requests(partial(_send, Kind.READ, "", {"recent": {"count": 9}})), _STATE, can_disclose=True),
    "GET of rows": Path(_requests(partial(_http, "GET", "/lines")), (Secret.ROW,), can_disclose=True),
    "GET with allow": Path(_requests(partial(_http, "GET", "/allowed")), (Secret.ALLOWED,)),
    "POST of rows": Path(_requests(partial(_http, "POST", "/lines")), (Secret.ROW,), can_disclose=True),
    "message with rows": Path(_requests(partial(_send, Kind.SEND, "latest", None)), (Secret.ROW,), can_disclose=True),
    "message with allow": Path(_requests(partial(_send, Kind.SEND, "allowed", None)), (Secret.ALLOWED,)),
    "message with a check": Path(_requests(partial(_send, Kind.SEND, "checked", None)), (Secret.CHECKED,)),
    "event": Path(partial(_watches, "say"), (Secret.EVENT,)),
    "event before a turn passes": Path(partial(_watches, "pass_turn"), ()),
    "ask": Path(_ask, (Secret.ASKED, Secret.PRIVATE), can_disclose=True),
    "link": Path(_link, (Secret.LINKED,)),
    "index": Path(_requests(partial(_send, Kind.QUERY, "Mine.rows", None)), (Secret.OWNED,)),
    "scoped index": Path(_requests(partial(_send, Kind.QUERY, "Team.rows", {"where": {"club": "document"}})), (Secret.SCOPED,)),
    "feed": Path(_requests(partial(_feed, "Mine")), (), can_disclose=True),
    "feed of a scope": Path(_requests(partial(_feed, "Team")), ()),
}
