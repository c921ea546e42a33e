"""Tests for generic tools against a gateway: curl, h2load, a gRPC reflection client, and gRPC through a TLS proxy."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc
import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from grpc_reflection.v1alpha import reflection_pb2

from chaos.bench import h2load
from cluster.router.server import Gateway
from cluster.v1 import documents_pb2 as wire
from tests.foreign.commands import needs, run
from tests.node.transport.recorder import free_port
from tests.router.echo_backend import EchoBackend

A = wire.Document(space="text", key="a")
ALICE = (("moot-principal", "alice@acme"),)


@pytest.fixture
async def gateway() -> AsyncIterator[tuple[EchoBackend, int]]:
    backend = EchoBackend()
    serving = Gateway(backend)
    port = await serving.start()
    yield backend, port
    await serving.stop()


@needs("curl")
@pytest.mark.parametrize("version", ["--http1.1", "--http2", "--http2-prior-knowledge"])
async def test_curl_is_answered_in_every_version_of_http(gateway: tuple[EchoBackend, int], version: str) -> None:
    """The backend has no pages, so the answer is the typed one for that."""
    output = await run("curl", "--silent", version, "--write-out", " %{http_version}", f"http://127.0.0.1:{gateway[1]}/a/b/")
    assert '"reason"' in output
    assert output.endswith(" 2" if version == "--http2-prior-knowledge" else " 1.1")


@needs("h2load")
async def test_every_request_of_a_load_generator_takes_effect(gateway: tuple[EchoBackend, int]) -> None:
    backend, port = gateway
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
        create = channel.unary_unary("/cluster.v1.DocumentService/Create", None, None)
        await create(wire.CreateRequest(document=A).SerializeToString(), metadata=ALICE)
    send = wire.SendRequest(document=A, channel="echo", payload=b"1").SerializeToString()
    shape = h2load.Concurrency(4, 64)
    load = await asyncio.to_thread(
        h2load.run, port, "cluster.v1.DocumentService/Send", send, shape, 5_000, {"moot-principal": "alice@acme"}
    )
    assert (load.succeeded, load.failed) == (5_000, 0)
    assert backend.submitted == 5_001


async def test_a_client_without_the_proto_files_discovers_them_by_reflection(gateway: tuple[EchoBackend, int]) -> None:
    """What grpcurl does: ask which services there are, fetch their description, and make a call from it."""
    async with grpc.aio.insecure_channel(f"127.0.0.1:{gateway[1]}") as channel:
        asking = channel.stream_stream("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", None, None)
        call: Any = asking()  # type: ignore[call-arg]

        async def ask(**request: str) -> reflection_pb2.ServerReflectionResponse:
            await call.write(reflection_pb2.ServerReflectionRequest(**request).SerializeToString())
            return reflection_pb2.ServerReflectionResponse.FromString(await call.read())

        listed = [each.name for each in (await ask(list_services="*")).list_services_response.service]
        assert {"cluster.v1.DocumentService", "grpc.health.v1.Health", "grpc.reflection.v1.ServerReflection"} <= set(listed)
        files: dict[str, bytes] = {}
        for name in listed:
            for data in (await ask(file_containing_symbol=name)).file_descriptor_response.file_descriptor_proto:
                files[descriptor_pb2.FileDescriptorProto.FromString(data).name] = data
        pool = descriptor_pool.DescriptorPool()
        while files:  # a file comes after those that it imports
            for name, data in list(files.items()):
                if not set(descriptor_pb2.FileDescriptorProto.FromString(data).dependency) & files.keys():
                    pool.AddSerializedFile(files.pop(name))
        method = pool.FindServiceByName("cluster.v1.DocumentService").FindMethodByName("Create")
        request = message_factory.GetMessageClass(method.input_type)(document={"space": "text", "key": "new"})
        create = channel.unary_unary("/cluster.v1.DocumentService/Create", None, None)
        answer = message_factory.GetMessageClass(method.output_type).FromString(
            await create(request.SerializeToString(), metadata=ALICE)
        )
        assert answer.position.epoch == 1  # type: ignore[attr-defined]


NGINX = """
daemon off; worker_processes 1; pid {folder}/pid; error_log {folder}/error.log;
events {{}}
http {{
    access_log off;
    client_body_temp_path {folder}/body; proxy_temp_path {folder}/proxy; fastcgi_temp_path {folder}/fastcgi;
    uwsgi_temp_path {folder}/uwsgi; scgi_temp_path {folder}/scgi;
    server {{
        listen 127.0.0.1:{port} ssl http2;
        ssl_certificate {folder}/cert.pem; ssl_certificate_key {folder}/key.pem;
        location / {{ grpc_pass grpc://127.0.0.1:{gateway}; }}
    }}
}}
"""


@needs("nginx", "openssl")
async def test_grpc_passes_a_proxy_with_tls(gateway: tuple[EchoBackend, int], tmp_path: Path) -> None:
    port = free_port()
    asked = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2", "-subj", "/CN=localhost"]
    asked += ["-addext", "subjectAltName=DNS:localhost", "-keyout", f"{tmp_path}/key.pem", "-out", f"{tmp_path}/cert.pem"]
    await run(*asked)
    configuration = tmp_path / "nginx.conf"
    configuration.write_text(NGINX.format(folder=tmp_path, port=port, gateway=gateway[1]))
    proxy = await asyncio.create_subprocess_exec("nginx", "-c", str(configuration), "-p", str(tmp_path))
    try:
        credentials = grpc.ssl_channel_credentials((tmp_path / "cert.pem").read_bytes())
        async with grpc.aio.secure_channel(f"localhost:{port}", credentials) as channel:
            create = channel.unary_unary("/cluster.v1.DocumentService/Create", None, wire.CreateResponse.FromString)
            request = wire.CreateRequest(document=A, payload=b"{}").SerializeToString()
            created = await create(request, metadata=ALICE, wait_for_ready=True, timeout=30)
            assert created.position.index == 1
            watch = channel.unary_stream("/cluster.v1.DocumentService/Watch", None, wire.WatchResponse.FromString)
            watching = watch(wire.WatchRequest(document=A).SerializeToString(), metadata=ALICE)
            assert (await watching.read()).position.index == 1
            watching.cancel()
    finally:
        with contextlib.suppress(ProcessLookupError):
            proxy.terminate()
        await proxy.wait()
