"""The server side of exactly-once execution: each document stores the sessions that have written to it and their last replies.

A session numbers its writes to a document from 1, and only the next sequence number executes. A duplicate number gets the
original reply, or KeyReused if the payload differs. A higher number is a gap, and the client resends from the expected one.
Sequence 0 marks an idempotency key: the session ID is the key, and the command executes once, in no particular order.

When the table is full, it evicts the least recently used session and raises `forgotten_before_ms` to that session's creation
time. A write from an unknown session that is at least as old gets OutcomeUnknown and never executes (section 6.3 of the Raft
thesis leaves this to the implementer). Idempotency keys carry no timestamp, so evicted keys are retained without their replies
for a few minutes (see `forgotten_keys`). Keys have a lower limit than sessions, because each call uses a new one and they would
soon fill the table of every active document.

The table is part of the document's checkpoint and is used only while applying entries, so all replicas decide alike. Snapshots
send each checkpoint in one piece, so the stored replies also have a limit in bytes.

Most sessions in a large table write only once. Sessions that have not written since the last checkpoint therefore stay encoded,
which takes a fifth of the memory and avoids encoding them again for the next checkpoint.

Invariant: only a command that executes changes the table, so replicas at the same position have equal tables.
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

from cluster.foundation.empty import NO_ITEMS
from cluster.foundation.session.forgotten_keys import MEMORY_BYTES as FORGOTTEN_MEMORY_BYTES
from cluster.foundation.session.forgotten_keys import ForgottenKeys, StoredForgottenKeys

CHANNELS_KEPT_MAX = 4096
"""The size of the cache of channel checksums."""

ANSWERS_BYTES_MAX = 16 * 1024 * 1024
"""The limit on a document's stored replies, enforced after each entry. The largest checkpoint must fit into one peer frame."""

ANSWER_BYTES = 32
"""The checkpoint overhead of one reply, excluding its body. It counts toward the limit from log semantics version 3, because
one session can leave a thousand short replies.
"""

ANSWERS_FREED = 1 / 16
"""The fraction of the limit that one eviction frees, from version 3. Eviction is batched because it scans all sessions."""

SESSION_MEMORY_BYTES = 512
"""The memory of a session that has written since the last checkpoint, excluding its replies."""

RESTED_MEMORY_BYTES = 192
"""The memory of a session that is held in encoded form."""

LEAVING_AT_ONCE = 256
"""How many eviction candidates are fetched per batch. To find its first entries, a dict must skip all deleted ones."""

_FINGERPRINT = struct.Struct(">II")


class SessionDecision(enum.Enum):
    """The session table's decision on a command: execute it, return a stored reply, or reject it."""

    RUN = "run"
    REPEAT = "repeat"
    REUSED = "reused"
    GAP = "gap"
    UNKNOWN = "unknown"
    FORGOTTEN = "forgotten"
    """The idempotency key was used before, and its reply has been evicted."""
    FULL = "full"
    """The document has reached its limit of idempotency keys."""
    INVALID = "invalid"


class Answer(Struct, frozen=True, array_like=True, gc=False):
    """A reply that the session table stores in order to answer retries.

    code, body: the command's outcome.
    epoch, index: the document's position after the command.
    digest: the command's checksum. It is empty if the payload was converted to canonical form by a different version of the
    code than the document runs.
    """

    sequence: int
    digest: bytes
    code: int
    body: bytes
    epoch: int
    index: int


class StoredSession(Struct, frozen=True, array_like=True):
    """One client session, as stored in a document's checkpoint."""

    session: bytes
    last: int
    answers: list[Answer]


class StoredTable(Struct, frozen=True, array_like=True):
    """A document's session table, as stored in its checkpoint.

    sessions: ordered from least to most recently used.
    keys: the evicted idempotency keys.
    """

    forgotten_before_ms: int = 0
    sessions: list[StoredSession] = []
    keys: StoredForgottenKeys | None = None


class _Session:
    """The in-memory state of one session in a document's session table.

    last: the highest sequence number that has executed.
    answers: the replies to the most recent sequence numbers, oldest first.
    """

    __slots__ = ("answers", "id", "last")

    def __init__(self, id: bytes, last: int, answers: list[Answer]) -> None:
        self.id = id
        self.last = last
        self.answers = answers

    def encode(self) -> bytes:
        """Encode the session as a `StoredSession`."""
        return _encode((self.id, self.last, self.answers))


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(StoredSession).decode


def _decode_session(encoded: bytes) -> _Session:
    stored = _decode(encoded)
    return _Session(stored.session, stored.last, stored.answers)


