"""The server's side of exactly once: a document remembers the sessions that have written to it, and their last replies.

The writes of a session to a document have sequence numbers from 1 on, and only the next number runs. A repeated number gets its
first reply again, or KeyReused if the payload is different. A higher number is a gap, and the client sends again from the
expected one. Sequence 0 marks an idempotency key: the session id is the key, it runs once, and it has no order.

When the table is full, the least recently used session is dropped, and `forgotten_before_ms` rises to its time of creation. An
unknown session that is as old gets OutcomeUnknown and never runs (Raft thesis 6.3 leaves this to the implementer). Dropped
idempotency keys do not say how old they are, so they are kept without their answers for some minutes: see `forgotten_keys`.
Each call has a key of its own, so they have a smaller limit. Otherwise every document in use would soon have a full table.

The table is part of the document's record, and is used only while entries are applied. So all replicas decide the same.
Snapshots send each record as a whole. So the answers have a limit in bytes, too.

Most sessions of a large table write once and never again. So those that have not written since the last record stay in its
encoding, which takes a fifth of the memory, and is not made again for the next record.

Invariant: only a command that runs changes the table, so replicas at the same position have equal tables.
"""

from __future__ import annotations

import enum
import struct
from collections.abc import Iterable
from functools import lru_cache
from itertools import islice
from zlib import crc32

import msgspec
from msgspec import Struct

from cluster.empty import NO_ITEMS
from cluster.session.forgotten_keys import MEMORY_BYTES as FORGOTTEN_MEMORY_BYTES
from cluster.session.forgotten_keys import ForgottenKeys, StoredForgottenKeys

CHANNELS_KEPT_MAX = 4096
"""How many channels' checksums are cached."""

ANSWERS_BYTES_MAX = 16 * 1024 * 1024
"""Bytes of all answers that a document remembers after an entry. The largest record must fit a frame between nodes."""

ANSWER_BYTES = 32
"""Of what the record has of an answer beside its body. It counts since version 3 of the log's semantics: a session can leave a
thousand short answers.
"""

ANSWERS_FREED = 1 / 16
"""Share of the limit that is freed at once since then, because all sessions are looked at."""

SESSION_MEMORY_BYTES = 512
"""Memory of a session that has written since the last record, without the bytes of its answers."""

RESTED_MEMORY_BYTES = 192
"""The same of one that has not."""

LEAVING_AT_ONCE = 256
"""Sessions that are looked up together to be dropped. To find its first entries, a dict passes all that were dropped before."""

_FINGERPRINT = struct.Struct(">II")


class Verdict(enum.Enum):
    """What to do with a command."""

    RUN = "run"
    REPEAT = "repeat"
    REUSED = "reused"
    GAP = "gap"
    UNKNOWN = "unknown"
    FORGOTTEN = "forgotten"
    """An idempotency key that was used, and whose answer is gone."""
    FULL = "full"
    """There is no room for another idempotency key."""
    INVALID = "invalid"


class Answer(Struct, frozen=True, array_like=True, gc=False):
    """A stored reply. code, body: its outcome. epoch, index: the document's position then. digest: of the command; empty if
    other code than the document's has spelt its payload.
    """

    sequence: int
    digest: bytes
    code: int
    body: bytes
    epoch: int
    index: int


class StoredSession(Struct, frozen=True, array_like=True):
    """One session, as it is stored in the record."""

    session: bytes
    last: int
    answers: list[Answer]


class StoredTable(Struct, frozen=True, array_like=True):
    """The whole table, as it is stored in the record. The least recently used session comes first. keys: forgotten ones."""

    forgotten_before_ms: int = 0
    sessions: list[StoredSession] = []
    keys: StoredForgottenKeys | None = None


class _Session:
    """last: the newest sequence number that ran. answers: of the last numbers up to it, oldest first."""

    __slots__ = ("answers", "id", "last")

    def __init__(self, id: bytes, last: int, answers: list[Answer]) -> None:
        self.id = id
        self.last = last
        self.answers = answers

    def encoded(self) -> bytes:
        """The bytes of a `StoredSession`."""
        return _encode((self.id, self.last, self.answers))


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(StoredSession).decode


def _decoded(encoded: bytes) -> _Session:
    stored = _decode(encoded)
    return _Session(stored.session, stored.last, stored.answers)


def payload_digest(kind: int, channel: str, payload: bytes) -> bytes:
    """Identifies the content of a command: kind, channel and canonical payload. A repeated number must have the same.

    A checksum and the length are enough. They only show a client its own mistake, because a session belongs to one principal.
    And every replica computes them for every command.
    """
    return _FINGERPRINT.pack(crc32(payload, _channel_checksum(kind, channel)), len(payload))


