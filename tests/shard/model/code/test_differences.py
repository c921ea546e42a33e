"""Tests for the comparison of deployments by the fingerprints of their code."""

from types import SimpleNamespace

import pytest

from cluster.documents.runtime import Fingerprints
from cluster.errors import InvalidBundle
from cluster.shard.apply.upgrades import next_code
from cluster.shard.model.code.deployments import Deployment, Space
from cluster.shard.model.code.differences import changes_exports, changes_only_files
from cluster.shard.model.code.program_cache import ProgramCache
from tests.shard.parts import with_tally

FINGERPRINTS = {
    b"first": Fingerprints(b"1", b"1"),
    b"files": Fingerprints(b"1", b"1"),
    b"handlers": Fingerprints(b"2", b"1"),
    b"exports": Fingerprints(b"3", b"3"),
}


def load(bundle):
    if bundle not in FINGERPRINTS:
        raise InvalidBundle("unsupported")
    return SimpleNamespace(fingerprints=FINGERPRINTS[bundle])


def deployed(*later):
    """Return a space that began with the code `first`, and a node's programs, which include all that compile."""
    codes = [b"first", *later]
    programs = ProgramCache({code: code for code in [*FINGERPRINTS, *later]}, SimpleNamespace(load=load), {})
    for code in FINGERPRINTS:
        programs.get(code)
    return Space("tally", codes[-1], len(codes), "", 0, tuple(Deployment(code, 1, "", 0) for code in codes)), programs


@pytest.mark.parametrize(
    ("later", "only_files", "exports"),
    [
        (b"files", True, False),
        (b"handlers files", False, False),
        (b"exports files", False, True),
        (b"unsupported", False, True),
    ],
)
def test_every_deployment_ahead_of_a_document_counts(later, only_files, exports):
    space, programs = deployed(*later.split())
    assert changes_only_files(space, "a", b"first", programs) == only_files
    assert changes_exports(space, "a", b"first", programs) == exports


def test_new_static_files_upgrade_only_a_document_that_shows_them():
    space, programs = deployed(b"files")
    parts = with_tally()
    live = parts.live("a")
    live.code_hash = b"first"
    assert next_code(space, "a", live, parts.metadata.unlisted, programs) is None
    live.show_files()
    assert next_code(space, "a", live, parts.metadata.unlisted, programs) == b"files"
