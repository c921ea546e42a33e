"""Clients that upload large files, attach them to `album` documents, read them, copy the albums, and remove some files.

Each file has its own client, which therefore always knows whether the file must be readable. It sends the chunks through the
real clients' window, but each to any gateway, so that they overtake each other. `chaos.checkers.files` checks the files on the
disks.
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
import math
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import msgspec

from chaos.checkers.observer import Observer
from chaos.checkers.violation import Violation
from chaos.plans.faults import SAFETY_MS
from chaos.sim.clients import UnaryCall
from cluster.documents.state.values.blob import BLOB_BYTES_MAX
from cluster.errors import FileGone, OutcomeUnknown, StorageError, UploadLost
from cluster.errors.not_ready import DocumentBusy
from cluster.foundation.http2.pipelining import each_of, pipelined
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import DocumentId, Principal
from cluster.shard.apply.forks import ForkOrder
from cluster.shard.model.document import DocumentCheckpoint, decode_record
from cluster.shard.storage.files import PART_BYTES, part_count

if TYPE_CHECKING:
    from chaos.sim.world import World

SPACE: Final = "album"
FILES: Final = 5
ALBUMS: Final = tuple((SPACE, f"wall{number}") for number in range(3))
SIZES: Final = (BLOB_BYTES_MAX + 1, 4 * BLOB_BYTES_MAX)
LARGE_SIZES: Final = (4 * BLOB_BYTES_MAX, 24 * BLOB_BYTES_MAX)
LARGE: Final = 0.1
"""Share of files with so many chunks that faults hit most of their uploads and copies."""
PAUSE_MS: Final = (0.0, SAFETY_MS / 5)
LOOKS: Final = 3
COPIED: Final = 0.3
TAKEN_DOWN: Final = 0.6
HASTY: Final = 0.5
"""Share of clients that attach their file without waiting for it to be durable."""
STREAMED: Final = 0.5
"""Share of uploads whose size is known only at their last chunk."""
LATE: Final = frozenset(("UNKNOWN_DOCUMENT", "UNKNOWN_SPACE", "UNKNOWN_BLOB"))
"""Errors from a partitioned leader that does not know the document yet."""
AGAIN_MS: Final = 20.0
PATIENCE_MS: Final = 5_000.0
"""How long one request to copy an album is retried."""
_WHO: Final = str(Principal("painter", "sim"))


class UploadWorkload(Observer):
    """A workload that uploads, reads, copies and removes large files, if the scenario enables it."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.needed = world.scenario.uploads
        self._source = world.streams.named("uploading")
        self._streaming = world.streams.named("streamed uploads")
        self._loop = world.new_loop()
        self._loop.handled = (UploadLost,)
        self._open = 0
        self.hashes: list[str] = []
        """The hashes of all uploaded files."""

    def begin(self) -> None:
        for number in range(FILES):
            self._open += 1
            sizes = LARGE_SIZES if self._source.random() < LARGE else SIZES
            data = hashlib.shake_128(b"%d" % number).digest(self._source.randint(*sizes))
            self.hashes.append(hashlib.sha256(data).hexdigest())
            _, key = ALBUMS[number % len(ALBUMS)]
            self._later(partial(self._upload, key, f"picture{number}", data))

    def unfinished(self) -> list[str]:
        """Files whose clients have not finished."""
        return [f"{self._open} uploads are in flight"] if self._open else []

    def _later(self, step: Callable[[], None]) -> None:
        self.world.pause_task(self._source.uniform(*PAUSE_MS), step)

    def _ask(self, operation: Operation, then: Callable[[Reply], None], lost: Callable[[], None]) -> None:
        """Retry an operation until it gets a response. lost: called if the cluster has lost the upload."""

        def start() -> None:
            UnaryCall(self.world, self._source, msgspec.structs.replace(operation), answered).start()

        def answered(reply: Reply) -> None:
            failure = reply.failure
            if failure is None:
                then(reply)
            elif failure.reason == UploadLost.reason:
                lost()
            elif failure.reason in LATE:
                self.world.after(AGAIN_MS, "call", start)
            else:
                what = f"{Kind(operation.kind).name} of {operation.key} {operation.channel}"
                raise Violation("files", f"{what} was rejected: {failure.reason} {failure.message}")

        start()

    def _operation(self, kind: Kind, key: str, channel: str, payload: bytes = b"") -> Operation:
        identity = self._source.randbytes(16) if kind is Kind.SEND else b""
        return Operation(0, kind.value, SPACE, key, _WHO, channel, payload, identity)

    def _upload(self, key: str, name: str, data: bytes) -> None:
        """Upload a file, from the beginning, and attach it."""

        async def upload() -> None:
            while True:
                with suppress(UploadLost):
                    named = await self._attempt(key, data)
                    break
            self._hang(key, name, data, named)

        self._loop.begin(upload())

    async def _attempt(self, key: str, data: bytes) -> dict[str, Any]:
        """Send a file's chunks, and return its reference. Raises UploadLost."""
        upload = self._source.randbytes(16).hex()
        streamed = self._streaming.random() < STREAMED

        async def bring(offset: int) -> None:
            part = data[offset : offset + PART_BYTES] if offset >= 0 else b""
            operation = self._operation(Kind.UPLOAD, key, upload, part)
            operation.size = min(len(data), max(offset, 0) + PART_BYTES + 1) if streamed else len(data)
            operation.offset = offset
            is_taken: asyncio.Future[bool] = self._loop.create_future()
            self._ask(operation, lambda reply: _settle(is_taken, True), lambda: _settle(is_taken, False))
            if not await is_taken:
                raise UploadLost

        await bring(-1)
        async for _ in pipelined(bring, each_of(range(0, len(data), PART_BYTES)), PART_BYTES, math.inf):
            pass
        if self._source.random() >= HASTY:
            await bring(len(data))
        return {"hash": hashlib.sha256(data).hexdigest(), "size": len(data), "upload": upload, "media_type": "image/png"}

    def _hang(self, key: str, name: str, data: bytes, named: dict[str, Any]) -> None:
        def hung(reply: Reply) -> None:
            self.world.marks["files_hung"] += 1
            copies = self._source.random() < COPIED
            then = partial(self._copy, key, name, data) if copies else partial(self._end, key, name)
            self._look(key, name, data, LOOKS, then)

        payload = msgspec.json.encode({"name": name, "picture": named})
        self._ask(self._operation(Kind.SEND, key, "hang", payload), hung, partial(self._upload, key, name, data))

    def _look(self, key: str, name: str, data: bytes, times: int, then: Callable[[], None]) -> None:
        """Read chunks of the file, which must exist until it is removed."""
        hash, number = hashlib.sha256(data).hexdigest(), self._source.randrange(part_count(len(data)))

        def seen(reply: Reply) -> None:
            part = base64.b64decode(msgspec.json.decode(reply.payload)["data"])
            if part != data[number * PART_BYTES : (number + 1) * PART_BYTES]:
                raise Violation("files", f"part {number} of {name} differs from its upload")
            self._later(partial(self._look, key, name, data, times - 1, then) if times > 1 else then)

        self._ask(self._operation(Kind.READ, key, f"{hash}/{number + 1}"), seen, _never)

    def _copy(self, key: str, name: str, data: bytes) -> None:
        """Fork the album, and read the file from the fork."""
        record = self._record(key)
        if record is None or not record.runs or hashlib.sha256(data).hexdigest().encode() not in record.state:
            self.world.after(AGAIN_MS, "call", self._copy, key, name, data)
            return
        copy = f"{name}-copy"
        order = ForkOrder(f"{SPACE}/{key}", (record.epoch, record.index), "", record.code_hash.hex(), record.state)
        operation = self._operation(Kind.FORK, copy, "", msgspec.json.encode(order))
        operation.principal = "operator@moot"

        def ask() -> None:
            UnaryCall(self.world, self._source, operation, answered, patience_ms=PATIENCE_MS).start()

        def answered(reply: Reply) -> None:
            reason = "" if reply.failure is None else reply.failure.reason
            if reason == OutcomeUnknown.reason and len(self.world.running()) == len(self.world.nodes):
                ask()
            elif reason in (FileGone.reason, OutcomeUnknown.reason):
                # Another picture was removed in the meantime. The cluster cannot confirm that its file is gone while a node
                # that may have it is lost or faulty. If the album still references a lost file, this retries indefinitely.
                self.world.after(AGAIN_MS, "call", self._copy, key, name, data)
            elif reply.failure is not None and reason != "DOCUMENT_EXISTS":
                raise Violation("files", f"{key} was not copied: {reason} {reply.failure.message}")
            else:
                self.world.marks["files_copied"] += 1
                self._look(copy, name, data, 1, partial(self._end, key, name))

        ask()

    def _record(self, key: str) -> DocumentCheckpoint | None:
        """The album's checkpoint at its leader."""
        for node in self.world.running():
            replica = node.core.replicas.get(node.core.routing.shard_of(SPACE, key))
            if replica is not None and replica.serves:
                with suppress(DocumentBusy, StorageError):  # a later attempt or the next leader can read it
                    body = replica.cache.record(DocumentId(SPACE, key))
                    return None if body is None else decode_record(body)
        return None

    def _end(self, key: str, name: str) -> None:
        def ended(reply: Reply | None = None) -> None:
            self._open -= 1

        if self._source.random() < TAKEN_DOWN:
            payload = msgspec.json.encode({"name": name})
            self._ask(self._operation(Kind.SEND, key, "take_down", payload), ended, _never)
        else:
            ended()


def _settle(future: asyncio.Future[bool], result: bool) -> None:
    if not future.cancelled():
        future.set_result(result)


def _never() -> None:
    raise AssertionError("only uploads can be lost")
