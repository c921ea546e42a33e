"""Authenticated encryption (sealing) for gossip: only cluster nodes can read or create packets, and replays are dropped.

    sealed = version (u8)  key id (4 bytes)  nonce  ciphertext  tag (16 bytes)
    nonce  = process (5 random bytes)  time (7 bytes, big-endian, Unix microseconds)

AES-256-GCM also authenticates the version, the key ID, the cluster ID and, in a response, the nonce of its request. A response
is therefore accepted only for its own request.

Replays are detected by the timestamp in the nonce. It increases with every packet that a process seals, and the receiver
remembers the last TIMES_KEPT timestamps of each process. A packet from an unknown process is accepted only if its timestamp is
close to this node's clock and later than this node's start, so traffic recorded before a restart cannot be replayed after it. A
process that responds to a request becomes known regardless of its clock.

Invariants: no nonce is used twice with one key. `open` never raises, and unauthenticated data never affects replay state.
"""

from __future__ import annotations

import enum
import struct
from collections import Counter
from collections.abc import Callable
from hashlib import sha256
from heapq import heappop, heappush
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

VERSION: Final = 1
SKEW_US_MAX: Final = 60_000_000
"""The maximum clock skew for an unknown process, and the maximum delay of a packet from a known one."""
TIMES_KEPT: Final = 256
"""The size of the replay window per process. A packet that more packets than this have overtaken is dropped."""
SILENT_PROCESSES_MIN: Final = 64
"""The number of known processes at which inactive ones start to be evicted."""

_PREFIX = struct.Struct("<B4s")
_PROCESS_BYTES: Final = 5
_TIME_BYTES: Final = 7
_NONCE: Final = slice(_PREFIX.size, _PREFIX.size + _PROCESS_BYTES + _TIME_BYTES)
_TAG_BYTES: Final = 16


class DropReason(enum.StrEnum):
    """The reason why an encrypted gossip packet was dropped. The values are human-readable."""

    OTHER_KEY = "the packet is not encrypted with this cluster's key: the sender has different secrets, or none"
    FORMER_KEY = "the packet is encrypted with a key that has been rotated out"
    FORGED = "the packet was altered or belongs to another cluster"
    REPLAYED = "the packet is a replay, or was sent before this node started"
    WRONG_TIME = "the packet is stale, or the clocks differ by over a minute (`moot status` shows which is wrong)"

    @property
    def needs_attention(self) -> bool:
        """Whether to warn the operator.

        Two reasons are routine: packets in flight when a node starts look like replays, and nodes switch to a new key at
        slightly different times.
        """
        return self not in (DropReason.REPLAYED, DropReason.FORMER_KEY)


