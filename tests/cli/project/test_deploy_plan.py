"""Tests which spaces and settings `moot deploy` gives a cluster, and what `--check` predicts."""

from __future__ import annotations

import json

import pytest

from cluster.documents.deploy.bundle import code_hash, from_path, from_source
from cluster.errors import InvalidBundle, PermissionDenied, UnknownSpace
from cluster.foundation.command_errors import Exit
from tests.cli.plans import answering, planned
from tests.cli.printed_rows import rows_in
from tests.cli.stub_cluster import StubCluster
from tests.stored_bundles import stored

HEAD = "from moot import Command, Document, anyone, link, on, read\n"
WIKI = f"""{HEAD}
class Search(Document, guests=True):
    gate = anyone

    @on.message
    def put(self, ctx: Command) -> None:
        pass

class Page(Document, space="wiki", page="static/index.html"):
    gate = anyone

    @on.message
    def rename(self, ctx: Command) -> None:
        ctx.send(Search.put, "all")
"""
DECLARED = 'settings.wiki.http_origins = ["https://a.example"]\nsettings.search.steps_max = 5000'


def empty(name, options=""):
    return f"class {name}(Document{options}):\n    gate = anyone\n"


class Registry(StubCluster):
    """A cluster that stores code and settings, and accepts every deployment.

    code: the bundle of each space, in the order of their first deployments.
    restamped: the bundle that a space had before it was restamped.
    hidden: the spaces that the caller may not inspect.
    dropped: the fields that each deployment drops.
    """

    def __init__(self, monkeypatch, folder):
        super().__init__(monkeypatch, folder)
        self.code = {}
        self.settings = {}
        self.timeline = [{}]
        self.restamped = {}
        self.hidden = set()
        self.dropped = []
        self.answers |= {
            "GetSpace": self._describe,
            "GetBundle": self._bundle,
            "ListSpaces": lambda _: {"spaces": [self._row(name, bundle) for name, bundle in self.code.items()]},
            "DeploySpace": self._deploy,
            "GetSpaceSettings": self._settings_of,
            "ConfigureSpace": self._configure,
        }

    def describe(self, description):
        (self.folder / "pyproject.toml").write_text(f"[tool.moot]\n{description}")

    def write_wiki(self, description=""):
        """Write a project whose main class has a page, and sends to the other class in its code."""
        (self.folder / "wiki/static").mkdir(parents=True)
        (self.folder / "wiki/static/index.html").write_text("<p>Hello</p>")
        (self.folder / "wiki/__init__.py").write_text(WIKI)
        (self.folder / "wiki/words.py").write_text("")
        self.describe(f'document = "wiki:Page"\n{description}')

    def offered(self, space):
        """The short hash of the code that was last checked or deployed for a space."""
        return code_hash([each.bundle for each in self.asked("DeploySpace") if each.space == space][-1]).hex()[:12]

    def _row(self, name, bundle):
        return {"name": name, "code_hash": code_hash(bundle)}

    def _describe(self, request):
        if request.space in self.hidden:
            return PermissionDenied("it is another owner's")
        if request.space not in self.code:
            return UnknownSpace("no such space")
        row = self._row(request.space, self.code[request.space])
        timeline = [{"code_hash": row["code_hash"], **each} for each in self.timeline]
        if request.space in self.restamped:
            timeline.insert(0, {"code_hash": code_hash(self.restamped[request.space])})
        return {"space": row, "timeline": timeline}

    def _bundle(self, request):
        bundles = [*self.code.values(), *self.restamped.values()]
        return {"bundle": next(each for each in bundles if code_hash(each) == request.code_hash)}

    def _deploy(self, request):
        changed = self.code.get(request.space) != request.bundle
        if not request.check_only:
            self.code[request.space] = request.bundle
            if request.hosts:
                self.settings.setdefault(request.space, {})["hosts"] = list(request.hosts)
        row = self._row(request.space, request.bundle)
        return {"space": row, "changed": changed, **planned(request.space, fields=self.dropped)}

    def _settings_of(self, request):
        if request.space not in self.code:
            return UnknownSpace("no such space")
        values = self.settings.get(request.space, {})
        return {"settings": [{"name": name, "value": json.dumps(value)} for name, value in values.items()]}

    def _configure(self, request):
        self.settings.setdefault(request.space, {}).update({name: json.loads(each) for name, each in request.settings.items()})
        return {"changed": True}


