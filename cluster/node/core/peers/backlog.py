"""The frames that wait for the window of one peer. Their flows take turns, so a small frame waits for no large one.

Invariant: a frame starts only after every earlier one that it must follow (`cluster.node.core.peers.flows`) has left.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator

from cluster.node.core.peers.compression import compress
from cluster.node.core.peers.flows import Flow
from cluster.node.core.peers.frames import pack_raft
from cluster.shard.messages.pieces import PieceItem


class _Waiting:
    """A frame in the backlog.

    number, offset: those of its next piece. The number is 0 until it is cut.
    followers: the frames that wait for it.
    awaited: the number of frames for which it waits.
    """

    __slots__ = ("awaited", "data", "flow", "followers", "is_compressed", "number", "offset")

    def __init__(self, flow: Flow, data: bytes) -> None:
        self.flow = flow
        self.data = data
        self.is_compressed = False
        self.number = 0
        self.offset = 0
        self.followers: list[_Waiting] = []
        self.awaited = 0


class Backlog:
    """The waiting frames of one peer.

    numbers: the source of the numbers of frames that are cut into pieces.
    size: the bytes that wait.
    """

    def __init__(self, numbers: Iterator[int]) -> None:
        self._numbers = numbers
        self.size = 0
        self._ready: deque[_Waiting] = deque()
        """The frames that wait for no other, in the order of their turns."""
        self._last: dict[Flow, _Waiting] = {}
        self._below: dict[Flow, dict[_Waiting, None]] = {}
        """For each flow, the frames of longer paths that were added after its own last frame."""

    def holds_up(self, flow: Flow) -> bool:
        """Whether a new frame of this flow must follow a waiting one."""
        return flow in self._below or any(flow[:length] in self._last for length in range(len(flow) + 1))

    def add(self, flow: Flow, data: bytes) -> None:
        """Queue a frame."""
        frame = _Waiting(flow, data)
        above = [flow[:length] for length in range(len(flow))]
        latest = [self._last[path] for path in (*above, flow) if path in self._last]
        for earlier in (*latest, *self._below.pop(flow, ())):
            earlier.followers.append(frame)
            frame.awaited += 1

        self._last[flow] = frame
        for path in above:
            self._below.setdefault(path, {})[frame] = None
        if not frame.awaited:
            self._ready.append(frame)
        self.size += len(data)

    def take(self, piece_bytes: int) -> list[bytes]:
        """Return the frames of the next flow's turn: about `piece_bytes` of small ones, or one piece of a large one."""
        assert self._ready, "the oldest frame waits for no other"
        taken: list[bytes] = []
        left_bytes = piece_bytes
        while True:
            frame = self._ready.popleft()
            if frame.number or len(frame.data) > piece_bytes:
                return taken + self._cut(frame, piece_bytes)
            taken.append(frame.data)
            self.size -= len(frame.data)
            left_bytes -= len(frame.data)
            if not self._release_followers(frame) or left_bytes <= 0:
                return taken
            self._ready.rotate()  # a follower gets the rest of the turn

    def _cut(self, frame: _Waiting, piece_bytes: int) -> list[bytes]:
        if not frame.number:
            frame.number = next(self._numbers)
            if (compressed := compress(frame.data)) is not None:  # the transport would not compress small pieces
                self.size -= len(frame.data) - len(compressed)
                frame.data = compressed
                frame.is_compressed = True

        data = frame.data[frame.offset : frame.offset + piece_bytes]
        piece = PieceItem(frame.number, frame.offset, len(frame.data), frame.is_compressed, data)
        frame.offset += len(data)
        self.size -= len(data)
        if frame.offset < len(frame.data):
            self._ready.append(frame)
        else:
            self._release_followers(frame)
        return pack_raft([piece])

    def _release_followers(self, frame: _Waiting) -> bool:
        """Forget a frame that has left. Returns whether another has become ready."""
        flow = frame.flow
        if self._last.get(flow) is frame:
            del self._last[flow]
        for path in [flow[:length] for length in range(len(flow))]:
            if frame in self._below.get(path, ()):
                del self._below[path][frame]
                if not self._below[path]:
                    del self._below[path]

        ready_before = len(self._ready)
        for follower in frame.followers:
            follower.awaited -= 1
            if not follower.awaited:
                self._ready.append(follower)
        return len(self._ready) > ready_before
