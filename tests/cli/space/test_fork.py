"""Tests that `moot space fork` copies documents from a restored node."""

from __future__ import annotations

import base64
import json
from pathlib import Path
from typing import Any

import msgspec
import pytest

from cluster.cli.space import fork as space_fork
from cluster.errors import DocumentExists, OutcomeUnknown, TooLarge, UnknownSpace
from cluster.examples.poll import Poll
from cluster.foundation.command_errors import Exit
from cluster.foundation.config import InitialNode
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import NodeId
from cluster.node.membership.cluster_file import ClusterFile, store_cluster_file
from cluster.replay.timeline import end
from cluster.shard.model.document import decode_record
from cluster.shard.model.entries import RETIRED
from tests.cli.scripted import ScriptedNode, scripted, typed
from tests.router.echo_backend import Document, EchoStream

CLUSTER = "0123456789abcdef" * 2


def poll(votes: int) -> tuple[bytes, bytes, bytes]:
    """The record, the hash and the bundle of a document."""
    simulated = Poll.simulate(by="ann@acme", question="?", options=["red", "blue"])
    for number in range(votes):
        simulated.visitor(f"a{number}@acme").vote(option="red")
    history = simulated.history()
    live = end(history)
    return live.record(), live.code_hash, base64.b64decode(history["bundles"][live.code_hash.hex()])


class Node(ScriptedNode):
    """Holds records of documents, and code by its hash. code: what each space has."""

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self.records: dict[str, bytes] = {}
        self.code: dict[str, list[bytes]] = {}
        _, self.code_hash, self.bundle = poll(0)
        self.retired: list[str] = []
        self.forks: dict[str, dict[str, Any]] = {}
        self.refusals: dict[str, list[Exception]] = {}
        """What the next forks of a document fail with."""
        self.upgrades: dict[str, bytes] = {}
        """Records that documents get when they are read."""

    def put(self, name: str, record: bytes) -> None:
        space, _, key = name.partition("/")
        self.records[name] = record
        self.documents[space, key] = Document()
        self.documents[space, key].deleted = False

    def run(self, stream: EchoStream, operation: Operation) -> None:
        if operation.kind == Kind.READ:
            self.records |= {name: record for name, record in self.upgrades.items() if name.endswith(operation.key)}
        super().run(stream, operation)

    async def admin(self, method: str, request: dict[str, Any], principal: str, node: str = "") -> dict[str, Any]:
        name = "{space}/{key}".format(**request["document"]) if request.get("document") else ""
        if method in self.answers:
            return await super().admin(method, request, principal, node)
        if method == "GetSpace":
            if request["space"] not in self.code:
                raise UnknownSpace(f"no space {request['space']}")
            return {"timeline": [{"code_hash": code, "version": 1} for code in self.code[request["space"]]]}
        if method == "DeploySpace":
            self.code.setdefault(request["space"], []).append(self.code_hash)
            assert request["bundle"] == self.bundle
            return {"changed": True}
        if method == "GetBundle":
            return {"bundle": self.bundle}
        if method == "Where":
            return {"shard": {"leader": self.name}}
        if method == "InspectDocument":
            return {"exists": True, "record": self.records[name]}
        if method == "ExportDocuments":
            return {"documents": [{"key": key, "state": RETIRED} for key in self.retired]}
        if method == "ImportDocuments":
            self.retired += [f"{request['space']}/{each['key']}" for each in request["documents"] if each["state"] == RETIRED]
            return {"results": [{}] * len(request["documents"])}
        assert method == "RestoreDocument"
        if self.refusals.get(name):
            raise self.refusals[name].pop()
        if name in self.records:
            raise DocumentExists(name)
        self.put(name, b"")
        self.forks[name] = request
        return {}


def directory(node: Node, folder: Path) -> str:
    """The data directory of a node, as far as commands read it."""
    host, port = node.address.split(":")
    peers = (InitialNode(NodeId(node.name), host, int(port), 1, 1),)
    store_cluster_file(folder, ClusterFile(bytes.fromhex(CLUSTER), peers, 1, 1, peers))
    identity = {"cluster_id": CLUSTER, "node_id": node.name, "store": "00", "boot_generation": 1}
    (folder / "IDENTITY").write_text(json.dumps(identity))
    return str(folder)


async def test_a_fork_copies_all_documents_with_their_code_and_a_rerun_only_missing_ones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(space_fork, "PAUSE_S", 0)
    record, code, _ = poll(2)
    async with scripted("past", "n1", kind=Node) as (past, present):
        past.code["polls"] = [b"older" * 6, code]
        keys = [f"p{number}" for number in range(20)]
        for key in keys:
            past.put(f"polls/{key}", record)
        past.retired = ["gone"]
        present.refusals = {"before/p3": [TooLarge("3 MB")], "before/p4": [OutcomeUnknown("?")]}
        command = ("space", "fork", "polls", "before", "--from", directory(past, tmp_path))
        copied = await typed(present, tmp_path, *command, "--json")
        assert (copied.code, copied.json["documents"], copied.json["left_out"]) == (Exit.NO, 20, {"p3": "3 MB"})
        assert (present.code, present.retired) == ({"before": [code]}, ["before/gone"])
        assert present.forks.keys() == {f"before/{key}" for key in keys if key != "p3"}
        fork = present.forks["before/p0"]
        assert (fork["source"], fork["code_hash"], fork["position"]["index"]) == ("polls/p0", code, 3)
        present.forks.clear()
        again = await typed(present, tmp_path, *command)
        assert (again.code, "before has 20 documents of polls" in again.out) == (Exit.DONE, True)
        assert present.forks.keys() == {"before/p3"}


@pytest.mark.slow
async def test_nothing_is_copied_into_a_space_whose_code_would_run_on_the_copies(tmp_path: Path) -> None:
    record, code, _ = poll(2)
    newer = b"newer" * 6
    async with scripted("past", "n1", kind=Node) as (past, present):
        rolled_back = {"code_hash": newer, "version": 2, "withdrawn": True}
        past.answers["GetSpace"] = [{"timeline": [{"code_hash": code, "version": 1}, rolled_back]}]
        present.code["polls"] = [code, newer]
        past.put("polls/a", record)
        refused = await typed(
            present, tmp_path, "space", "fork", "polls", "polls", "--from", directory(past, tmp_path), "--json"
        )
        assert (refused.code, refused.json["error"]["reason"]) == (Exit.REFUSED, "OTHER_CODE")
        assert not present.forks


async def test_a_document_unused_since_a_deployment_is_upgraded_first(tmp_path: Path) -> None:
    async with scripted("past", "n1", kind=Node) as (past, present):
        record, code, _ = poll(2)
        old = msgspec.structs.replace(decode_record(record), code_hash=b"older" * 6)
        failed = msgspec.structs.replace(old, upgrade_failed=2)
        past.code["polls"] = [b"older" * 6, code]
        past.put("polls/failed", msgspec.msgpack.encode(failed))
        past.put("polls/idle", msgspec.msgpack.encode(old))
        past.upgrades["polls/idle"] = record
        copied = await typed(
            present, tmp_path, "space", "fork", "polls", "before", "--from", directory(past, tmp_path), "--json"
        )
        assert copied.json["left_out"].keys() == {"failed"}
        assert present.forks["before/idle"]["code_hash"] == code
