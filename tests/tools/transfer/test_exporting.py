"""Tests for the calls with which an export reads one node's own replicas."""

import pytest

from cluster.errors import InvalidRequest
from cluster.foundation.command_errors import Refused
from cluster.tools.transfer.exporting import from_own_replicas


async def echo(method, **fields):
    return method, fields


async def test_documents_and_files_are_read_locally():
    admin = from_own_replicas(echo)
    assert await admin("ExportDocuments", space="s") == ("ExportLocalDocuments", {"space": "s"})
    assert await admin("ExportFile", chunk=1) == ("ExportFile", {"chunk": 1, "local": True})
    assert await admin("GetSpace", space="s") == ("GetSpace", {"space": "s"})


@pytest.mark.parametrize(
    ("details", "error", "message"), [({"requires": "upgrade"}, Refused, r"releases before 0\.8"), ({}, InvalidRequest, "no")]
)
async def test_only_an_older_release_is_told_to_upgrade(details, error, message):
    async def reject(method, **fields):
        raise InvalidRequest("no", **details)

    with pytest.raises(error, match=message):
        await from_own_replicas(reject)("ExportDocuments", space="s")