@pytest.fixture
def cluster(monkeypatch, tmp_path):
    return Registry(monkeypatch, tmp_path)


def test_a_check_lists_every_change_marks_those_of_access_and_makes_none(cluster):
    cluster.write_wiki(DECLARED)
    done = cluster.moot("deploy --check --host Wiki.localhost")
    assert rows_in(done.out) == [
        "wiki would change",
        f'code: none -> "{cluster.offered("wiki")}"',
        'page: none -> "/static/index.html" (access)',
        'http_origins: none -> ["https://a.example"] (access)',
        'hosts: none -> ["wiki.localhost"] (access)',
        "nothing would differ in 0 documents",
        "search would change",
        f'code: none -> "{cluster.offered("search")}"',
        "guests: none -> true (access)",
        "steps_max: none -> 5000",
        'page_spaces: none -> ["wiki"] (access)',
        "nothing would differ in 0 documents",
        "nothing was deployed",
    ]
    assert rows_in(done.err) == ["building the documents ...", "checking wiki ...", "checking search ..."]
    assert (done.code, cluster.code, cluster.settings) == (Exit.DONE, {}, {})


def test_pages_are_deployed_last_and_join_those_that_a_space_already_admits(cluster):
    cluster.write_wiki(DECLARED)
    cluster.settings["search"] = {"page_spaces": ["other"]}
    done = cluster.moot("deploy --json --host Wiki.localhost")
    assert list(cluster.code) == list(done.json["spaces"]) == ["search", "wiki"]
    assert cluster.settings == {
        "search": {"steps_max": 5000, "page_spaces": ["other", "wiki"]},
        "wiki": {"hosts": ["wiki.localhost"], "http_origins": ["https://a.example"]},
    }
    assert (done.json["urls"], done.json["warnings"]) == (["http://wiki.localhost:7000/"], [])


def test_declared_page_spaces_replace_the_implied_ones(cluster):
    cluster.write_wiki("settings.search.page_spaces = []")
    assert cluster.moot("deploy").code == Exit.DONE
    assert cluster.settings == {"search": {"page_spaces": []}}


def test_a_deployed_space_is_compared_with_its_code_settings_and_latest_standing_rollout(cluster):
    (cluster.folder / "hall.py").write_text(HEAD + empty("Hall"))
    cluster.settings["hall"] = {"hosts": ["b.localhost"]}
    assert cluster.moot("deploy hall.py --json").json["urls"] == [], "a space has no settings before it has code"
    assert cluster.moot("deploy hall.py --json").json["urls"] == ["http://b.localhost:7000/"]
    assert rows_in(cluster.moot("deploy hall.py --check --host b.localhost").out)[0] == "hall would not change"

    cluster.timeline += [{"plan": {"percent": 10}}, {"plan": {"percent": 50}, "withdrawn": True}]
    assert cluster.moot("deploy hall.py --check --host a.localhost --json").json["spaces"]["hall"]["changes"] == {
        "rollout": {"before": "percent 10", "after": "all", "access": False},
        "hosts": {"before": ["b.localhost"], "after": ["a.localhost", "b.localhost"], "access": True},
    }


