"""Tests what the `moot space` commands report about a space, and about changes to it."""

from __future__ import annotations

import json
from dataclasses import replace
from types import SimpleNamespace

import pytest

from cluster.cli.space import deploy, schema
from cluster.cli.space.check import print_differences
from cluster.documents.deploy.bundle import code_hash
from cluster.errors import UnknownSpace
from cluster.replay.shadow import ShadowResult
from cluster.tools.local.connections import by_name
from tests.cli.plans import planned
from tests.cli.printed_rows import rows_in
from tests.cli.stub_cluster import StubCluster
from tests.documents.conftest import loaded
from tests.documents.views import searched_notes

CHAT = {
    "name": "chat",
    "code_hash": b"\xaa",
    "version": 2,
    "deployed_by": "ann@staff",
    "deployed_at_ms": 60_000,
    "deployments": 3,
    "bundle_bytes": 900,
}


@pytest.fixture
def cluster(monkeypatch, tmp_path):
    return StubCluster(monkeypatch, tmp_path)


def test_a_listing_has_a_row_for_each_space(cluster):
    cluster.answers["ListSpaces"] = {"spaces": [CHAT]}
    assert rows_in(cluster.moot("space list").out)[1:] == ["chat | aa | 2 | ann@staff | 1970-01-01 00:01 | 900"]


def test_a_space_shows_its_versions_failed_upgrades_types_and_scoped_measures(cluster):
    described = {"$defs": {"Mood": {"enum": ["calm"]}}, "scopedMeasures": {"Board.best": "club"}}
    cluster.answers["GetSpace"] = {
        "space": CHAT,
        "schema": json.dumps(described).encode(),
        "timeline": [{"code_hash": b"\xaa", "version": 2, "deployed_at_ms": 60_000}],
        "documents": [{"code_hash": b"\xaa", "documents": 4}],
        "failed_upgrades": [{"document": {"space": "chat", "key": "old"}, "code_hash": b"\xbb"}],
    }
    assert rows_in(cluster.moot("space show chat").out) == [
        "chat | version 2, code aa, 900 bytes",
        "version | code | for | at (UTC) | documents in memory",
        "2 | aa | all | 1970-01-01 00:01 | 4",
        "chat/old kept its code bb: its upgrade failed",
        "why | moot space errors chat; again: moot space retry chat",
        "channel | parameters | answer",
        "(create) | any",
        "record | fields",
        'Mood | "calm"',
        "measure Board.best: for each club | moot space aggregate chat Board.best club=KEY",
    ]


def test_a_space_shows_how_to_query_each_index(cluster):
    source = searched_notes.SOURCE.replace("    rank: int\n", "    rank: int\n    team: str\n").replace("(0, []", "(0, '', []")
    source = source.replace('of="members"', 'scope="team", allow=Note.is_member, ranked=True')
    policy = "    @read.policy\n    def is_member(self, who: Principal) -> bool:\n        return True\n\n"
    described = loaded(source.replace("    @read.export", f"{policy}    @read.export")).schema()
    cluster.answers["GetSpace"] = {"space": CHAT, "schema": json.dumps(described).encode()}

    assert [line for line in rows_in(cluster.moot("space show chat").out) if line.startswith("index")] == [
        "index Notes.mine: rank, key; for each team; words in text; best matches first; tags in tags | "
        "moot space find chat Notes.mine team=KEY text=WORDS",
        "index Notes.every: rank, key; words in text; tags in tags | moot space find chat Notes.every text=WORDS",
        "index Notes.plain: rank, key | moot space find chat Notes.plain",
    ]
    assert cluster.moot("space show chat --json").json["schema"]["indexes"]["Notes.mine"] == ["rank"]


def test_usage_lists_the_busiest_documents(cluster):
    cluster.answers["GetUsage"] = {"steps": 3000, "documents": [{"name": "lobby", "steps": 3000}]}
    assert rows_in(cluster.moot("space usage chat").out)[1:3] == ["documents | steps", "lobby | 3,000"]


def test_a_deletion_reports_that_it_is_unfinished(cluster):
    cluster.answers["GetPlan"] = planned(data=["all documents are deleted"])
    cluster.answers["DeleteSpace"] = {"changed": True, "waiting_for": "shard 2 is unavailable"}
    done = cluster.moot("space delete chat --yes --wait 0 --json").json
    assert done == {
        "space": "chat",
        "changed": True,
        "done": False,
        "archive_clear": None,
        "archive_keeps": False,
        "archive_keeps_versions": False,
        "archive_clear_unknown": False,
    }


