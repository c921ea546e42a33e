"""Generates client operations: pipelined sends, reads, watches, unary calls, and occasional deletions and recreations."""

from __future__ import annotations

import json
import random
from dataclasses import dataclass, field
from typing import Any

import msgspec

from chaos.checkers.aggregates import SEARCHED
from chaos.plans.faults import SAFETY_MS
from chaos.plans.operations import WASM_SPACES, ScheduledOperation
from chaos.sim import wasm_residue
from cluster.foundation.session.operations import Consistency, Kind

HANDS_SHARE = 0.3
"""Share of seeds with a document that has secrets (`hands`)."""
HANDS_DEALT = 60
NOTES_SHARE = 0.15
"""Share of seeds with a document that has cursors and events (`notes`)."""
REMADE_SHARE = 0.3
"""Share of the seeds with upgrades in which ledgers are deleted and recreated while the code is being distributed."""
REMADE = 12
"""The number of such ledgers per deployment."""
SPREADING_MS = (15.0, 250.0, SAFETY_MS)
"""The time windows after a deployment in which these ledgers are recreated.

They cover the time while nodes announce that they have the code, while the other nodes learn of the deployment, and when a
leader may have to retry.
"""
IDLE = 4
"""The number of ledgers per deployment that stay idle until the code has arrived."""
MIRRORS_SHARE = 0.2
"""Share of seeds with documents that link to each other (`mirror`)."""
PURSES_SHARE = 0.2
"""Share of seeds with documents that send messages to each other (`purse`)."""
TALLIES_SHARE = 0.2
"""Share of seeds with documents that have tallies (`article`)."""
SCORES_SHARE = 0.2
"""Share of seeds with documents that export to an aggregate (`score`)."""
TILLS_SHARE = 0.2
"""Share of seeds with documents whose space has a prepaid balance (`till`)."""
ERRANDS_SHARE = 0.2
"""Share of seeds with documents that run flows (`errand`)."""
REMAINS_SHARE = 0.15
"""Share of seeds with documents in WebAssembly (`chaos.sim.wasm_residue`)."""
LOBBY_SHARE = 0.2
"""Share of seeds with a document that is notified of its viewers' connections (`lobby`)."""
KIOSKS_SHARE = 0.2
"""Share of seeds with documents whose asks worker functions answer (`kiosk`)."""
LONE_ALARMS_SHARE = 0.15
LONE_ALARMS = 6


