"""Tests that a fork fails with "never deployed" only after the system shard has confirmed it."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from chaos.sim.admin_calls import call_admin
from cluster.documents.deploy import bundle
from cluster.errors import InvalidRequest, UnknownSpace
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import DocumentId
from cluster.router.grpc.admin import to_dict
from cluster.shard.model.document import decode_record
from tests.node.core.files.album import ALBUM, SOURCE, opened
from tests.node.core.world import Client


async def fork(client: Client, space: str, code: bytes, state: bytes = b"") -> Any:
    async def ask(operation: Operation, timeout_ms: float) -> Reply:
        client.world.reconnect()
        client.world.run(2_000)
        client.submit_all(operation := replace(operation, id=client.operation(Kind.READ, "copy").id))
        return client.reply_to(operation.id)

    request = {"document": {"space": space, "key": "copy"}, "source": "album/wall", "position": {"epoch": 1, "index": 1}}
    return to_dict(await call_admin(client.node.core, ask, None, "ForkDocument", code_hash=code, state=state, **request))


async def test_a_node_unaware_of_a_deployment_checks_before_rejecting() -> None:
    world, client = opened()
    client.result(Kind.SEND, "wall", "close", {}, **ALBUM)
    replica = world.leader("wall", "album").core.replicas[world.shard_of("wall", "album")]
    record = decode_record(replica.cache.record(DocumentId("album", "wall")))
    late = world.others(client.node)[0]
    world.cut_off(late.name)
    world.run(3_000)
    code = bundle.from_source(SOURCE + "\n# another one\n").encode()
    world.tell_system("deploy", {"space": "second", "bundle": msgspec.to_builtins(code)})
    assert late.core.metadata.find_space("second") is None
    made = await fork(world.client(late.name), "second", bundle.code_hash(code), record.state)
    assert made == {"position": {"epoch": 1, "index": 2}}


@pytest.mark.parametrize(("space", "error"), [("album", InvalidRequest), ("other", UnknownSpace)])
async def test_a_fork_with_code_that_was_never_deployed_is_rejected_permanently(space: str, error: type[Exception]) -> None:
    _, client = opened()
    with pytest.raises(error, match="deployed"):
        await fork(client, space, bytes(32))