class GossipCipher:
    """One process's cipher for gossip packets, which provides authenticated encryption and replay protection.

    key: the 32-byte key that all nodes share.
    clock_us: returns the time in Unix microseconds, which may jump.
    entropy: returns the requested number of random bytes.
    """

    overhead: Final = _NONCE.stop + _TAG_BYTES
    """The number of bytes that sealing adds to a packet."""

    def __init__(self, key: bytes, cluster_id: str, *, clock_us: Callable[[], int], entropy: Callable[[int], bytes]) -> None:
        self.dropped: Counter[DropReason] = Counter()
        self._cluster_id = cluster_id
        self._former: set[bytes] = set()
        """The packet prefixes of earlier keys."""
        self._set_key(key)
        self._clock_us = clock_us
        self._entropy = entropy
        self._process = entropy(_PROCESS_BYTES)
        self._sealed_us = 0
        self._began_us = clock_us()
        self._heard: dict[bytes, _ReplayWindow] = {}
        self._forget_at = SILENT_PROCESSES_MIN

    def replace_key(self, key: bytes) -> None:
        """Switch to a new key. Packets sealed with the previous one are dropped from now on."""
        self._former.add(self._prefix)
        self._set_key(key)
        self._former.discard(self._prefix)

    def _set_key(self, key: bytes) -> None:
        self._cipher = AESGCM(key)
        self._prefix = _PREFIX.pack(VERSION, sha256(b"moot gossip key" + key).digest()[:4])
        self._context = self._prefix + self._cluster_id.encode() + b"\0"

    def seal(self, data: bytes, question: bytes = b"") -> bytes:
        """Encrypt a packet. For a response, `question` is the nonce of the request."""
        nonce = self._next_nonce()
        return self._prefix + nonce + self._cipher.encrypt(nonce, data, self._context + question)

    def open(self, sealed: bytes, question: bytes = b"") -> bytes | None:
        """Decrypt a packet, or count it as dropped and return None. For a response, `question` is the nonce of the request."""
        opened = self._open(sealed, question)
        if isinstance(opened, DropReason):
            self.dropped[opened] += 1
            return None
        return opened

    @staticmethod
    def nonce_of(sealed: bytes) -> bytes:
        """Return the nonce of a sealed request, to which its response is bound."""
        return sealed[_NONCE]

    def _open(self, sealed: bytes, question: bytes) -> bytes | DropReason:
        if len(sealed) < self.overhead or not sealed.startswith(self._prefix):
            return DropReason.FORMER_KEY if sealed[: _PREFIX.size] in self._former else DropReason.OTHER_KEY

        nonce = sealed[_NONCE]
        try:
            data = self._cipher.decrypt(nonce, sealed[_NONCE.stop :], self._context + question)
        except InvalidTag:
            return DropReason.FORGED

        process = nonce[:_PROCESS_BYTES]
        time_us = int.from_bytes(nonce[_PROCESS_BYTES:], "big")
        heard = self._heard.get(process)
        if heard is None:
            now_us = self._clock_us()
            self._began_us = min(self._began_us, now_us)  # the clock may have been ahead when this process started
            first_us = max(self._began_us, now_us - SKEW_US_MAX)
            if question:
                first_us = min(first_us, time_us)
            elif abs(time_us - now_us) > SKEW_US_MAX:
                return DropReason.WRONG_TIME
            elif time_us < first_us:
                return DropReason.REPLAYED  # leave the process unknown, so that its next response can make it known
            heard = self._heard[process] = _ReplayWindow(first_us)
            self._forget_silent()
        return data if heard.take(time_us) else DropReason.REPLAYED

    def _next_nonce(self) -> bytes:
        now_us = self._clock_us()
        if now_us < self._sealed_us - SKEW_US_MAX:  # the clock jumped back, so continue under a new process ID
            self._process = self._entropy(_PROCESS_BYTES)
            self._sealed_us = 0
        self._sealed_us = max(now_us, self._sealed_us + 1)
        return self._process + self._sealed_us.to_bytes(_TIME_BYTES, "big")

    def _forget_silent(self) -> None:
        """Evict processes whose packets are all too old to be replayed."""
        if len(self._heard) < self._forget_at:
            return
        oldest_us = self._clock_us() - SKEW_US_MAX
        self._heard = {process: heard for process, heard in self._heard.items() if heard.latest_us >= oldest_us}
        self._forget_at = max(SILENT_PROCESSES_MIN, 2 * len(self._heard))


class _ReplayWindow:
    """The replay window for gossip from one process. Timestamps before `first_us` are rejected."""

    __slots__ = ("_after_us", "_kept", "_order", "latest_us")

    def __init__(self, first_us: int) -> None:
        self.latest_us = first_us
        self._after_us = first_us - 1
        self._kept: set[int] = set()
        self._order: list[int] = []

    def take(self, time_us: int) -> bool:
        """Record a timestamp. Returns False if it was seen before or is older than the window."""
        if time_us <= self._after_us or time_us in self._kept:
            return False
        self._kept.add(time_us)
        heappush(self._order, time_us)
        self.latest_us = max(self.latest_us, time_us)
        self._after_us = max(self._after_us, self.latest_us - SKEW_US_MAX)
        if len(self._order) > TIMES_KEPT:
            self._after_us = max(self._after_us, self._order[0])
        while self._order[0] <= self._after_us:
            self._kept.discard(heappop(self._order))
        return True