@dataclass(slots=True)
class Workload:
    """A generator of random client operations, and the base class of the specialized workloads.

    Every number that is appended to a `ledger` document is unique, so that duplicates are detectable.
    """

    source: random.Random
    clients: int
    number: int = 0
    work: list[ScheduledOperation] = field(default_factory=list)

    def draw(
        self, *, read_every_ms: float | None = None, pauses_ms: tuple[tuple[float, float], ...] = ()
    ) -> tuple[ScheduledOperation, ...]:
        """Generate the main workload.

        read_every_ms: the interval at which all clients read one document.
        pauses_ms: periods without writes, as (from, until).
        """
        source = self.source
        documents = [("ledger", "a"), ("ledger", "b"), ("counter", "c"), ("text", "t"), ("chat", "r")]
        documents = documents[:2] + source.sample(documents[2:], source.randint(1, 3))
        for place, (space, key) in enumerate(documents):
            self._add(10.0 + place, source.randrange(self.clients), Kind.CREATE, space, key, payload=_construct(space))
        at_ms = 60.0
        pace_ms = source.choice((20.0, 50.0, 120.0))
        deletes = source.random() < 0.3
        while at_ms < SAFETY_MS and len(self.work) < 260:
            self._act(at_ms, *source.choice(documents), deletes)
            at_ms += source.expovariate(1 / pace_ms)
        self._list_and_create()
        if read_every_ms is not None:
            self._read_often(*documents[0], read_every_ms)
        if source.random() < HANDS_SHARE:
            self._hands()
        asked = (
            work for work in self.work if not work.writes or not any(begins <= work.at_ms < ends for begins, ends in pauses_ms)
        )
        return tuple(sorted(asked, key=lambda work: work.at_ms))

    def _list_and_create(self) -> None:
        """Create many small documents, and list them again and again."""
        source = self.source
        for number in range(source.choice((0, 3, 12))):
            at_ms = source.uniform(60, SAFETY_MS)
            key, unary = f"x{number:02}", source.random() < 0.5
            self._add(at_ms, source.randrange(self.clients), Kind.CREATE, "counter", key, payload=b"{}", unary=unary)
        for _ in range(source.randint(1, 6)):
            at_ms, space = source.uniform(60, SAFETY_MS), source.choice(("counter", "ledger"))
            self._add(at_ms, source.randrange(self.clients), Kind.LIST, space, "", unary=True)

    def _hands(self) -> None:
        """Pass cards between users while others, who must not see them, watch."""
        source = self.source
        self._add(15.0, 0, Kind.CREATE, "hands", "h", payload=b"{}")
        for client in range(self.clients):
            self._add(50.0 + client, client, Kind.WATCH, "hands", "h")
        at_ms = 80.0
        pace_ms = source.choice((15.0, 60.0))
        for number in range(HANDS_DEALT):
            at_ms += source.expovariate(1 / pace_ms)
            if at_ms >= SAFETY_MS:
                break
            client, name = source.randrange(self.clients), source.randrange(5)
            if source.random() < 0.2:
                self._add(at_ms, client, Kind.SEND, "hands", "h", "drop", b'{"name":"%d"}' % name)
            else:
                owner = b"c%d@sim" % source.randrange(3)
                card = b'{"name":"%d","owner":"%s","text":"for %s %d"}' % (name, owner, owner, number)
                self._add(at_ms, client, Kind.SEND, "hands", "h", "bluff" if source.random() < 0.2 else "deal", card)
            if source.random() < 0.2:
                self._add(
                    at_ms, source.randrange(self.clients), source.choice((Kind.READ, Kind.WATCH, Kind.UNWATCH)), "hands", "h"
                )

    def _read_often(self, space: str, key: str, every_ms: float) -> None:
        """Make all clients read and write one document continuously, because the window for a stale read is short."""
        at_ms = 100.0
        while at_ms < SAFETY_MS:
            for client in range(self.clients):
                self._add(at_ms + client, client, Kind.READ, space, key)
            channel, payload = self._message(space)
            self._add(at_ms, self.source.randrange(self.clients), Kind.SEND, space, key, channel, payload)
            at_ms += every_ms

    def _act(self, at_ms: float, space: str, key: str, deletes: bool) -> None:
        source = self.source
        client = source.randrange(self.clients)
        chance = source.random()
        if chance < 0.02:
            self._add(at_ms, client, Kind.CREATE, space, key, payload=_construct(space), unary=True)
        elif chance < 0.5:
            for _ in range(source.choice((1, 1, 2, 6))):
                channel, payload = self._message(space)
                self._add(at_ms, client, Kind.SEND, space, key, channel, payload)
        elif chance < 0.6:
            channel, payload = self._message(space)
            self._add(at_ms, client, Kind.SEND, space, key, channel, payload, unary=True, keyless=source.random() < 0.3)
        elif chance < 0.8:
            level = source.choice((Consistency.LINEARIZABLE, Consistency.LINEARIZABLE, Consistency.AT_LEAST))
            self._add(at_ms, client, Kind.READ, space, key, consistency=level, unary=source.random() < 0.3)
        elif chance < 0.92:
            self._add(at_ms, client, Kind.WATCH, space, key)
        elif chance < 0.95:
            self._add(at_ms, client, Kind.UNWATCH, space, key)
        elif deletes and space == "ledger" and key == "b":
            self._add(at_ms, client, Kind.DELETE, space, key)
            self._add(at_ms + source.uniform(0, 60), client, Kind.CREATE, space, key, payload=_construct(space))

    def _message(self, space: str) -> tuple[str, bytes]:
        self.number += 1
        number = self.number
        if space == "ledger":
            channel = "doubt" if self.source.random() < 0.1 else "append"
            if channel == "append" and number % 3:
                return channel, b'{"number":%d,"weight":2}' % number  # versions of the ledger encode this in different order
            return channel, b'{"number":%d}' % number
        if space == "counter":
            return ("add", b'{"amount":%d}' % number) if self.source.random() < 0.8 else ("put", b'{"value":"v%d"}' % number)
        if space == "text":
            return "edit", b'{"patches":[{"at":0,"delete":0,"insert":"%d "}]}' % number
        if self.source.random() < 0.3:
            who = b'{"who":"c%d@sim"}' % self.source.randrange(4)
            return ("invite" if self.source.random() < 0.5 else "expel"), who
        return "say", b'{"text":"%d"}' % number

    def _add(
        self,
        at_ms: float,
        client: int,
        kind: Kind,
        space: str,
        key: str,
        channel: str = "",
        payload: bytes = b"",
        **more: object,
    ) -> None:
        self.work.append(ScheduledOperation(round(at_ms, 1), client, kind, space, key, channel, payload, **more))  # type: ignore[arg-type]


