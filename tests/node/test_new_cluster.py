"""Tests that a new cluster has every feature of this release without `finish-upgrade`."""

from __future__ import annotations

from cluster.client import connect
from cluster.documents.deploy.bundle import from_source
from cluster.tools.rpc.consent import consenting
from tests.node.membership.founding import a_cluster

SOURCE = """
from moot import Command, Document, anyone, field, on

class Note(Document, version={version}):
    gate = anyone
    {name}: str = field.public(""{was})

    @on.message
    def write(self, ctx: Command, text: str) -> None:
        self.{name} = text
"""


async def test_rolling_back_a_rename_keeps_the_value(tmp_path):
    first = from_source(SOURCE.format(version=1, name="text", was=""))
    renamed = from_source(SOURCE.format(version=2, name="body", was=', was="text"'))
    async with (
        a_cluster(tmp_path) as (node, _),
        connect(f"127.0.0.1:{node.config.client_port}", principal="ann@acme") as client,
    ):
        await client.admin("DeploySpace", space="note", bundle=first.encode())
        await client.create("note", "a")
        await client.admin("DeploySpace", space="note", bundle=renamed.encode())
        await client.send("note", "a", "write", {"text": "keep me"})

        await consenting(client.admin, "RollbackSpace", space="note")
        assert (await client.read("note", "a")).value == {"text": "keep me"}
