"""Tests for AdminService, health checks and reflection, which share the client port."""

from __future__ import annotations

import asyncio
import base64
from typing import Any

import grpc
import pytest
from grpc_health.v1 import health_pb2
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc

from cluster.errors import Unavailable, UnknownSpace
from cluster.router.grpc.admin import PIECE, _from_large_dict, from_dict, to_dict
from cluster.router.server import Gateway
from cluster.shard.apply import imports
from cluster.shard.system.program import BUNDLE_BYTES_MAX
from cluster.v1 import admin_pb2
from cluster.v1 import documents_pb2 as wire
from tests.router.echo_backend import EchoBackend
from tests.router.serving import ADMIN, ALICE, Caller, error_of, info_of, serving

METHODS = [method.name for method in admin_pb2.DESCRIPTOR.services_by_name["AdminService"].methods]


@pytest.mark.parametrize("method", METHODS)
async def test_every_method_of_the_proto_file_reaches_the_backend_by_its_name(method: str) -> None:
    descriptor = admin_pb2.DESCRIPTOR.services_by_name["AdminService"].methods_by_name[method]
    request = getattr(admin_pb2, descriptor.input_type.name)()
    if "space" in descriptor.input_type.fields_by_name:
        request.space = "text"
    if "document" in descriptor.input_type.fields_by_name:
        request.document.CopyFrom(wire.Document(space="text", key="a"))
    async with serving() as caller:
        await caller.unary(method, request, getattr(admin_pb2, descriptor.output_type.name), service=ADMIN)
        ((name, fields),) = caller.backend.admin_calls
    assert name == method
    assert set(fields) == set(descriptor.input_type.fields_by_name)


@pytest.mark.slow
async def test_only_a_recovery_may_send_the_log_entry_of_the_largest_import() -> None:
    entry = base64.b64encode(bytes(imports.STATE_BYTES_MAX))
    async with serving() as caller:
        request = admin_pb2.AppendArchivedRequest(payloads=[entry])
        await caller.unary("AppendArchived", request, admin_pb2.AppendArchivedResponse, service=ADMIN)
        error = await caller.refusal("InstallCode", admin_pb2.InstallCodeRequest(part=entry), service=ADMIN)
        assert [len(fields["payloads"][0]) for _, fields in caller.backend.admin_calls] == [len(entry)]
    assert info_of(error).reason == "TOO_LARGE"


async def test_a_recovery_may_send_a_checkpoint_that_is_larger_than_the_largest_state() -> None:
    body = bytes(imports.STATE_BYTES_MAX + 1024 * 1024)  # a checkpoint also holds sessions
    async with serving() as caller:
        request = admin_pb2.InstallArchivedRequest(records=[{"name": b"a", "body": body}])
        await caller.unary("InstallArchived", request, admin_pb2.InstallArchivedResponse, service=ADMIN)
        assert [len(fields["records"][0]["body"]) for _, fields in caller.backend.admin_calls] == [len(body)]


async def test_a_caller_can_name_the_node_that_is_to_answer() -> None:
    request, metadata = admin_pb2.GetStatusRequest(), (*ALICE, ("moot-node", "n2"))
    async with serving() as caller:
        caller.backend.admin_answers["GetStatus"] = {"node_id": "n1"}
        caller.backend.admin_answers["n2", "GetStatus"] = {"node_id": "n2"}
        answer = await caller.unary("GetStatus", request, admin_pb2.GetStatusResponse, service=ADMIN)
        other = await caller.unary("GetStatus", request, admin_pb2.GetStatusResponse, service=ADMIN, metadata=metadata)
    assert (answer.node_id, other.node_id) == ("n1", "n2")