def _construct(space: str) -> bytes:
    if space == "ledger":
        return b'{"first":0}'
    if space == "chat":
        return b'{"title":"room","members":["c0@sim","c1@sim"]}'
    return b"{}"


@dataclass(slots=True)
class AlarmWorkload(Workload):
    """A workload generator for documents that set alarms and send asks to workers. Every alarm has a unique number."""

    def draw_clocks(self) -> tuple[ScheduledOperation, ...]:
        """Most seeds have one or a few such documents."""
        source = self.source
        keys = [f"k{number}" for number in range(source.choice((0, 1, 1, 2, 6)))]
        for place, key in enumerate(keys):
            self._add(20.0 + place, source.randrange(self.clients), Kind.CREATE, "clock", key, payload=b"{}")
        at_ms = 80.0
        while keys and at_ms < SAFETY_MS:
            self._clock(at_ms, source.choice(keys))
            at_ms += source.expovariate(1 / source.choice((30.0, 120.0)))
        return tuple(self.work)

    def draw_lone_alarms(self) -> tuple[ScheduledOperation, ...]:
        """Documents that stay idle after they set an alarm, because any later message would make a new leader notice it."""
        source = self.source
        for number in range(LONE_ALARMS if source.random() < LONE_ALARMS_SHARE else 0):
            key, client = f"lone{number}", source.randrange(self.clients)
            payload = b'{"number":1,"after_ms":%d}' % source.choice((1_000, 3_000))
            self._add(25.0 + number, client, Kind.CREATE, "clock", key, payload=b"{}")
            self._add(source.uniform(80.0, SAFETY_MS * 0.8), client, Kind.SEND, "clock", key, "arm", payload)
        return tuple(self.work)

    def _clock(self, at_ms: float, key: str) -> None:
        source = self.source
        client, unary = source.randrange(self.clients), source.random() < 0.3
        chance = source.random()
        if chance < 0.6:
            self.number += 1
            after_ms = source.choice((0, 1, 20, 200, 1_000, 3_000))
            payload = b'{"number":%d,"after_ms":%d}' % (self.number, after_ms)
            self._add(at_ms, client, Kind.SEND, "clock", key, "arm", payload, unary=unary)
        elif chance < 0.8:
            payload = b'{"number":%d}' % source.randint(max(1, self.number - 3), self.number + 1)
            self._add(at_ms, client, Kind.SEND, "clock", key, "disarm", payload, unary=unary)
        elif chance < 0.95:
            payload = b'{"within_ms":%d}' % source.choice((1, 100, 800, 2_500))
            self._add(at_ms, client, Kind.SEND, "clock", key, "ask", payload, unary=unary)
        else:
            self._add(at_ms, client, Kind.WATCH, "clock", key)


