"""Tests for the calls with which an export reads one node's own replicas."""

from cluster.tools.transfer.exporting import from_own_replicas


async def echo(method, **fields):
    return method, fields


async def test_documents_and_files_are_read_locally():
    admin = from_own_replicas(echo)
    assert await admin("ExportDocuments", space="s") == ("ExportLocalDocuments", {"space": "s"})
    assert await admin("ExportFile", chunk=1) == ("ExportFile", {"chunk": 1, "local": True})
    assert await admin("GetSpace", space="s") == ("GetSpace", {"space": "s"})