def test_a_check_fails_if_one_space_breaks_a_link_from_outside_the_project(cluster):
    export = "    @read.export\n    def card(self) -> str:\n        return ''\n"
    room = empty("Room") + "    host = link(Person.card, key=lambda self: 'ann')\n"
    cluster.code["room"] = from_source(HEAD + empty("Person") + export + room, entry="document:Room").encode()
    (cluster.folder / "people.py").write_text(HEAD + empty("Person") + empty("Pet"))
    done = cluster.moot("deploy people.py --check --json")
    assert {space: row["differs"] for space, row in done.json["spaces"].items()} == {"person": True, "pet": False}
    assert (done.code, done.json["differs"]) == (Exit.NO, True)


@pytest.mark.parametrize(
    ("holder", "deployed", "warning"),
    [
        ("project", ["search", "wiki"], None),
        ("another project", ["wiki"], "search keeps the code of another project"),
        ("another owner", ["wiki"], "search keeps the code of another project"),
    ],
)
def test_an_unlisted_class_is_deployed_only_to_a_space_of_its_own_project(cluster, holder, deployed, warning):
    cluster.write_wiki()
    if holder == "project":
        cluster.code["search"] = from_path(cluster.folder / "wiki:Search").encode()
    elif holder == "another project":
        cluster.code["search"] = from_source(HEAD + empty("Search")).encode()
    elif holder == "another owner":
        cluster.hidden.add("search")
    done = cluster.moot("deploy --json").json
    assert list(done["spaces"]) == deployed
    assert [each[: len(warning or "")] for each in done["warnings"]] == ([warning] if warning else [])


def test_omitted_files_are_warned_of_once(cluster):
    cluster.write_wiki()
    (cluster.folder / "wiki/static/.env").write_text("")
    assert cluster.moot("deploy").out.count("static/.env is not deployed") == 1


def test_nothing_is_deployed_if_a_message_would_have_no_target(cluster):
    cluster.write_wiki()
    (cluster.folder / "porch.py").write_text(HEAD + empty("Porch"))
    cluster.describe('document = "porch.py"\nspaces = ["wiki:Page"]')
    assert "wiki needs the class Search" in cluster.moot("deploy").err
    assert cluster.code == {}


@pytest.mark.parametrize(
    ("classes", "why"),
    [
        (empty("A", ', space="twice"') + empty("B", ', space="twice"'), "the space twice is defined twice"),
        (empty("Café"), "nothing was sent"),
    ],
    ids=["duplicate", "invalid"],
)
def test_nothing_is_deployed_if_a_class_has_no_valid_space_of_its_own(cluster, classes, why):
    (cluster.folder / "hall.py").write_text(HEAD + empty("Hall") + classes, encoding="utf-8")
    cluster.describe('document = "hall.py:Hall"')
    assert why in cluster.moot("deploy").err
    assert cluster.code == {}


def test_nothing_is_deployed_if_the_pages_cannot_be_built(cluster):
    cluster.write_wiki()
    (cluster.folder / "package.json").write_text('{"scripts": {"build": "vite build"}}')
    assert "`npm` was not found" in cluster.moot("deploy", PATH=str(cluster.folder)).err
    assert cluster.code == {}


def test_nothing_is_deployed_if_fields_would_be_lost_without_consent(cluster):
    (cluster.folder / "hall.py").write_text(HEAD + empty("Hall"))
    cluster.dropped = ["title"]
    assert cluster.moot("deploy hall.py --json").json["error"]["next"].endswith("pass --drop-fields")
    assert cluster.code == {}


@pytest.mark.parametrize("is_restamped", [False, True])
def test_a_project_of_format_5_gains_spaces_and_page_access_only_with_consent(cluster, is_restamped):
    cluster.write_wiki()
    files = from_path(cluster.folder)
    cluster.code["wiki"] = stored(files, 5).encode()
    if is_restamped:
        cluster.restamped["wiki"], cluster.code["wiki"] = cluster.code["wiki"], files.encode()
    before = dict(cluster.code)

    refused = cluster.moot("deploy --json")
    _, space, pages = refused.json["error"]["message"].splitlines()
    assert "search: access: the project would gain this space" in space
    assert "search: access: the pages of wiki could start to use this space" in pages
    assert "--force" in refused.json["error"]["next"]
    checked = cluster.moot("deploy --check --json")
    assert (refused.code, checked.code, checked.json["warnings"]) == (Exit.REFUSED, Exit.DONE, [space, pages])
    assert (cluster.code, cluster.settings) == (before, {})

    assert cluster.moot("deploy --force --json").json["warnings"] == [space, pages]
    assert cluster.settings == {"search": {"page_spaces": ["wiki"]}}
    assert cluster.moot("deploy --json").json["warnings"] == []