@dataclass(slots=True)
class LinkWorkload(Workload):
    """A workload generator for documents that link to each other, and to a document that does not exist."""

    def draw_mirrors(self) -> tuple[ScheduledOperation, ...]:
        """Change links continually and delete some documents. Some seeds also have a cycle that never converges."""
        source = self.source
        if source.random() >= MIRRORS_SHARE:
            return ()
        keys = [f"m{number}" for number in range(source.choice((2, 3, 5)))]
        for place, key in enumerate(keys):
            self._add(30.0 + place, source.randrange(self.clients), Kind.CREATE, "mirror", key, payload=b"{}")
        if source.random() < 0.4:
            self._spin()
        at_ms, pace_ms = 60.0, source.choice((20.0, 80.0))
        while at_ms < SAFETY_MS:
            self._mirror(at_ms, source.choice(keys), [*keys, "nowhere"])
            at_ms += source.expovariate(1 / pace_ms)
        self._look_at_one(*keys)
        self._add_idle(keys[0])
        return tuple(self.work)

    def _add_idle(self, near: str) -> None:
        """Add mirrors that only the queries of an aggregate keep up to date."""
        source, client = self.source, self.source.randrange(self.clients)
        for key in [f"idle{number}" for number in range(source.choice((0, 2, 3)))]:
            self._add(40.0, client, Kind.CREATE, "mirror", key, payload=b"{}")
            self._add(40.0, client, Kind.SEND, "mirror", key, "look", b'{"keys":["%s"]}' % near.encode())
            for _ in range(2):
                self._add(source.uniform(60.0, SAFETY_MS), client, Kind.QUERY, "mirror", "", "Mirrors", unary=True)

    def _look_at_one(self, key: str, *others: str) -> None:
        """Finally, link all documents to one, which then changes in a burst and may be deleted.

        That document has no links itself, because two stale values can circulate in a cycle indefinitely.
        """
        source, at_ms = self.source, SAFETY_MS - 300.0
        self._add(at_ms, 0, Kind.SEND, "mirror", key, "look", b'{"keys":[]}')
        for other in others:
            self._add(
                at_ms, source.randrange(self.clients), Kind.SEND, "mirror", other, "look", b'{"keys":["%s"]}' % key.encode()
            )
        client, at_ms = source.randrange(self.clients), at_ms + 200.0
        for _ in range(4):
            self.number += 1
            self._add(at_ms, client, Kind.SEND, "mirror", key, "put", b'{"number":%d}' % self.number)
            at_ms += source.choice((0.0, 3.0, 10.0))
        if source.random() < 0.4:
            self._add(at_ms, client, Kind.DELETE, "mirror", key)

    def draw_echoes(self, mirrors: tuple[ScheduledOperation, ...]) -> tuple[ScheduledOperation, ...]:
        """Mostly idle documents with link handlers for these mirrors. At the end, they all link to the first mirror."""
        source, keys = self.source, sorted({work.key for work in mirrors if work.key.startswith("m")})
        for number in range(source.randint(0, 2) if keys else 0):
            place, client = ("echo", f"e{number}"), source.randrange(self.clients)
            self._add(50.0, client, Kind.CREATE, *place, payload=b"{}")
            times_ms = sorted(source.uniform(60.0, SAFETY_MS - 400.0) for _ in range(source.randint(0, 3)))
            nearest = [source.choice((*keys, "nowhere")) for _ in times_ms]
            for at_ms, near in zip((*times_ms, SAFETY_MS - 350.0), (*nearest, keys[0]), strict=True):
                self._add(at_ms, client, Kind.SEND, *place, "listen", b'{"near":"%s"}' % near.encode())
        return tuple(self.work)

    def _spin(self) -> None:
        for at_ms, key, other in ((40.0, "spin0", "spin1"), (45.0, "spin1", "spin0")):
            self._add(at_ms, 0, Kind.CREATE, "mirror", key, payload=b"{}")
            self._add(at_ms, 0, Kind.SEND, "mirror", key, "look", b'{"keys":["%s"],"spins":true}' % other.encode())

    def _mirror(self, at_ms: float, key: str, keys: list[str]) -> None:
        source = self.source
        client, chance = source.randrange(self.clients), source.random()
        self.number += 1
        if chance < 0.55:
            self._add(at_ms, client, Kind.SEND, "mirror", key, "put", b'{"number":%d}' % self.number)
        elif chance < 0.8:
            wanted = ",".join(f'"{one}"' for one in source.sample(keys, source.randint(0, 2)))
            self._add(at_ms, client, Kind.SEND, "mirror", key, "look", b'{"keys":[%s]}' % wanted.encode())
        elif chance < 0.95:
            kind = source.choice((Kind.WATCH, Kind.READ, Kind.UNWATCH))
            self._add(at_ms, client, kind, "mirror", key)
        else:
            self._add(at_ms, client, Kind.DELETE, "mirror", key)
            if source.random() < 0.7:
                self._add(at_ms + source.uniform(0, 200), client, Kind.CREATE, "mirror", key, payload=b"{}")


