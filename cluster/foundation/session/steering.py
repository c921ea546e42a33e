"""Steers each browser page to the node that leads its rooms, so that its messages are not forwarded.

A room is a watched document with few viewers. A document with many is ignored, because its fan-out should stay spread over the
gateways. Steering and spreading are decided together, so that neither undoes the other.

Invariants
- A page is steered only if one node has led all its rooms in two consecutive rounds, and no document would notice the move.
- A page is steered only if it connected to this gateway's own address, rather than through a proxy. If it comes back anyway, it
  is not steered again for as long as it stays.
- A gateway sends at most `viewers_max` viewers of a document to its leader, unless it has had none for `stays_ms`.
- Steering fills a gateway only to the threshold for spreading, and steered pages are spread only well above that threshold.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Generator, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from cluster.foundation.session import spreading
from cluster.foundation.session.spreading import RULES, ClientT, SpreadRules, fair_share
from cluster.ids import Name

if TYPE_CHECKING:
    import random

WATCHES_MAX: Final = 8
"""A page with more watches is ignored. They rarely share a leader, and looking them all up would stall the node."""


class Page(NamedTuple):
    """A browser page at a gateway.

    session: its session ID, or empty if it does not resume its session after a disconnect.
    dialed: the address to which it connected, or empty if it is known to use a proxy.
    watched: the documents that it watches.
    """

    session: bytes
    dialed: str
    watched: Collection[Name]


class Directory(Protocol):
    """What a gateway knows about itself and about documents."""

    @property
    def here(self) -> str:
        """The address of this gateway."""
        ...

    def leader(self, document: Name) -> str:
        """Return the address of the gateway on the node that leads a document, or "" if it is unknown."""
        ...

    def pins_viewers(self, document: Name) -> bool:
        """Return whether the document or its other viewers might notice that a viewer changes gateways."""
        ...


class Steering:
    """One gateway's policy for redirecting its clients, with what it remembers from earlier rounds."""

    def __init__(self, rules: SpreadRules = RULES) -> None:
        self._rules = rules
        self._targets: dict[bytes, str] = {}
        """For each session that could be steered in the previous round, the leader of its rooms."""
        self._asked: dict[bytes, float] = {}
        """The sessions that were steered, each with the time at which it was last seen here."""
        self._sent: dict[tuple[Name, str], tuple[int, float]] = {}
        """For each room and leader, how many viewers were sent there, and when a viewer was last seen here."""

    def moves(
        self,
        since_ms: Mapping[ClientT, float],
        pages: Mapping[ClientT, Page],
        directory: Directory,
        others: Sequence[tuple[str, int]],
        now_ms: float,
        source: random.Random,
    ) -> Iterator[tuple[ClientT, str] | None]:
        """Run one round, and yield the clients to redirect, each with its target gateway.

        A gateway can have thousands of pages, so this also yields None wherever the caller may pause.

        since_ms, others: as for `clients_to_move`.
        pages: those of the clients that are pages.
        """
        rules = self._rules
        viewers: Counter[Name] = Counter()
        sessions = set()
        considered = {}
        for client, page in pages.items():
            yield None
            if len(page.watched) <= WATCHES_MAX:
                considered[client] = page
                sessions.add(page.session)
                viewers.update(page.watched)
        self._expire(sessions, viewers, now_ms)

        led_here = set()
        rooms = {}
        for document, leader in _addressable_leaders(viewers, directory, others):
            yield None
            if leader == directory.here and viewers[document] <= rules.viewers_max * (1 + len(others)):
                led_here.add(document)
            if self._is_room(document, leader, viewers[document]):
                rooms[document] = leader

        settled = set()
        strays = {}
        for client, page in considered.items():
            yield None
            if led_here.isdisjoint(page.watched):
                strays[client] = page
            else:
                settled.add(client)
        steered = yield from self._steer(strays, rooms, directory, _vacancies(len(since_ms), others, rules), now_ms)

        arriving = Counter(steered.values())
        remaining = {client: came_ms for client, came_ms in since_ms.items() if client not in steered}
        others = [(gateway, served + arriving[gateway]) for gateway, served in others]
        rules = replace(rules, asked_max=rules.asked_max - len(steered))
        yield from steered.items()
        yield from spreading.clients_to_move(remaining, others, now_ms, source, rules, settled)

    def _steer(
        self, pages: Mapping[ClientT, Page], rooms: Mapping[Name, str], directory: Directory, free: Counter[str], now_ms: float
    ) -> Generator[None, None, dict[ClientT, str]]:
        """Choose the pages to send to their leaders. `rooms` has each room's leader, and `free` is from `_vacancies`."""
        before = self._targets
        self._targets = {}
        steered: dict[ClientT, str] = {}

        for client, page in pages.items():
            yield None
            leaders = {rooms[each] for each in page.watched if each in rooms}
            if len(leaders) != 1 or not self._can_move(page, directory):
                continue
            leader = self._targets[page.session] = leaders.pop()
            if before.get(page.session) == leader and free[leader] > 0 and len(steered) < self._rules.asked_max:
                steered[client] = leader
                free[leader] -= 1
                self._asked[page.session] = now_ms
                for room in rooms.keys() & page.watched:
                    self._sent[room, leader] = (self._sent_to(room, leader) + 1, now_ms)
        return steered

    def _can_move(self, page: Page, directory: Directory) -> bool:
        return (
            bool(page.session)
            and page.session not in self._asked
            and _canonical(page.dialed) == _canonical(directory.here)
            and not any(map(directory.pins_viewers, page.watched))
        )

    def _is_room(self, document: Name, leader: str, viewers: int) -> bool:
        # Without the viewers already sent, an audience that arrives slowly would always look small.
        return viewers + self._sent_to(document, leader) <= self._rules.viewers_max

    def _sent_to(self, document: Name, leader: str) -> int:
        return self._sent.get((document, leader), (0, 0.0))[0]

    def _expire(self, sessions: Collection[bytes], watched: Collection[Name], now_ms: float) -> None:
        """Forget the sessions and rooms that have been absent for `stays_ms`."""
        oldest_ms = now_ms - self._rules.stays_ms
        self._asked = {
            session: now_ms if session in sessions else seen_ms
            for session, seen_ms in self._asked.items()
            if session in sessions or seen_ms > oldest_ms
        }
        self._sent = {
            (room, leader): (count, now_ms if room in watched else seen_ms)
            for (room, leader), (count, seen_ms) in self._sent.items()
            if room in watched or seen_ms > oldest_ms
        }


def _addressable_leaders(
    documents: Collection[Name], directory: Directory, others: Sequence[tuple[str, int]]
) -> Iterator[tuple[Name, str]]:
    """Pair each document with its leader, or "" if it takes no clients or shares its address, as behind a load balancer."""
    gateways = Counter([directory.here, *(gateway for gateway, _ in others)])
    return ((each, leader if gateways[leader := directory.leader(each)] == 1 else "") for each in documents)


def _vacancies(clients: int, others: Sequence[tuple[str, int]], rules: SpreadRules) -> Counter[str]:
    """Return how many pages each gateway can take from this one. All other gateways may be sending as many concurrently."""
    share = fair_share(clients, others)
    most = int(share + rules.tolerance(share))
    return Counter({gateway: math.ceil((most - served) / len(others)) for gateway, served in others})


def _canonical(address: str) -> str:
    """Normalize an address. A Host header omits the default port, and may call the loopback address by its name."""
    return address.lower().removesuffix(":443").replace("localhost", "127.0.0.1")
