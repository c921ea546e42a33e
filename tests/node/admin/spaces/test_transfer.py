"""Tests for the admin calls that export and import the documents and files of a space."""

import base64
import hashlib

import pytest

from cluster.documents.deploy import bundle
from cluster.errors import InvalidRequest, UnknownBlob, UnknownSpace
from cluster.foundation.session.operations import Kind
from cluster.shard.system.program import bundle_hash
from tests.node.admin.simulated_service import Admin
from tests.node.core.files import album
from tests.node.core.tally import BUNDLE


def list_keys(page):
    return [each["key"] for each in page["documents"]]


async def test_an_export_returns_pages_of_the_requested_size():
    admin = Admin()
    admin.client.create("a", "b", "c")
    first = await admin.call("ExportDocuments", space="tally", limit=2)
    second = await admin.call("ExportDocuments", space="tally", limit=2, page_token=first["next_page_token"])
    assert (list_keys(first), list_keys(second)) == (["a", "b"], ["c"])


async def test_a_whole_space_is_not_exported_while_nodes_disagree_on_the_shard_map():
    admin = Admin()
    admin.client.create("a")
    admin.map_conflicts.append("n2 has another map")
    with pytest.raises(InvalidRequest, match="different shard maps"):
        await admin.call("ExportDocuments", space="tally")
    assert list_keys(await admin.call("ExportDocuments", space="tally", key="a")) == ["a"]


async def test_every_call_refuses_an_unknown_space():
    admin = Admin()
    document = {"space": "other", "key": "a"}
    for method, request in [
        ("ExportLocalDocuments", {"space": "other", "page_token": "malformed"}),
        ("ExportFile", {"document": document, "local": True}),
        ("ImportFile", {"document": document, "upload": "0" * 32, "size": 1, "data": b"x"}),
    ]:
        with pytest.raises(UnknownSpace):
            await admin.call(method, **request)


async def test_a_node_that_has_missed_a_deployment_catches_up_before_it_judges_an_import():
    admin = Admin(nodes=3)
    for space, code in [("new", BUNDLE), ("tally", b"tally 2")]:
        admin.miss("deploy", space=space, bundle=base64.b64encode(code).decode())
        document = {"key": "a", "code_hash": bundle_hash(code), "state": b"\x90"}
        assert len((await admin.call("ImportDocuments", space=space, documents=[document]))["results"]) == 1


async def test_a_file_is_exported_only_through_a_document_that_references_it():
    admin = Admin()
    admin.client.deploy("album", bundle.from_source(album.SOURCE).encode())
    data = album.film(1)
    assert album.hang(admin.client, "a", "film", album.uploaded(admin.client, "a", data)).failure is None
    admin.client.result(Kind.SEND, "b", "close", space="album")

    file = {"hash": hashlib.sha256(data).hexdigest(), "local": True}
    chunks = [
        await admin.call("ExportFile", document={"space": "album", "key": "a"}, chunk=number, **file) for number in (0, 1)
    ]
    assert b"".join(chunk["data"] for chunk in chunks) == data
    for key in ("b", "never created"):
        with pytest.raises(UnknownBlob):
            await admin.call("ExportFile", document={"space": "album", "key": key}, **file)