@dataclass(slots=True)
class PurseWorkload(Workload):
    """A workload generator for `purse` documents, which transfer coins by sending messages to each other."""

    def draw_purses(self) -> tuple[ScheduledOperation, ...]:
        """Some purses are deleted and recreated. They make only payments that are accepted, so that no coins are lost."""
        source = self.source
        if source.random() >= PURSES_SHARE:
            return ()
        lasting = [f"p{number}" for number in range(source.choice((1, 3, 5)))]
        for place, key in enumerate(("heir", "gone", *lasting)):
            self._add(30.0 + place, source.randrange(self.clients), Kind.CREATE, "purse", key, payload=b"{}")
        at_ms, pace_ms = 60.0, source.choice((30.0, 100.0, 300.0))
        while at_ms < SAFETY_MS:
            self._pay(at_ms, lasting)
            at_ms += source.expovariate(1 / pace_ms)
        for number in range(4):
            self._pay_briefly(f"brief{number}", source.choice(lasting))
        return tuple(self.work)

    def _pay_briefly(self, key: str, payer: str) -> None:
        """Create a purse implicitly by paying it, and delete it soon afterwards."""
        at_ms, client = self.source.uniform(60.0, SAFETY_MS), self.source.randrange(self.clients)
        order = json.dumps({"coins": 2, "keys": [key], "creates": True}).encode()
        self._add(at_ms, client, Kind.SEND, "purse", payer, "pay", order)
        self._add(at_ms + self.source.uniform(50, 500), client, Kind.DELETE, "purse", key)

    def _pay(self, at_ms: float, lasting: list[str]) -> None:
        source = self.source
        client, chance = source.randrange(self.clients), source.random()
        order: dict[str, Any] = {"coins": 2 * source.randint(1, 20), "keys": source.choices(["heir", *lasting])}
        if chance < 0.2:
            self._add(at_ms, client, Kind.SEND, "purse", "gone", "pay", json.dumps(order | {"creates": True}).encode())
        elif chance < 0.25:
            self._add(at_ms, client, Kind.DELETE, "purse", "gone")
            if source.random() < 0.8:
                self._add(at_ms + source.uniform(0, 200), client, Kind.CREATE, "purse", "gone", payload=b"{}")
        elif chance < 0.35:
            self._add(at_ms, client, Kind.SEND, "purse", source.choice(lasting), "change_mind", b"{}")
        else:
            order["coins"] += source.random() < 0.2
            order["within_ms"] = source.choice((0, 0, 1, 50, 500))
            order["creates"] = source.random() < 0.1
            order["keys"] = source.choices(["heir", "gone", "new", *lasting], k=source.choice((1, 1, 3)))
            self._add(at_ms, client, Kind.SEND, "purse", source.choice(lasting), "pay", json.dumps(order).encode())


@dataclass(slots=True)
class TallyWorkload(Workload):
    """A workload generator for bursts of concurrent increments to tallies."""

    def draw_tallies(self) -> tuple[ScheduledOperation, ...]:
        """The first increment creates the document. Some increments use a session, and nodes coalesce the others."""
        source = self.source
        if source.random() >= TALLIES_SHARE:
            return ()
        keys = [f"a{number}" for number in range(source.choice((1, 1, 3)))]
        at_ms, pace_ms = 60.0, source.choice((5.0, 60.0, 200.0))
        while at_ms < SAFETY_MS and len(self.work) < 160:
            key = source.choice(keys)
            for _ in range(source.choice((1, 1, 3, 12))):
                self.number += 1
                client, amount = source.randrange(self.clients), b'{"by":%d}' % self.number
                if source.random() < 0.2:
                    self._add(at_ms, client, Kind.SEND, "article", key, "views", amount)
                else:
                    self._add(at_ms, client, Kind.ADD, "article", key, "views", amount, unary=True, keyless=True)
            at_ms += source.expovariate(1 / pace_ms)
        return tuple(self.work)


