"""Tests that `moot space deploy --check` replays a history that is older than the code of its space."""

from __future__ import annotations

from cluster.cli.space import check
from cluster.documents.deploy.bundle import code_hash, from_source
from cluster.foundation.command_errors import Exit
from cluster.simulate.importing import load
from tests.cli.stub_cluster import StubCluster, returning

CODE = """from moot import Command, Document, anyone, on

class Notes(Document, version={version}):
    gate = anyone

    @on.message
    def share(self, ctx: Command) -> int:
        return 6 // {divisor}
"""


def test_a_check_reads_the_versions_in_between_and_says_why_the_new_code_fails(monkeypatch, tmp_path):
    (tmp_path / "notes.py").write_text(CODE.format(version=1, divisor=1))
    notes = load(tmp_path / "notes.py").simulate()
    notes.visitor("ann@acme").share()
    history = notes.history()
    (first,) = map(bytes.fromhex, history["bundles"])
    second = from_source(CODE.format(version=2, divisor=1)).encode()
    (tmp_path / "next.py").write_text(CODE.format(version=3, divisor=0))

    cluster = StubCluster(monkeypatch, tmp_path)
    cluster.keys = ["document"]
    cluster.answers["GetSpace"] = {"timeline": [{"code_hash": first}, {"code_hash": code_hash(second)}]}
    cluster.answers |= {"GetBundle": {"bundle": second}, "DeploySpace": {}, "ListSpaces": {}}
    monkeypatch.setattr(check, "exported_history", returning(history))
    done = cluster.moot("space deploy notes next.py --check --json")

    assert done.code == Exit.NO, done.out
    (outcome,) = [each for each in done.json["documents"][0]["differences"] if each["what"] == "outcome"]
    assert "ZeroDivisionError" in outcome["why"]
    assert code_hash(second) in [each.code_hash for each in cluster.asked("GetBundle")]