@pytest.mark.parametrize("command", ["deploy hall.py", "space deploy hall hall.py"])
def test_a_check_names_the_narrowed_places_only_over_code_of_an_earlier_release(cluster, command):
    source = cluster.folder / "hall.py"
    handler = '    @read.http("/a")\n    def page(self, request: Request) -> str:\n        return request.query["a"]\n'
    source.write_text(f"from moot import Request\n{HEAD}{empty('Hall')}{handler}")
    cluster.code["hall"] = from_path(source).encode()
    assert cluster.moot(f"{command} --check --json").json["warnings"] == []

    cluster.code["hall"] = stored(from_path(source), 8).encode()
    (warning,) = cluster.moot(f"{command} --check --json").json["warnings"]
    assert warning.startswith("hall.py:6: `page` answers 400")

    cluster.answers["DeploySpace"] = lambda request: InvalidBundle("this release does not read the format")
    assert "`page` answers 400" in cluster.moot(f"{command} --check").out


@pytest.mark.parametrize(
    ("format", "description"), [(6, ""), (5, 'spaces = ["wiki:Search"]\nsettings.search.page_spaces = []')]
)
def test_a_project_that_the_rules_give_nothing_needs_no_consent(cluster, format, description):
    cluster.write_wiki(description)
    cluster.code["wiki"] = stored(from_path(cluster.folder), format).encode()
    assert list(cluster.moot("deploy --json").json["spaces"]) == ["search", "wiki"]


@pytest.mark.parametrize(
    ("command", "spaces"), [("deploy hall.py", ["hall", "porch"]), ("space deploy hall hall.py:Hall", ["hall"])]
)
def test_all_that_the_cluster_finds_exposed_is_listed_before_anything_is_deployed(cluster, command, spaces):
    def deploy(request):
        exposed = [f"{request.space} would serve more"]
        return cluster._deploy(request) | planned(access=exposed)

    (cluster.folder / "hall.py").write_text(HEAD + empty("Hall") + empty("Porch"))
    cluster.answers["DeploySpace"] = deploy
    exposed = [f"{space} would serve more" for space in spaces]
    assert cluster.moot(f"{command} --json").json["error"]["message"].splitlines()[1:] == exposed
    checked = cluster.moot(f"{command} --check")
    assert {*exposed, "a deployment needs your consent; without a terminal, it requires --force"} <= set(rows_in(checked.out))
    assert (checked.code, cluster.code) == (Exit.DONE, {})
    assert cluster.moot(f"{command} --force --json").json["warnings"] == exposed
    assert sorted(cluster.code) == spaces


def test_a_shorter_history_of_an_existing_space_is_confirmed_with_the_code(cluster, monkeypatch):
    cluster.write_wiki("settings.wiki.history_days = 1")
    plan = planned(history=["old commands go"])
    cluster.answers["GetPlan"] = plan
    cluster.answers["DeploySpace"] = lambda request: cluster._deploy(request) | {"space": {"deployments": 1}}
    assert cluster.moot("deploy --json --force --drop-fields").json["error"]["next"].endswith("pass --drop-history")
    assert cluster.code == {}

    cluster.dropped = ["title"]
    questions = answering(monkeypatch, True)
    assert (cluster.moot("deploy").code, len(questions)) == (Exit.DONE, 1)
    assert [each.consent for each in cluster.asked("ConfigureSpace") if each.space == "wiki"] == [plan["plan"]["digest"]]