@dataclass(slots=True)
class AggregateWorkload(Workload):
    """A workload generator for documents that export a number, and for aggregate and index queries over them."""

    def draw_scores(self) -> tuple[ScheduledOperation, ...]:
        """Some documents are deleted, and may be recreated."""
        source = self.source
        if source.random() >= SCORES_SHARE:
            return ()
        keys = [f"s{number}" for number in range(source.choice((3, 12, 24)))]
        for place, key in enumerate(keys):
            self._create(30.0 + place, source.randrange(self.clients), key)
        at_ms, pace_ms = 60.0, source.choice((80.0, 200.0))
        while at_ms < SAFETY_MS:
            self._score(at_ms, keys)
            at_ms += source.expovariate(1 / pace_ms)
        return tuple(self.work)

    def _create(self, at_ms: float, client: int, key: str) -> None:
        self._add(at_ms, client, Kind.CREATE, "score", key, payload=b'{"name":"%s"}' % key.encode())

    def _put(self, at_ms: float, key: str) -> None:
        self.number += 1
        client = self.source.randrange(self.clients)
        self._add(at_ms, client, Kind.SEND, "score", key, "put", b'{"number":%d}' % self.number)

    def _score(self, at_ms: float, keys: list[str]) -> None:
        source = self.source
        key, client, chance = source.choice(keys), source.randrange(self.clients), source.random()
        if chance < 0.7:
            self._put(at_ms, key)
        elif chance < 0.97:
            for changed in source.sample(keys, 3):  # while the documents are counted
                self._put(at_ms + source.uniform(0, 10), changed)
            for later_ms in (0.0, 4.0, 8.0, 16.0):  # while other queries are being served
                self._add(at_ms + later_ms, source.randrange(self.clients), Kind.QUERY, "score", "", "Scores", unary=True)
            index = source.choice(("Scores.ranked", "Scores.own", *SEARCHED))
            where = SEARCHED.get(index, {})
            page = msgspec.json.encode({"where": where, "limit": source.choice((1, 2, 5)), "reverse": source.random() < 0.5})
            for _ in range(3):  # at the same time
                self._add(at_ms, source.randrange(self.clients), Kind.QUERY, "score", "", index, page, unary=True)
        else:
            self._add(at_ms, client, Kind.DELETE, "score", key)
            if source.random() < 0.7:
                self._create(at_ms + source.uniform(0, 200), client, key)


@dataclass(slots=True)
class BalanceWorkload(Workload):
    """A workload generator for documents whose space has a prepaid balance."""

    def draw_tills(self) -> tuple[ScheduledOperation, ...]:
        """Send more messages than are paid for. Some fail, and are charged anyway."""
        source = self.source
        if source.random() >= TILLS_SHARE:
            return ()
        keys = [f"t{number}" for number in range(source.choice((1, 3)))]
        for place, key in enumerate(keys):
            self._add(20.0 + place, source.randrange(self.clients), Kind.CREATE, "till", key, payload=b"{}")
        at_ms, pace_ms = 60.0, source.choice((60.0, 120.0))
        while at_ms < SAFETY_MS:
            channel = source.choice(("void", "drop", "count")) if source.random() < 0.3 else "ring"
            unary = source.random() < 0.3
            for _ in range(source.choice((1, 1, 5))):
                client = source.randrange(self.clients)
                self._add(at_ms, client, Kind.SEND, "till", source.choice(keys), channel, b"{}", unary=unary)
            at_ms += source.expovariate(1 / pace_ms)
        return tuple(self.work)


@dataclass(slots=True)
class FlowWorkload(Workload):
    """A workload generator for flows, each with a unique number. Some fail temporarily, and some are cancelled."""

    def draw_errands(self) -> tuple[ScheduledOperation, ...]:
        """One or a few documents, with many flows at a time."""
        source = self.source
        if source.random() >= ERRANDS_SHARE:
            return ()
        keys = [f"f{number}" for number in range(source.choice((1, 1, 3)))]
        for place, key in enumerate(keys):
            self._add(20.0 + place, source.randrange(self.clients), Kind.CREATE, "errand", key, payload=b"{}")
        at_ms, pace_ms = 60.0, source.choice((40.0, 150.0))
        while at_ms < SAFETY_MS:
            self.number += 1
            key, client = source.choice(keys), source.randrange(self.clients)
            order = {"number": self.number, "pause_ms": source.choice((1, 20, 200))}
            order |= {"failing": source.choice((0, 4, source.randint(1, 6))), "mended_ms": source.randint(100, 3_000)}
            self._add(at_ms, client, Kind.SEND, "errand", key, "go", json.dumps(order).encode(), unary=source.random() < 0.3)
            if source.random() < 0.3:
                stop = b'{"number":%d}' % self.number
                self._add(at_ms + source.uniform(0, 2_000), client, Kind.SEND, "errand", key, "stop", stop)
            at_ms += source.expovariate(1 / pace_ms)
        return tuple(self.work)


