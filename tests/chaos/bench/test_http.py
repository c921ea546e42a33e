"""Tests that `moot bench http` compares equivalent operations in alternating runs."""

from __future__ import annotations

from chaos.bench.http import KEY, SOURCE, SPACE, _summary
from chaos.bench.load import payload
from cluster.v1 import documents_pb2 as wire
from tests.router.http_serving import Browser, MemoryBackend
from tests.router.serving import serving


async def test_a_call_and_a_request_set_the_same_word() -> None:
    word = payload()
    backend = MemoryBackend()
    backend.deploy(SPACE, SOURCE)
    backend.create(SPACE, KEY, "alice@acme")
    document, words = wire.Document(space=SPACE, key=KEY), []
    async with serving(backend) as caller:  # type: ignore[arg-type]
        for way in ("gRPC", "HTTP"):
            if way == "gRPC":
                await caller.unary("Send", wire.SendRequest(document=document, channel="put", payload=word), wire.SendResponse)
            else:
                assert (await Browser(caller.port, backend).post(f"/{SPACE}/{KEY}/put", word)).status == 204
            words.append((await caller.unary("Read", wire.ReadRequest(document=document), wire.ReadResponse)).view)
            await caller.unary(
                "Send", wire.SendRequest(document=document, channel="put", payload=b'{"value":""}'), wire.SendResponse
            )
    assert words == [word] * 2


def test_a_ratio_compares_runs_of_the_same_round() -> None:
    grpc = [(100.0, 10.0), (50.0, 20.0), (25.0, 40.0)]
    post = [(90.0, 15.0), (40.0, 30.0), (20.0, 60.0)]
    assert _summary(post, grpc) == {"per_s": 40, "cpu_us": 30, "ratio": 1.5}
    assert "ratio" not in _summary(grpc, grpc)