@pytest.mark.parametrize(
    ("options", "changed", "says"), [("", False, False), ("--set a=1", True, False), ("--set a=1", False, True)]
)
def test_settings_say_that_nothing_changed_only_after_a_needless_change(cluster, options, changed, says):
    cluster.answers |= {"ConfigureSpace": {"changed": changed}, "GetSpaceSettings": {}}
    assert ("nothing changed" in cluster.moot(f"space settings chat {options}").out) is says


def test_a_schema_that_is_nested_too_deeply_is_refused_without_a_traceback(cluster, monkeypatch):
    def overflow(*_):
        raise RecursionError

    monkeypatch.setattr(schema, "_render_schema", overflow)
    cluster.answers["GetSpace"] = {"schema": b"{}"}
    assert "the types of chat are nested too deeply for --format proto" in cluster.moot("space schema chat --format proto").err


def test_a_proto_file_comes_with_warnings_about_names_that_break_stubs(cluster):
    head = "from moot import Document, anyone, field\nclass Page(Document):\n    gate = anyone\n"
    (cluster.folder / "page.py").write_text(head + "    descriptor: str = field.public('')\n")
    assert (
        "`descriptor` is a name that C++ and Java stubs already use" in cluster.moot("space schema page.py --format proto").err
    )


def test_a_deployment_reports_its_code_and_warnings(cluster):
    (cluster.folder / "chat/static").mkdir(parents=True)
    (cluster.folder / "chat/static/.env").write_text("")
    (cluster.folder / "chat/__init__.py").write_text(
        "from moot import Document, anyone\nclass Chat(Document):\n    gate = anyone\n"
    )
    (cluster.folder / "pyproject.toml").write_text('[tool.moot]\ndocument = "chat"')
    cluster.answers["GetSpace"] = UnknownSpace("no such space")
    cluster.answers |= {"DeploySpace": {"space": CHAT, "changed": True}, "ListSpaces": {}}
    warning, result, *_ = rows_in(cluster.moot("space deploy chat .").out)
    assert "static is not deployed" in warning
    assert result == f"chat runs {code_hash(cluster.asked('DeploySpace')[-1].bundle).hex()[:12]} now (deployment 3)"
    done = cluster.moot("space deploy chat . --json").json
    assert (done["changed"], done["warnings"], done["urls"]) == (True, [warning], [])


@pytest.mark.parametrize(
    ("is_local", "is_secure", "urls"),
    [
        (False, False, ["http://a.localhost:7000/"]),
        (False, True, ["https://a.localhost:7000/"]),
        (True, True, ["http://a.localhost:8000/", "https://a.localhost:7000/"]),
    ],
)
def test_a_local_cluster_gets_a_url_without_a_certificate_and_advice_to_add_a_router(
    cluster, capsys, is_local, is_secure, urls
):
    local = SimpleNamespace(routers=[], nodes=[SimpleNamespace(http_port=8000)]) if is_local else None
    cluster.access = replace(cluster.access, local=local, proof=(lambda _: {"token": "t"}) if is_secure else by_name)
    assert deploy.urls_of(cluster, "a.localhost") == urls
    deploy.say_urls(cluster, urls)
    assert ("--routers 1" in capsys.readouterr().out) is is_local


@pytest.mark.parametrize(("undecided", "summary"), [(0, "nothing would"), (1, "nothing else would")])
def test_a_check_without_differences_claims_nothing_about_commands_that_it_could_not_compare(capsys, undecided, summary):
    print_differences([ShadowResult("chat/lobby", undecided=undecided)], {}, [])
    assert rows_in(capsys.readouterr().out)[-1] == f"{summary} differ in 1 document"


def test_a_rollback_announces_its_losses_first_and_says_how_to_recover(cluster):
    losses = {"fields_dropped": ["b"], "fields_reset": ["a"], "warnings": ["more viewers see c"]}
    cluster.answers["GetPlan"] = planned(access=["more viewers see c"], fields=["documents lose b"])
    cluster.answers["RollbackSpace"] = {"space": CHAT, "returns": True, **losses}
    assert rows_in(cluster.moot("space rollback chat --drop-fields --force").out) == [
        "more viewers see c",
        "documents lose b",
        "chat runs aa again (deployment 3)",
        "documents that have the withdrawn code revert on their next use",
        "to recover dropped values, once the code has their fields: moot space restore-fields chat",
    ]
    assert cluster.moot("space rollback chat --drop-fields --force --json").json.items() >= losses.items()