@dataclass(slots=True)
class WasmWorkload(Workload):
    """A workload generator for WebAssembly documents. Some calls trap or grow the module's memory."""

    def draw_remains(self) -> tuple[ScheduledOperation, ...]:
        """A few documents of each space."""
        source = self.source
        if source.random() >= REMAINS_SHARE or not wasm_residue.can_run():
            return ()
        documents = [(space, f"r{number}") for space in WASM_SPACES for number in range(2)]
        for place, document in enumerate(documents):
            self._add(20.0 + place, source.randrange(self.clients), Kind.CREATE, *document, payload=b"{}")
            self._add(50.0 + place, source.randrange(self.clients), Kind.WATCH, *document)
        at_ms = 60.0
        while at_ms < SAFETY_MS:
            channel = source.choice(("look", "look", "look", "fail", "grow"))
            self._add(at_ms, source.randrange(self.clients), Kind.SEND, *source.choice(documents), channel, b"{}")
            at_ms += source.expovariate(1 / 60.0)
        return tuple(self.work)


@dataclass(slots=True)
class WorkerWorkload(Workload):
    """A workload generator for documents that send asks to `@worker` functions."""

    def draw_kiosks(self) -> tuple[ScheduledOperation, ...]:
        """Hundreds of asks may be open concurrently. Some time out so soon that their answers are late."""
        source = self.source
        if source.random() >= KIOSKS_SHARE:
            return ()
        keys = [f"q{number}" for number in range(source.choice((1, 3)))]
        for place, key in enumerate(keys):
            self._add(20.0 + place, source.randrange(self.clients), Kind.CREATE, "kiosk", key, payload=b"{}")
        at_ms = 60.0
        while at_ms < SAFETY_MS:
            payload = b'{"count":%d,"within_ms":%d}' % (source.choice((1, 1, 5, 40)), source.choice((100, 1_500, 600_000)))
            self._add(at_ms, source.randrange(self.clients), Kind.SEND, "kiosk", source.choice(keys), "sell", payload)
            at_ms += source.expovariate(1 / 600.0)
        return tuple(self.work)


@dataclass(slots=True)
class PresenceWorkload(Workload):
    """A workload generator for the presence cursors and ephemeral events of clients that watch the same document."""

    def draw_notes(self) -> tuple[ScheduledOperation, ...]:
        """A few seeds have one such document, whose viewers join and leave continually."""
        source = self.source
        if source.random() >= NOTES_SHARE:
            return ()
        place = ("notes", "n")
        self._add(25.0, source.randrange(self.clients), Kind.CREATE, *place, payload=b"{}")
        at_ms, pace_ms = 60.0, source.choice((30.0, 60.0, 120.0))
        while at_ms < SAFETY_MS:
            self._pass(at_ms, place)
            at_ms += source.expovariate(1 / pace_ms)
        return tuple(self.work)

    def _pass(self, at_ms: float, place: tuple[str, str]) -> None:
        source = self.source
        client, chance = source.randrange(self.clients), source.random()
        self.number += 1
        number = b'{"number":%d}' % self.number
        if chance < 0.2:
            self._add(at_ms, client, Kind.WATCH, *place)
        elif chance < 0.25:
            self._add(at_ms, client, Kind.UNWATCH, *place)
        elif chance < 0.7:
            self._add(at_ms, client, Kind.PRESENT, *place, payload=b"" if chance < 0.3 else number)
        else:
            channel, unary = "whisper" if source.random() < 0.3 else "say", source.random() < 0.2
            self._add(at_ms, client, Kind.SEND, *place, channel, number, unary=unary)


