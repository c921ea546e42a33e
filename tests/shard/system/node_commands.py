"""Runs the system shard's commands for nodes."""

from __future__ import annotations

from typing import Any

from cluster.documents.runtime import Code
from cluster.ids import NodeId
from cluster.shard.map.map import bootstrap
from cluster.shard.system.program import SystemInstance, SystemProgram
from tests.shard.system.system_commands import code, fresh, run

MAP = bootstrap([NodeId("n1"), NodeId("n2"), NodeId("n3")], 2, 3)


def place(name: str, directory: str = "") -> dict[str, Any]:
    ports = {"peer_port": 7401, "gossip_port": 7402, "client_port": 7400}
    return {"do": "register", "node": name, "directory": directory, "host": "127.0.0.1", **ports}


def begun() -> tuple[SystemProgram, SystemInstance]:
    program, instance = fresh()
    listed = [place(name) for name in ("n1", "n2", "n3")]
    assert run(program, instance, "", shard_map=code(MAP.encode()), nodes=listed, replication_factor=3) is Code.OK
    return program, instance