async def test_a_request_is_a_dict_with_plain_values() -> None:
    request = admin_pb2.DeploySpaceRequest(
        space="text",
        bundle=b"\x00\xff",
        files=[admin_pb2.BundleFile(path="a.py", content=b"pass")],
        settings={"steps_max": "10"},
    )
    async with serving() as caller:
        await caller.unary("DeploySpace", request, admin_pb2.DeploySpaceResponse, service=ADMIN)
        assert caller.backend.admin_calls == [
            (
                "DeploySpace",
                {
                    "space": "text",
                    "bundle": b"\x00\xff",
                    "files": [{"path": "a.py", "content": b"pass"}],
                    "check_only": False,
                    "force": False,
                    "settings": {"steps_max": "10"},
                    "plan": None,
                    "drop_fields": False,
                    "hosts": [],
                    "as_stored": False,
                    "restamp": False,
                    "deployed_with": [],
                    "precedes_deployment": False,
                    "consent": "",
                    "batch": "",
                },
            )
        ]


async def test_a_response_is_the_message_that_the_dict_describes() -> None:
    answer: dict[str, Any] = {
        "hash": 2**32 - 1,
        "shard": {
            "shard_id": 3,
            "leader": "n1",
            "replicas": [
                {"replica_id": 7, "node_id": "n1", "role": "REPLICA_ROLE_LEADER", "match_index": 2**40},
                {"replica_id": 8, "node_id": "n2", "role": 2},
            ],
        },
        "leader_gateway_address": None,
    }
    async with serving() as caller:
        caller.backend.admin_answers["Where"] = answer
        request = admin_pb2.WhereRequest(document=wire.Document(space="text", key="a"))
        response = await caller.unary("Where", request, admin_pb2.WhereResponse, service=ADMIN)
    assert response.hash == 2**32 - 1
    assert [replica.role for replica in response.shard.replicas] == [
        admin_pb2.REPLICA_ROLE_LEADER,
        admin_pb2.REPLICA_ROLE_VOTER,
    ]
    assert response.shard.replicas[0].match_index == 2**40


def test_an_unset_message_or_optional_field_is_none_and_comes_back_unset() -> None:
    assert to_dict(admin_pb2.WhereRequest()) == {"document": None}
    assert to_dict(admin_pb2.CheckpointRequest()) == {"shard_id": None}
    assert to_dict(admin_pb2.CheckpointRequest(shard_id=0)) == {"shard_id": 0}
    for request in (admin_pb2.CheckpointRequest(), admin_pb2.CheckpointRequest(shard_id=0)):
        assert from_dict(admin_pb2.CheckpointRequest, to_dict(request)) == request


def test_a_message_round_trips_through_a_dict() -> None:
    history = admin_pb2.ReadHistoryResponse(
        commands=[
            admin_pb2.HistoryCommand(
                position=wire.Position(epoch=1, index=2), kind=admin_pb2.COMMAND_KIND_MESSAGE, payload=b"{}", time_ms=2**42
            )
        ],
        earliest_index=1,
    )
    assert to_dict(history)["commands"][0]["kind"] == "COMMAND_KIND_MESSAGE"
    assert from_dict(admin_pb2.ReadHistoryResponse, to_dict(history)) == history


async def test_a_response_with_thousands_of_rows_is_complete_and_yields_to_the_event_loop() -> None:
    rows = [{"shard_id": shard, "replicas": [{"node_id": "n1"}], "split": None} for shard in range(2 * PIECE + 1)]
    fields = {"shards": rows, "shard_map_version": 7}
    converting = asyncio.create_task(_from_large_dict(admin_pb2.ListShardsResponse, fields))
    await asyncio.sleep(0)
    assert not converting.done()
    assert await converting == from_dict(admin_pb2.ListShardsResponse, fields)


async def test_a_response_that_violates_the_proto_file_is_an_internal_error_reported_by_id(caller: Caller) -> None:
    caller.backend.admin_answers["GetStatus"] = {"surprise": 1}
    error = await caller.refusal("GetStatus", b"", service=ADMIN)
    assert error.code() is grpc.StatusCode.INTERNAL
    assert "error_id" in info_of(error).metadata


