"""Counts the round trips of HTTP uploads and downloads at a gateway that is far from the leader."""

import asyncio

import pytest

from chaos.sim.bare_admin import run_command
from cluster.errors import Unavailable, UploadLost
from cluster.foundation.http2.server.request_budget import RequestBudget
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Consistency, Kind, Reply
from cluster.ids import DocumentId
from cluster.router.http.files import HttpFiles
from cluster.router.http.upload_body import UploadBody
from cluster.router.sessions.transfers import WINDOWS_BYTES_MAX
from cluster.shard.storage.files import PART_BYTES

ROUND_TRIP_S = 0.1
DOCUMENT = DocumentId("album", "wall")
FILE = b"".join(bytes([number]) * PART_BYTES for number in range(32))


class Gateway:
    """The file handlers of a gateway, and their leader. late: the offset of a chunk that later ones overtake once."""

    def __init__(self, late=None):
        self.files, self.late = HttpFiles(self, RequestBudget()), late
        self.stored, self.flying, self.flying_max = bytearray(), 0, 0

    async def run(self, operation, remaining_ms):
        is_upload = operation.kind == Kind.UPLOAD
        if is_upload and operation.offset == self.late:
            self.late = None
            await asyncio.sleep(ROUND_TRIP_S)
        self.flying += 1
        self.flying_max = max(self.flying_max, self.flying)
        await asyncio.sleep(ROUND_TRIP_S)
        self.flying -= 1
        if not is_upload:
            return Reply(0, payload=bytes([(int(operation.channel.split("/")[1]) - 1) % 256]) * PART_BYTES)
        if operation.offset > len(self.stored):
            return failure_of(UploadLost())
        if operation.offset == len(self.stored):
            self.stored += operation.payload
        return Reply(0, payload=b"{}")

    async def upload(self, anonymous_client=None):
        async def receive():
            return {"type": "http.request", "body": FILE}

        await self.files.take(DOCUMENT, "ann@acme", {}, UploadBody({}, receive), anonymous_client)
        return self.stored

    async def download(self, anonymous_client=None, size=None):
        body = bytearray()

        async def send(message):
            body.extend(b"" if size else message.get("body", b""))

        await self.files.send(DOCUMENT, "hash", (200, []), range(size or len(FILE)), send, anonymous_client)
        return body


def round_trips(transfer):
    passed_ms = []
    assert run_command(transfer, passed_ms.append) == FILE
    return round(sum(passed_ms) / 1000 / ROUND_TRIP_S)


@pytest.mark.parametrize(("transfer", "expected"), [(Gateway.upload, 6), (Gateway.download, 4)])
def test_only_an_authenticated_caller_gets_a_window(transfer, expected):
    assert round_trips(transfer(Gateway())) == expected
    assert round_trips(transfer(Gateway(), ("192.0.2.1", 1))) >= 32


def test_an_upload_survives_a_chunk_that_is_overtaken():
    assert 6 < round_trips(Gateway(late=5 * PART_BYTES).upload()) < 16


def test_all_transfers_share_one_limit():
    gateway = Gateway()

    async def download_all():
        await asyncio.gather(*[gateway.download(size=64 * PART_BYTES) for _ in range(8)])

    run_command(download_all(), lambda passed_ms: None)
    assert gateway.flying_max == WINDOWS_BYTES_MAX // PART_BYTES


def test_a_finished_transfer_returns_its_share():
    gateway = Gateway()
    for _ in range(16):
        run_command(gateway.download(size=1), lambda passed_ms: None)
    assert round_trips(gateway.download()) == 4


@pytest.mark.parametrize(("local_parts", "asked"), [(3, ["ANY"] * 3), (1, ["ANY", "ANY", "LINEARIZABLE", "LINEARIZABLE"])])
def test_a_download_uses_the_local_replica_until_it_fails_once(local_parts, asked):
    class LaggingGateway(Gateway):
        async def run(self, operation, remaining_ms):
            seen.append(Consistency(operation.consistency).name)
            if seen[-1] == "ANY" and len(seen) > local_parts:
                return failure_of(Unavailable("the replica is behind"))
            return await super().run(operation, remaining_ms)

    seen = []
    run_command(LaggingGateway().download(("192.0.2.1", 1), size=3 * PART_BYTES), lambda passed_ms: None)
    assert seen == asked


def test_an_upload_over_a_thin_link_sends_one_chunk_at_a_time():
    class ThinGateway(Gateway):
        async def run(self, operation, remaining_ms):
            chunks.append(operation)
            peaks.append(len(chunks))
            await asyncio.sleep(len(operation.payload) / PART_BYTES)
            chunks.remove(operation)
            return await super().run(operation, remaining_ms)

    async def upload_later():
        await asyncio.sleep(1000)
        await ThinGateway().upload()

    chunks = []
    peaks = []
    run_command(upload_later(), lambda passed_ms: None)
    assert max(peaks) == 1
