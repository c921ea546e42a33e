"""Runs commands on a new system shard."""

from __future__ import annotations

import base64

import msgspec

from cluster.documents.runtime import Code, Invocation
from cluster.ids import DocumentId, Principal
from cluster.shard.system.program import OPERATOR, SystemInstance, SystemProgram
from tests.node.core.tally import TallyLoader

SYSTEM = DocumentId("system", "cluster")


def code(bundle: bytes) -> str:
    return base64.b64encode(bundle).decode()


def fresh() -> tuple[SystemProgram, SystemInstance]:
    program = SystemProgram(TallyLoader(), {})
    return program, program.new(SYSTEM)


def run(program: SystemProgram, instance: SystemInstance, channel: str, who: Principal = OPERATOR, **fields: object) -> Code:
    payload = program.check(channel, msgspec.json.encode(fields))
    return instance.run(Invocation(channel, payload, who, 5, bytes(32), 1)).code