@dataclass(slots=True)
class ConnectionWorkload(Workload):
    """A workload generator for documents that are notified when viewers connect and disconnect."""

    def draw_lobby(self) -> tuple[ScheduledOperation, ...]:
        """A few seeds have one or two such documents. They sometimes refuse watches, and may be deleted and created again."""
        source = self.source
        if source.random() >= LOBBY_SHARE:
            return ()
        places = [("lobby", f"l{number}") for number in range(source.choice((1, 1, 2)))]
        for number, place in enumerate(places):
            self._add(30.0 + number, source.randrange(self.clients), Kind.CREATE, *place, payload=b"{}")
        at_ms, pace_ms, deleted = 60.0, source.choice((30.0, 60.0, 120.0)), source.random() < 0.3
        while at_ms < SAFETY_MS:
            self._visit(at_ms, source.choice(places), deleted=deleted)
            at_ms += source.expovariate(1 / pace_ms)
        return tuple(self.work)

    def _visit(self, at_ms: float, place: tuple[str, str], *, deleted: bool) -> None:
        source = self.source
        client, chance = source.randrange(self.clients), source.random()
        if chance < 0.5:
            self._add(at_ms, client, Kind.WATCH, *place)
        elif chance < 0.75:
            self._add(at_ms, client, Kind.UNWATCH, *place)
            if source.random() < 0.3:
                self._add(at_ms + source.uniform(0, 3), client, Kind.WATCH, *place)
        elif chance < 0.97 or not deleted:
            shut = source.random() < 0.15
            self._add(at_ms, client, Kind.SEND, *place, "door", b'{"shut":true}' if shut else b'{"shut":false}')
            if shut:
                opens_ms = at_ms + source.uniform(1, 200)
                self._add(opens_ms, source.randrange(self.clients), Kind.SEND, *place, "door", b'{"shut":false}')
        else:
            self._add(at_ms, client, Kind.DELETE, *place)
            self._add(at_ms + source.uniform(0, 60), client, Kind.CREATE, *place, payload=b"{}")


@dataclass(slots=True)
class RecreateWorkload(Workload):
    """A workload generator for `ledger` documents that are deleted and recreated while new code is being distributed.

    A message in flight can then be validated against the code of the deleted document, but run on the code of the recreated
    one.
    """

    def draw_remade(self, upgrades_ms: tuple[float, ...], *, pipelined: bool) -> tuple[ScheduledOperation, ...]:
        """Some of the seeds with new code have a few such ledgers for each deployment. Each is used once.

        pipelined: whether a client may have more than one write to a document in flight.
        """
        source = self.source
        if source.random() >= REMADE_SHARE:
            return ()
        for deployment, deployed_ms in enumerate(upgrades_ms):
            for place in range(REMADE):
                key, client = f"u{deployment}.{place}", source.randrange(self.clients)
                self._add(40.0 + place, client, Kind.CREATE, "ledger", key, payload=_construct("ledger"))
                at_ms = deployed_ms + source.uniform(0, SPREADING_MS[place % len(SPREADING_MS)])
                apart = source.random() < (0.1 if pipelined else 0.7)
                if at_ms < SAFETY_MS:
                    self._remake(at_ms, client, key, apart=apart)
        return tuple(self.work)

    def _remake(self, at_ms: float, client: int, key: str, *, apart: bool) -> None:
        self._add(at_ms, client, Kind.DELETE, "ledger", key, unary=apart)
        self._add(at_ms, client, Kind.CREATE, "ledger", key, payload=_construct("ledger"), unary=apart)
        for _ in range(self.source.randint(1, 4)):
            channel, payload = self._message("ledger")
            self._add(at_ms, client, Kind.SEND, "ledger", key, channel, payload, unary=apart)


@dataclass(slots=True)
class IdleWorkload(Workload):
    """A workload generator for `ledger` documents that stay idle until new code is deployed.

    The first access to each document after the deployment is a read or a watch.
    """

    def draw_idle(self, upgrades_ms: tuple[float, ...]) -> tuple[ScheduledOperation, ...]:
        """A few such ledgers for each deployment."""
        source = self.source
        for deployment, deployed_ms in enumerate(upgrades_ms):
            for place in range(IDLE):
                key = f"i{deployment}.{place}"
                self._add(
                    40.0 + place, source.randrange(self.clients), Kind.CREATE, "ledger", key, payload=_construct("ledger")
                )
                kind = source.choice((Kind.WATCH, Kind.WATCH, Kind.READ))
                self._add(deployed_ms + source.uniform(20, 400), source.randrange(self.clients), kind, "ledger", key)
        return tuple(self.work)
