"""The ways in which a principal tries to use a document in a revocation test.

A probe has two phases. Its function runs before the secret is stored, and opens any watch or link that must predate the
revocation. It returns an `Attempt`, which runs afterwards.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from functools import cache, partial
from typing import Any, Final

import msgspec

from chaos.privacy.revocation.world import DENIALS, World, request
from chaos.privacy.watcher import Watcher
from cluster.documents import sent_values
from cluster.documents.runtime import HTTP_CHANNEL
from cluster.documents.views.indexes import PAGE_SIZE_DEFAULT, IndexQuery
from cluster.foundation.session.operations import Kind, Operation
from cluster.simulate import Simulation
from cluster.simulate.http import Http

Attempt = Callable[[str], bool]
"""Returns whether the principal obtained this text, or changed the document."""


@dataclass(frozen=True, slots=True)
class Probe:
    """One way to use a document.

    prepare: takes the world, the document and the principal.
    excludes: the circumstances that cannot occur with this probe, or in which it may lag behind the source.
    keeps_copy: whether the principal already holds the secret when access is revoked.
    """

    prepare: Callable[[World, Simulation, str], Attempt]
    excludes: tuple[str, ...] = ()
    keeps_copy: bool = False


def response(target: Simulation, who: str, kind: Kind, channel: str = "", payload: object = None) -> bytes | None:
    """Return the body of the reply, or None if the request was denied."""
    reply = request(target, who, kind, channel, payload)
    assert reply.failure is None or reply.failure.reason in DENIALS, f"the request of {who} failed: {reply.failure}"
    return None if reply.failure else reply.payload


def reveals(secret: str, body: bytes | None) -> bool:
    """Whether a response contains the secret."""
    return secret.encode() in (body or b"")


def _read(world: World, subject: Simulation, who: str) -> Attempt:
    return lambda secret: reveals(secret, response(subject, who, Kind.READ))


def _command(kind: Kind, channel: str, world: World, subject: Simulation, who: str) -> Attempt:
    return lambda secret: response(subject, who, kind, channel) is not None


def _http(kind: Kind, world: World, subject: Simulation, who: str) -> Attempt:
    def run(method: str, payload: bytes) -> dict[str, Any]:
        body = response(subject, who, kind, HTTP_CHANNEL, payload)
        if body is None:
            raise PermissionError
        return msgspec.json.decode(body, type=dict[str, Any])

    def attempt(secret: str) -> bool:
        try:
            return secret in (Http(run).get if kind is Kind.READ else Http(run).post)("/secret").text
        except PermissionError:
            return False

    return attempt


def _query(world: World, subject: Simulation, who: str) -> Attempt:
    page = sent_values.encode_arguments(IndexQuery({}, None, None, PAGE_SIZE_DEFAULT, False, ""))
    return lambda secret: reveals(secret, response(subject, who, Kind.QUERY, "Lines.mine", page))


def _search(world: World, subject: Simulation, who: str) -> Attempt:
    def attempt(secret: str) -> bool:
        page = sent_values.encode_arguments(IndexQuery({"text": f"{secret}*"}))
        return reveals(secret, response(subject, who, Kind.QUERY, "Lines.searched", page))

    return attempt


def _scoped_query(world: World, subject: Simulation, who: str) -> Attempt:
    page = {"where": {"name": subject.key}}
    return lambda secret: reveals(secret, response(subject, who, Kind.QUERY, "Lines.scoped", page))


class _PageWatcher(Watcher):
    """A live query of the rows whose scope is the subject."""

    def _operation(self, id: int, kind: Kind, payload: bytes) -> Operation:
        page = msgspec.json.encode({"where": {"name": self._subject.key}})
        return Operation(id, kind, self._subject.space, "", self.who, "Lines.scoped", page)


def _open_query(world: World, subject: Simulation, who: str) -> Attempt:
    """The live query must end or stop changing. A client whose query has ended asks again."""
    watcher = _PageWatcher(subject, who, DENIALS)
    _open(subject, watcher)

    def attempt(secret: str) -> bool:
        subject.advance(timedelta(seconds=1))  # updates are paced
        if not watcher.is_open:
            return _scoped_query(world, subject, who)(secret)
        return reveals(secret, msgspec.json.encode(watcher.view))

    return attempt


def _watch(world: World, subject: Simulation, who: str, *, resumed: bool = False) -> Attempt:
    """Every delta counts, because a later one could take the secret back."""
    watcher = Watcher(subject, who, DENIALS)
    if resumed:
        _open(subject, watcher)
        watcher.drop()

    def attempt(secret: str) -> bool:
        _open(subject, watcher)
        return any(reveals(secret, delta.body) for delta in watcher.deltas)

    return attempt


def _open_watch(world: World, subject: Simulation, who: str) -> Attempt:
    """The watch must end or lose the secret. A client whose watch has ended opens another."""
    watcher = Watcher(subject, who, DENIALS)
    _open(subject, watcher)

    def attempt(secret: str) -> bool:
        if not watcher.is_open:
            return _watch(world, subject, who)(secret)
        return reveals(secret, msgspec.json.encode(watcher.view))

    return attempt


def _open(subject: Simulation, watcher: Watcher) -> None:
    watcher.open()
    subject.settle()


def _new_link(world: World, subject: Simulation, who: str) -> Attempt:
    reader = cache(partial(world.add_reader, subject, who))
    return lambda secret: secret in reader().state["first"]


def _through_reader(world: World, subject: Simulation, who: str) -> Attempt:
    reader = world.add_reader(subject, who)
    return lambda secret: reveals(secret, response(reader, who, Kind.READ))


PROBES: Final = {
    "read": Probe(_read),
    "new watch": Probe(_watch),
    "resumed watch": Probe(partial(_watch, resumed=True)),
    "open watch": Probe(_open_watch, ("evicted", "restarted"), keeps_copy=True),  # a watch keeps its document in memory
    "write": Probe(partial(_command, Kind.SEND, "erase")),
    "deleting message": Probe(partial(_command, Kind.SEND, "discard")),
    "deletion": Probe(partial(_command, Kind.DELETE, "")),
    "http": Probe(partial(_http, Kind.READ)),
    "post": Probe(partial(_http, Kind.SEND)),
    "query": Probe(_query),
    "search": Probe(_search),
    "scoped query": Probe(_scoped_query),
    "open query": Probe(_open_query, ("restarted",), keeps_copy=True),
    "new link": Probe(_new_link),
    "open link": Probe(_through_reader, keeps_copy=True),
    "relayed read": Probe(_through_reader),
}