async def test_an_error_of_the_backend_keeps_its_reason(caller: Caller) -> None:
    caller.backend.admin_answers["GetSpace"] = UnknownSpace("no space 'x'")
    error = await caller.refusal("GetSpace", admin_pb2.GetSpaceRequest(space="x"), service=ADMIN)
    assert error.code() is grpc.StatusCode.NOT_FOUND
    assert info_of(error).reason == "UNKNOWN_SPACE"


async def test_bad_names_are_refused_before_the_backend_sees_them(caller: Caller) -> None:
    request = admin_pb2.WhereRequest(document=wire.Document(space="Text", key="a"))
    error = await caller.refusal("Where", request, service=ADMIN)
    assert info_of(error).reason == "INVALID_NAME"
    assert caller.backend.admin_calls == []


async def health(caller: Caller, service: str = "") -> int:
    stub = caller.channel.unary_unary(
        "/grpc.health.v1.Health/Check",
        request_serializer=health_pb2.HealthCheckRequest.SerializeToString,
        response_deserializer=health_pb2.HealthCheckResponse.FromString,
    )
    response: health_pb2.HealthCheckResponse = await stub(health_pb2.HealthCheckRequest(service=service))
    return int(response.status)


@pytest.mark.parametrize("service", ["", "cluster.v1.DocumentService", ADMIN])
async def test_health_reflects_the_backend_and_needs_no_principal(caller: Caller, service: str) -> None:
    assert await health(caller, service) == health_pb2.HealthCheckResponse.SERVING
    caller.backend.ready = False
    assert await health(caller, service) == health_pb2.HealthCheckResponse.NOT_SERVING


async def test_health_of_an_unknown_service_is_not_found(caller: Caller) -> None:
    error = await error_of(health(caller, "nothing"))
    assert error.code() is grpc.StatusCode.NOT_FOUND


async def test_a_health_watch_reports_each_change(caller: Caller) -> None:
    call: Any = caller.channel.unary_stream(
        "/grpc.health.v1.Health/Watch",
        request_serializer=health_pb2.HealthCheckRequest.SerializeToString,
        response_deserializer=health_pb2.HealthCheckResponse.FromString,
    )(health_pb2.HealthCheckRequest())
    assert (await call.read()).status == health_pb2.HealthCheckResponse.SERVING
    caller.backend.ready = False
    assert (await asyncio.wait_for(call.read(), 10)).status == health_pb2.HealthCheckResponse.NOT_SERVING
    call.cancel()


async def test_reflection_names_the_public_services(caller: Caller) -> None:
    stub = reflection_pb2_grpc.ServerReflectionStub(caller.channel)
    call = stub.ServerReflectionInfo()
    await call.write(reflection_pb2.ServerReflectionRequest(list_services=""))
    response = await call.read()
    names = {service.name for service in response.list_services_response.service}
    await call.write(reflection_pb2.ServerReflectionRequest(file_containing_symbol="cluster.v1.DocumentService"))
    described = await call.read()
    await call.done_writing()
    assert {"cluster.v1.DocumentService", ADMIN, "grpc.health.v1.Health"} <= names
    assert described.file_descriptor_response.file_descriptor_proto


async def test_an_address_in_use_is_reported(caller: Caller) -> None:
    with pytest.raises(Unavailable):
        await Gateway(EchoBackend(), port=caller.port).start()


async def test_the_largest_bundle_fits_into_a_message_and_a_larger_one_is_rejected_permanently() -> None:
    backend = EchoBackend()
    backend.admin_answers["DeploySpace"] = {}
    async with serving(backend) as caller:

        async def deploy(size: int) -> None:
            request = admin_pb2.DeploySpaceRequest(space="x" * 63, bundle=bytes(size))
            await caller.unary("DeploySpace", request, admin_pb2.DeploySpaceResponse, service=ADMIN)

        await deploy(BUNDLE_BYTES_MAX)
        error = await error_of(deploy(2 * BUNDLE_BYTES_MAX))
    assert (info_of(error).reason, info_of(error).metadata["retryable"]) == ("TOO_LARGE", "false")
