"""Tests which deployments an export contains, and how an import repeats them."""

import io
from unittest.mock import AsyncMock

import pytest

from cluster.tools.transfer.calls import Report
from cluster.tools.transfer.deployments import code_records, prepare_space
from cluster.tools.transfer.export_file import Code, Deployment, End, Space, Summary, line_of
from cluster.v1 import admin_pb2

A, B, C = (letter * 64 for letter in "abc")


class StubSpace:
    """An empty space. The bundle of each code is its hash.

    changes: each deployed code, and None for each rollback.
    """

    def __init__(self, timeline=()):
        self.timeline = list(timeline)
        self.changes = []

    async def admin(self, method, **fields):
        answer = {}
        if method == "GetSpace":
            answer["timeline"] = [
                {"code_hash": bytes.fromhex(each.code), "plan": {"percent": each.percent}, "withdrawn": each.withdrawn}
                for each in self.timeline
            ]
        elif method == "GetBundle":
            answer["bundle"] = fields["code_hash"]
        elif method == "DeploySpace":
            self.timeline.append(Deployment(fields["bundle"].hex()))
            self.changes.append(fields["bundle"].hex())
        elif method == "RollbackSpace":
            self.timeline[-1] = Deployment(self.timeline[-1].code, withdrawn=True)
            self.changes.append(None)
        return getattr(admin_pb2, f"{method}Response")(**answer)


@pytest.mark.parametrize(
    ("second", "used", "first"),
    [
        (Deployment(B), set(), 2),
        (Deployment(B), {C}, 2),
        (Deployment(B), {B, C}, 1),
        (Deployment(B), {A}, 0),
        (Deployment(B, percent=50), {B}, 0),
        (Deployment(B, withdrawn=True), {B}, 0),
    ],
)
async def test_an_export_starts_at_the_last_full_deployment_that_its_documents_allow(second, used, first):
    timeline = [Deployment(A), second, Deployment(C)]
    *codes, space = [record async for record in code_records(StubSpace(timeline).admin, "s", used)]
    assert space.deployments == timeline[first:]
    assert codes == [Code(each.code, bytes.fromhex(each.code)) for each in timeline[first:]]


@pytest.mark.parametrize(
    ("wanted", "changes"),
    [
        ([Deployment(A), Deployment(B), Deployment(A)], [A, B, A]),
        ([Deployment(A), Deployment(B, withdrawn=True), Deployment(A)], [A, B, None, A]),
        ([Deployment(A), Deployment(B, withdrawn=True), Deployment(C)], [A, B, C]),
    ],
)
async def test_an_import_rolls_back_only_where_the_exported_space_did(wanted, changes, monkeypatch):
    monkeypatch.setattr("cluster.tools.transfer.deployments.restamp", AsyncMock(return_value=""))
    text = io.StringIO("".join(line_of(Code(code, bytes.fromhex(code))).decode() for code in (A, B, C)))
    space = StubSpace()
    summary = Summary("s", Space(wanted, {}), set(), End(0, 0, 0))
    await prepare_space(space.admin, "s", text, summary, Report(pytest.fail), dry_run=False)
    assert space.changes == changes