def payload_digest(kind: int, channel: str, payload: bytes) -> bytes:
    """Fingerprint a command's kind, channel and canonical payload. A retry must have the same fingerprint.

    A checksum and the length suffice: a session belongs to one principal, so the check only protects a client from its own
    bugs. It must also be cheap, because every replica computes it for every command.
    """
    return _FINGERPRINT.pack(crc32(payload, _channel_checksum(kind, channel)), len(payload))


def payload_digests(kinds: Iterable[int], channels: Iterable[str], payloads: list[bytes]) -> list[bytes]:
    """Compute `payload_digest` for a batch of commands, at a third of the cost."""
    checksums = map(crc32, payloads, map(_channel_checksum, kinds, channels))
    return list(map(_FINGERPRINT.pack, checksums, map(len, payloads)))


@lru_cache(CHANNELS_KEPT_MAX)
def _channel_checksum(kind: int, channel: str) -> int:
    return crc32(channel.encode(), kind)


def created_ms(session: bytes) -> int:
    """The creation time of a session ID, by the client's clock."""
    return int.from_bytes(session[:6], "big")


def _bytes_of(answers: Iterable[Answer]) -> int:
    return sum([len(answer.body) for answer in answers])


_RUN: tuple[SessionDecision, Answer | None, int] = (SessionDecision.RUN, None, 0)