def payload_digests(kinds: Iterable[int], channels: Iterable[str], payloads: list[bytes]) -> list[bytes]:
    """The digests of many commands, at a third of the cost."""
    checksums = map(crc32, payloads, map(_channel_checksum, kinds, channels))
    return list(map(_FINGERPRINT.pack, checksums, map(len, payloads)))


@lru_cache(CHANNELS_KEPT_MAX)
def _channel_checksum(kind: int, channel: str) -> int:
    return crc32(channel.encode(), kind)


def created_ms(session: bytes) -> int:
    """When a session id was made, by the client's clock."""
    return int.from_bytes(session[:6], "big")


def _bytes_of(answers: Iterable[Answer]) -> int:
    return sum([len(answer.body) for answer in answers])


_RUN: tuple[Verdict, Answer | None, int] = (Verdict.RUN, None, 0)


class SessionTable:
    """The sessions of one document, in order of last use.

    forgotten_keys: None until an idempotency key is dropped. now_ms: the time of the entry that is applied; 0 if its rules
    (`SEMANTICS`) do not keep forgotten keys. answers, answers_bytes: how many are kept, and the bytes of their bodies.
    """

    __slots__ = (
        "_keys",
        "_leaving",
        "_newest",
        "_rested",
        "_sessions",
        "answers",
        "answers_bytes",
        "forgotten_before_ms",
        "forgotten_keys",
        "now_ms",
    )

    def __init__(self, stored: StoredTable | None = None) -> None:
        self.forgotten_before_ms = stored.forgotten_before_ms if stored else 0
        self.forgotten_keys = ForgottenKeys(stored.keys) if stored and stored.keys else None
        self.now_ms = 0
        self.answers = 0
        self.answers_bytes = 0
        self._keys: dict[bytes, None] = {}
        """Those of all sessions that are idempotency keys, oldest first. Each is used once."""
        self._rested: dict[bytes, bytes] = {}
        """Those that have not written since the last record, encoded as there."""
        self._sessions: dict[bytes, _Session] = {}
        """The others. They were all used later."""
        self._newest: _Session | None = None
        """The session that wrote last, which is the last of `_sessions`."""
        self._leaving: list[bytes] = NO_ITEMS
        """The first of `_rested`, last one first. Some may have written since."""
        if stored:
            for entry in stored.sessions:
                self._rested[entry.session] = _encode(entry)
                self.answers += len(entry.answers)
                self.answers_bytes += _bytes_of(entry.answers)
                if not entry.last:
                    self._keys[entry.session] = None

    def __len__(self) -> int:
        return len(self._rested) + len(self._sessions)

    @property
    def memory_bytes(self) -> int:
        """Approximate size in memory."""
        forgotten = FORGOTTEN_MEMORY_BYTES * len(self.forgotten_keys or ())
        sessions = RESTED_MEMORY_BYTES * len(self._rested) + SESSION_MEMORY_BYTES * len(self._sessions)
        return sessions + ANSWER_BYTES * self.answers + self.answers_bytes + forgotten

    def judge(self, session: bytes, sequence: int, digest: bytes) -> tuple[Verdict, Answer | None, int]:
        """Decide what to do with a command: the verdict, the stored reply of a repeated one, and the expected sequence number.

        Changes nothing. A command without a session always runs.
        """
        known = self._sessions.get(session)
        if known is None and (rested := self._rested.get(session)) is not None:
            known = _decoded(rested)
        if known is not None and sequence == known.last + 1 > 1:  # first, because it is true for almost every command
            return _RUN
        if not session:
            return _RUN
        if sequence < 0:
            return Verdict.INVALID, None, 0
        if known is None:
            if sequence > 0 and created_ms(session) <= self.forgotten_before_ms:
                return Verdict.UNKNOWN, None, 0
            if sequence > 1:
                return Verdict.GAP, None, 1
            if self.forgotten_keys is not None and not sequence:
                if session in self.forgotten_keys:
                    return Verdict.FORGOTTEN, None, 0
                if self.forgotten_keys.full(session, self.now_ms):
                    return Verdict.FULL, None, 0
            return _RUN
        expected = known.last + 1
        place = sequence - known.answers[0].sequence if known.answers else -1
        if 0 <= place < len(known.answers):
            answer = known.answers[place]
            return (Verdict.REPEAT if answer.digest == digest else Verdict.REUSED), answer, expected
        if sequence > 0 and known.last == 0:
            return Verdict.REUSED, None, expected  # an idempotency key has no later numbers
        if sequence > expected:
            return Verdict.GAP, None, expected
        return (Verdict.UNKNOWN if sequence or known.last else Verdict.FORGOTTEN), None, expected

    def record(self, session: bytes, acked_through: int, answer: Answer, window: int, sessions_max: int, keys_max: int) -> None:
        """Store the reply of a command that ran, and drop the replies that the client has acknowledged.

        window: how many replies of a session are kept; a repeat of an older one is OutcomeUnknown.
        sessions_max, keys_max: how many sessions are kept, and how many idempotency keys among them; beyond that the least
        recently used is dropped.
        """
        if not session:
            return
        known = self._newest
        if known is None or known.id != session:
            known = self._use(session, sessions_max)
        assert answer.sequence == known.last + 1 or not answer.sequence, "only the next sequence runs"
        answers = known.answers
        while answers and (answers[0].sequence <= acked_through or len(answers) >= window):
            self.answers -= 1
            self.answers_bytes -= len(answers.pop(0).body)
        known.last = answer.sequence
        answers.append(answer)
        self.answers += 1
        self.answers_bytes += len(answer.body)
        if not answer.sequence:
            self._keys[session] = None
            if len(self._keys) > keys_max:
                self._drop(next(iter(self._keys)))

    def limit_answers(self, *, bodies_alone: bool = False) -> None:
        """Drop replies if they have more than ANSWERS_BYTES_MAX, first those of the least recently used sessions. Numbers and
        keys stay.

        bodies_alone: the rule of versions 1 and 2 of the log's semantics.
        """
        if bodies_alone:
            if self.answers_bytes > ANSWERS_BYTES_MAX:
                self._drop_answers(ANSWERS_BYTES_MAX, 0)
        elif self.answers_bytes + ANSWER_BYTES * self.answers > ANSWERS_BYTES_MAX:
            self._drop_answers(ANSWERS_BYTES_MAX - int(ANSWERS_BYTES_MAX * ANSWERS_FREED), ANSWER_BYTES)

    def forget_answers(self) -> None:
        """Drop all replies. The numbers and keys that have run stay, so nothing runs again."""
        self._drop_answers(-1, 0)

    def _drop_answers(self, bytes_max: int, each: int) -> None:
        """Drop the oldest replies until the rest has no more than so many bytes. each: what one has beside its body."""
        for session, rested in self._rested.items():
            known = _decoded(rested)
            if known.answers:
                self._drop_answers_of(known, bytes_max, each)
                self._rested[session] = known.encoded()
            if self.answers_bytes + each * self.answers <= bytes_max:
                return
        for known in self._sessions.values():
            self._drop_answers_of(known, bytes_max, each)
            if self.answers_bytes + each * self.answers <= bytes_max:
                return

    def _drop_answers_of(self, known: _Session, bytes_max: int, each: int) -> None:
        while known.answers and self.answers_bytes + each * self.answers > bytes_max:
            self.answers -= 1
            self.answers_bytes -= len(known.answers.pop(0).body)

    def _use(self, session: bytes, sessions_max: int) -> _Session:
        """Make a session the most recently used one, and drop others if there are too many."""
        known = self._sessions.pop(session, None)
        if known is None:
            rested = self._rested.pop(session, None)
            known = _Session(session, 0, []) if rested is None else _decoded(rested)
        while len(self) >= sessions_max:
            self._drop_oldest()
        self._sessions[session] = self._newest = known
        return known

    def _drop_oldest(self) -> None:
        """Drop the least recently used session."""
        oldest = b""
        while oldest not in self._rested:
            if not self._leaving:
                if not self._rested:
                    self._rest()
                self._leaving = list(islice(self._rested, LEAVING_AT_ONCE))[::-1]
            oldest = self._leaving.pop()
        self._drop(oldest)

    def _drop(self, session: bytes) -> None:
        """Forget a session or key."""
        rested = self._rested.pop(session, None)
        victim = self._sessions.pop(session) if rested is None else _decoded(rested)
        self.answers -= len(victim.answers)
        self.answers_bytes -= _bytes_of(victim.answers)
        if victim.last > 0:
            self.forgotten_before_ms = max(self.forgotten_before_ms, created_ms(session))
            return
        del self._keys[session]
        if self.now_ms:
            if self.forgotten_keys is None:
                self.forgotten_keys = ForgottenKeys()
            self.forgotten_keys.add(session, self.now_ms)

    def _rest(self) -> None:
        """Encode the sessions that have written since this was last done."""
        for session, known in self._sessions.items():
            self._rested[session] = known.encoded()
        self._sessions.clear()
        self._newest = None
        self._leaving = NO_ITEMS

    def stored(self) -> StoredTable:
        """The table as it is stored in the record. Equal tables give equal values."""
        self._rest()
        keys = None if self.forgotten_keys is None else self.forgotten_keys.stored()
        return StoredTable(self.forgotten_before_ms, list(map(_decode, self._rested.values())), keys)

    def encodable(self) -> tuple[object, ...]:
        """What an encoder turns into the bytes of `stored`. Without forgotten keys it is as releases before 0.2 write it."""
        self._rest()
        table = (self.forgotten_before_ms, list(map(msgspec.Raw, self._rested.values())))
        return table if self.forgotten_keys is None else (*table, self.forgotten_keys.stored())
