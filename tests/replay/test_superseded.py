"""Tests that the functions that only programs of releases 0.1 and 0.2 call still do what they did."""

import pytest

from cluster import Principal
from cluster.documents.runtime import DELETE_CHANNEL, REPAIR_CHANNEL, Code, Invocation
from cluster.replay.timeline import at
from cluster.replay.verify import concludes_parting, deleted, repaired

ANN = Principal("ann", "acme")
SOURCE = """
from moot import Document, anyone, field

class Counter(Document):
    gate = anyone
    count: int = field.public(0)
"""


def invocation(channel, payload):
    return Invocation(channel, payload.encode(), ANN, 0, bytes(32), 2)


@pytest.fixture
def instance(define):
    return at(define(SOURCE).Counter.simulate().history(), 0)[1]


@pytest.mark.parametrize(("path", "code", "count"), [("/count", Code.OK, 7), ("/absent", Code.REJECTED, 0)])
def test_a_repair_runs_only_if_its_patch_applies(instance, path, code, count):
    order = f'{{"reason": "test", "patch": [{{"op": "replace", "path": "{path}", "value": 7}}]}}'
    assert repaired(instance, invocation(REPAIR_CHANNEL, order)).code is code
    assert instance.state()["count"] == count


def test_a_deletion_without_a_handler_is_denied(instance):
    assert deleted(instance, invocation(DELETE_CHANNEL, "{}")).code is Code.DENIED


def test_a_report_to_a_deleted_document_changes_no_state():
    assert concludes_parting(None, "", b"{}", ANN)