class SessionTable:
    """The deduplication table of one document: its client sessions and their stored replies, in LRU order.

    forgotten_keys: the evicted idempotency keys, or None until the first is evicted.
    now_ms: the time of the entry being applied, or 0 if the entry's log version (`SEMANTICS`) does not retain evicted keys.
    answers, answers_bytes: the number of stored replies, and the total size of their bodies.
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
        self.forgotten_before_ms = 0
        self.forgotten_keys: ForgottenKeys | None = None
        self.now_ms = 0
        self.answers = 0
        self.answers_bytes = 0

        self._keys: dict[bytes, None] = {}
        """The sessions that are idempotency keys, oldest first. Each is used only once."""
        self._rested: dict[bytes, bytes] = {}
        """The sessions that have not written since the last checkpoint, in their checkpoint encoding."""
        self._sessions: dict[bytes, _Session] = {}
        """The decoded sessions. All were used more recently than those in `_rested`."""
        self._newest: _Session | None = None
        """The session that wrote most recently, which is the last one in `_sessions`."""
        self._leaving: list[bytes] = NO_ITEMS
        """Eviction candidates: the oldest sessions of `_rested`, in reverse order. Some may have written since."""

        if stored:
            self.forgotten_before_ms = stored.forgotten_before_ms
            if stored.keys:
                self.forgotten_keys = ForgottenKeys(stored.keys)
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

    def judge(self, session: bytes, sequence: int, digest: bytes) -> tuple[SessionDecision, Answer | None, int]:
        """Return the decision on a command, the stored reply if it is a duplicate, and the expected sequence number.

        Does not modify the table. A command without a session always executes.
        """
        state = self._sessions.get(session)
        if state is None and (rested := self._rested.get(session)) is not None:
            state = _decode_session(rested)
        if state is not None and sequence == state.last + 1 > 1:  # fast path for almost every command
            return _RUN

        if not session:
            return _RUN
        if sequence < 0:
            return SessionDecision.INVALID, None, 0
        if state is None:
            if sequence > 0 and created_ms(session) <= self.forgotten_before_ms:
                return SessionDecision.UNKNOWN, None, 0
            if sequence > 1:
                return SessionDecision.GAP, None, 1
            if self.forgotten_keys is not None and not sequence:
                if session in self.forgotten_keys:
                    return SessionDecision.FORGOTTEN, None, 0
                if self.forgotten_keys.full(session, self.now_ms):
                    return SessionDecision.FULL, None, 0
            return _RUN

        expected = state.last + 1
        offset = sequence - state.answers[0].sequence if state.answers else -1
        if 0 <= offset < len(state.answers):
            answer = state.answers[offset]
            if answer.digest != digest:
                return SessionDecision.REUSED, answer, expected
            return SessionDecision.REPEAT, answer, expected
        if sequence > 0 and state.last == 0:
            return SessionDecision.REUSED, None, expected  # an idempotency key has no later numbers
        if sequence > expected:
            return SessionDecision.GAP, None, expected
        if sequence or state.last:
            return SessionDecision.UNKNOWN, None, expected
        return SessionDecision.FORGOTTEN, None, expected

    def record(self, session: bytes, acked_through: int, answer: Answer, window: int, sessions_max: int, keys_max: int) -> None:
        """Store the reply to an executed command, and drop the replies that the client has acknowledged.

        window: how many replies are kept per session. A retry of an older write gets OutcomeUnknown.
        sessions_max, keys_max: how many sessions are kept, and how many of them may be idempotency keys. Above either limit,
            the least recently used one is evicted.
        """
        if not session:
            return

        state = self._newest
        if state is None or state.id != session:
            state = self._use(session, sessions_max)
        assert answer.sequence == state.last + 1 or not answer.sequence, "only the next sequence runs"

        answers = state.answers
        while answers and (answers[0].sequence <= acked_through or len(answers) >= window):
            self.answers -= 1
            self.answers_bytes -= len(answers.pop(0).body)

        state.last = answer.sequence
        answers.append(answer)
        self.answers += 1
        self.answers_bytes += len(answer.body)
        if not answer.sequence:
            self._keys[session] = None
            if len(self._keys) > keys_max:
                self._drop(next(iter(self._keys)))

    def limit_answers(self, *, bodies_alone: bool = False) -> None:
        """Evict replies above ANSWERS_BYTES_MAX, from the least recently used sessions first. Sequence numbers and keys stay.

        bodies_alone: count only the reply bodies, as log semantics versions 1 and 2 do.
        """
        if bodies_alone:
            if self.answers_bytes > ANSWERS_BYTES_MAX:
                self._drop_answers(ANSWERS_BYTES_MAX, 0)
        elif self.answers_bytes + ANSWER_BYTES * self.answers > ANSWERS_BYTES_MAX:
            self._drop_answers(ANSWERS_BYTES_MAX - int(ANSWERS_BYTES_MAX * ANSWERS_FREED), ANSWER_BYTES)

    def forget_answers(self) -> None:
        """Drop all replies. Sequence numbers and keys stay, so no command executes twice."""
        self._drop_answers(-1, 0)

    def _drop_answers(self, bytes_max: int, each: int) -> None:
        """Evict the oldest replies until the rest fit into `bytes_max`. `each` is the overhead per reply."""
        for session, rested in self._rested.items():
            state = _decode_session(rested)
            if state.answers:
                self._drop_answers_of(state, bytes_max, each)
                self._rested[session] = state.encode()
            if self.answers_bytes + each * self.answers <= bytes_max:
                return
        for state in self._sessions.values():
            self._drop_answers_of(state, bytes_max, each)
            if self.answers_bytes + each * self.answers <= bytes_max:
                return

    def _drop_answers_of(self, state: _Session, bytes_max: int, each: int) -> None:
        while state.answers and self.answers_bytes + each * self.answers > bytes_max:
            self.answers -= 1
            self.answers_bytes -= len(state.answers.pop(0).body)

    def _use(self, session: bytes, sessions_max: int) -> _Session:
        """Mark a session as the most recently used, and evict others if the table is full."""
        state = self._sessions.pop(session, None)
        if state is None:
            rested = self._rested.pop(session, None)
            state = _Session(session, 0, []) if rested is None else _decode_session(rested)
        while len(self) >= sessions_max:
            self._drop_oldest()
        self._sessions[session] = state
        self._newest = state
        return state

    def _drop_oldest(self) -> None:
        """Evict the least recently used session."""
        oldest = b""
        while oldest not in self._rested:
            if not self._leaving:
                if not self._rested:
                    self._rest()
                self._leaving = list(islice(self._rested, LEAVING_AT_ONCE))[::-1]
            oldest = self._leaving.pop()
        self._drop(oldest)

    def _drop(self, session: bytes) -> None:
        """Evict a session or idempotency key."""
        rested = self._rested.pop(session, None)
        victim = self._sessions.pop(session) if rested is None else _decode_session(rested)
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
        """Encode all decoded sessions and move them to `_rested`."""
        for session, state in self._sessions.items():
            self._rested[session] = state.encode()
        self._sessions.clear()
        self._newest = None
        self._leaving = NO_ITEMS

    def to_stored(self) -> StoredTable:
        """The table as stored in the checkpoint. The result is deterministic."""
        self._rest()
        keys = None
        if self.forgotten_keys is not None:
            keys = self.forgotten_keys.to_stored()
        return StoredTable(self.forgotten_before_ms, list(map(_decode, self._rested.values())), keys)

    def encodable(self) -> tuple[object, ...]:
        """A value that encodes to the same bytes as `to_stored()`. Without evicted keys, it has the format used before 0.2."""
        self._rest()
        table = (self.forgotten_before_ms, list(map(msgspec.Raw, self._rested.values())))
        if self.forgotten_keys is None:
            return table
        return (*table, self.forgotten_keys.to_stored())
