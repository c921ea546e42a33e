"""A system shard that manages credentials."""

from __future__ import annotations

import base64

import msgspec

from cluster.documents.runtime import Code, Invocation, Outcome
from cluster.foundation.access import Access
from cluster.ids import DocumentId, NodeId, Principal
from cluster.shard.map.map import bootstrap
from cluster.shard.system.program import OPERATOR, SystemInstance, SystemProgram
from tests.node.core.tally import TallyLoader

SYSTEM = DocumentId("system", "cluster")
KEY = "ab" * 32


class Cluster:
    """The system document of a cluster with node n1."""

    def __init__(self, *, secure: bool = True) -> None:
        self.program = SystemProgram(TallyLoader(), {})
        self.instance: SystemInstance = self.program.new(SYSTEM)
        self.now_ms = 1_000
        encoded = base64.b64encode(bootstrap([NodeId("n1")], 2, 1).encode()).decode()
        assert self.run("", shard_map=encoded, replication_factor=1).code is Code.OK
        assert self.join("n1", key=KEY if secure else "").code is Code.OK

    @property
    def access(self) -> Access:
        return self.instance.metadata.access

    def run(self, channel: str, who: Principal = OPERATOR, **fields: object) -> Outcome:
        payload = self.program.check(channel, msgspec.json.encode(fields))
        return self.instance.run(Invocation(channel, payload, who, self.now_ms, bytes(32), 1))

    def join(self, node: str, *, key: str = KEY, **fields: object) -> Outcome:
        number = int(node[1:])
        place = {"host": f"10.0.0.{number}", "peer_port": 7401, "gossip_port": 7402, "client_port": 7400}
        return self.run("join", **{"node": node, "directory": f"{number:02x}" * 16, "key": key, **place, **fields})

    def refusal(self, outcome: Outcome) -> str:
        assert outcome.code is Code.REFUSED
        name: str = msgspec.json.decode(outcome.answer)["name"]
        return name
