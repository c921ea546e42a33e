"""The leader asks which senders its documents may forget, before they remember too many.

A sender may be forgotten when its own shard says that the last item is concluded. So the leaders of the senders are asked,
those of the quietest ones first. What they say becomes one command, which forgets those that have sent nothing since.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Final

import msgspec

from cluster.documents.runtime import ItemId
from cluster.ids import Name
from cluster.session.operations import Cause, Kind, Reply
from cluster.shard.apply.deliveries import ForgetOrder
from cluster.shard.messages.items import WAITS_CHANNEL, Question, encode
from cluster.shard.model.causes import UNKNOWN
from cluster.shard.model.deduplication import DedupEntry
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import SUBSCRIBER, CommandKind, LogCommand
from cluster.shard.persistence.cache import DocumentCache

FORGETS_FROM, KEEPS = 3 / 4, 1 / 2
"""A document with the first share of the senders that it can remember forgets some, until it has the second."""

ASKED_AT_ONCE: Final = 64
"""Senders that are asked for one document, and documents for which others are asked."""

ASKED_MAX: Final = 256
"""Answers that all these documents wait for."""

LATER_MS: Final = 1_000.0
"""When to begin again if all senders were asked."""

_FORGET: Final = int(CommandKind.FORGET)


Ask = Callable[[Kind, str, str, str, bytes, Callable[[Reply, float], None]], int]
"""See Sends._ask."""


@dataclass(slots=True)
class _Crowded:
    """A document with many senders. missing: how many answers are missing. stay: how many of the quietest senders cannot be
    forgotten yet. concluded: senders that may be. causes: of their answers.
    """

    missing: int = 0
    stay: int = 0
    concluded: list[tuple[str, ItemId]] = field(default_factory=list)
    causes: list[Cause] = field(default_factory=list)
    due_ms: float = -math.inf


class DedupGC:
    """The documents of one shard that have many senders. ask: see Sends._ask."""

    __slots__ = ("_ask", "_asked", "_cache", "_crowded")

    def __init__(self, cache: DocumentCache, ask: Ask) -> None:
        self._cache = cache
        self._ask = ask
        self._asked = 0
        """Number of answers that are missing."""
        self._crowded: OrderedDict[Name, _Crowded] = OrderedDict()

    def changed(self, live: LiveDocument) -> None:
        """This document has heard from others, and was changed by a command, or has no room for another sender."""
        name = live.id
        if name in self._crowded:
            if not _remembers(live, KEEPS):
                del self._crowded[name]
        elif _remembers(live, FORGETS_FROM) and len(self._crowded) < ASKED_AT_ONCE:
            self._crowded[name] = _Crowded()

    @property
    def urgent(self) -> bool:
        """Whether `take` has something to do now."""
        return self.deadline_ms == -math.inf

    @property
    def deadline_ms(self) -> float:
        """When `take` has something to do."""
        if self._asked >= ASKED_MAX:
            return math.inf
        return min((one.due_ms for one in self._crowded.values() if not one.missing), default=math.inf)

    def take(self, now_ms: float) -> tuple[list[LogCommand], list[Cause]]:
        """Ask about senders, and forget those that have answered. Returns the commands, and what they depend on."""
        commands, causes = [], []
        for name, crowded in list(self._crowded.items()):
            if crowded.missing or crowded.due_ms > now_ms or self._asked >= ASKED_MAX:
                continue
            live = self._cache.peek(*name)
            if live is None or live.heard is None or not _remembers(live, KEEPS):
                del self._crowded[name]  # its next use shows whether it still has too many
            elif name in self._cache.held:
                crowded.due_ms = now_ms + LATER_MS
            elif crowded.concluded:
                payload = msgspec.json.encode(ForgetOrder(tuple(crowded.concluded)))
                commands.append(LogCommand(_FORGET, *name, "", payload, SUBSCRIBER, b"", 0, 0, live.code_hash))
                causes += crowded.causes
                crowded.concluded, crowded.causes = [], []
                crowded.due_ms = now_ms + LATER_MS
            elif senders := live.heard.quietest(crowded.stay, ASKED_AT_ONCE):
                crowded.missing = len(senders)
                self._asked += len(senders)
                for heard in senders:
                    told = partial(self._told, crowded, heard)
                    self._ask(Kind.READ, heard.sender, str(live.id), WAITS_CHANNEL, encode(Question(heard.item)), told)
            elif _remembers(live, FORGETS_FROM):  # all were asked
                crowded.stay, crowded.due_ms = 0, now_ms + LATER_MS
            else:
                del self._crowded[name]
        return commands, causes

    def _told(self, crowded: _Crowded, heard: DedupEntry, reply: Reply, now_ms: float) -> None:
        """The shard of a sender has answered."""
        crowded.missing -= 1
        self._asked -= 1
        if reply.failure is None and reply.payload == b"false":
            crowded.concluded.append((heard.sender, heard.item))
            crowded.causes.append(reply.cause or UNKNOWN)
        else:
            crowded.stay += 1

    def concluded(self, commands: list[LogCommand]) -> None:
        """These commands were applied. Documents that still have many senders go on at once."""
        for command in commands if self._crowded else ():
            if command.kind == _FORGET and (command.space, command.key) in self._crowded:
                self._crowded[(command.space, command.key)].due_ms = -math.inf


def _remembers(live: LiveDocument, share: float) -> bool:
    """Whether a document that takes commands remembers this share of the senders that it can."""
    if not live.heard or live.program is None or live.frozen:
        return False
    return len(live.heard) >= live.program.settings.senders_max * share
