"""Tests for what a client that no gate admits can learn about a secure cluster."""

from __future__ import annotations

import json
import ssl
import tomllib
from collections.abc import Callable, Iterator
from functools import partial
from http.client import HTTPSConnection
from pathlib import Path

import pytest

from cluster.errors import ClusterError, PermissionDenied, UnknownDocument
from cluster.foundation.command_errors import Exit
from cluster.foundation.session.operations import Consistency
from cluster.ids import Position
from cluster.router.grpc.documents import SERVICE
from cluster.sync import Client, connect
from cluster.v1 import documents_pb2 as wire
from tests.cli.terminal import called, moot
from tests.foundation.security.providers import keycloak

DIARY = """
from moot import Aggregate, Command, Document, Principal, anyone, field, measure, on, read


class Diary(Document):
    owner: Principal = field.public()

    @read.gate
    def is_own(self, who: Principal) -> bool:
        return who == self.owner

    @on.construct
    def open(self, ctx: Command) -> None:
        self.owner = ctx.sender

    @on.message
    def write(self, ctx: Command, text: str) -> None: ...

    @on.delete
    def burn(self, ctx: Command) -> bool:
        return True

    @read.export
    def pages(self) -> int:
        return 1


class Diaries(Aggregate, source=Diary.pages):
    gate = anyone
    number = measure.count()
    by_pages = measure.index()
"""
RULES = {
    "closed": "",
    "open": "    listing = anyone\n",
    "ours": "    @read.listing\n    def staff(self, who: Principal) -> bool:\n        return who.authority == 'staff'\n",
    "broken": "    @read.listing\n    def failing(self, who: Principal) -> bool:\n        return who == self.owner\n",
}
"""Spaces, and what their class says about lists."""
USERS = {"olga@staff": "operator", "owen@acme": "owner:closed", "alice@staff": "", "mallory@acme": ""}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The folder of a secure cluster, with a context file for each user. Every space has the diary `ann`."""
    folder = tmp_path_factory.mktemp("strangers")

    def done(*arguments: str) -> None:
        assert called(*arguments, cwd=folder).code == Exit.DONE, arguments

    try:
        assert moot("up", "--secure", "--nodes", "1", "--shards", "2", "--detach", cwd=folder).code == Exit.DONE
        done("authority", "add", "staff", "--cluster")
        done("authority", "add", "acme", "--cluster")
        for who, role in {**USERS, "ann@acme": ""}.items():
            done("token", "create", who, "--ttl", "1h", "--context", f"{who}.toml")
            if role:
                done("access", "grant", who, role, "--reason", "a test")
        for space, rule in RULES.items():
            (folder / f"{space}.py").write_text(DIARY.replace("    @read.gate", f"{rule}\n    @read.gate", 1))
            done("space", "deploy", space, f"{space}.py")
        with connect(context=folder / "ann@acme.toml") as ann:
            for space in RULES:
                ann.create(space, "ann")
        yield folder
    finally:
        called("down", cwd=folder)


def as_user(cluster: Path, who: str) -> Client:
    return connect(context=cluster / f"{who}.toml", open_timeout_ms=20_000, call_timeout_ms=30_000)


def refusal(call: Callable[[], object]) -> ClusterError | None:
    """The error with which a call ends."""
    try:
        call()
    except ClusterError as error:
        return error
    return None


@pytest.mark.parametrize(
    ("who", "spaces"),
    [
        ("olga@staff", {"closed", "open", "ours", "broken"}),
        ("owen@acme", {"closed", "open"}),
        ("alice@staff", {"open", "ours"}),
        ("mallory@acme", {"open"}),
    ],
)
def test_keys_are_listed_only_for_principals_that_the_class_allows(cluster: Path, who: str, spaces: set[str]) -> None:
    with as_user(cluster, who) as client:
        refused = {space: refusal(lambda space=space: list(client.list(space))) for space in RULES}
        for space in spaces:
            assert [key for key, _ in client.list(space)] == ["ann"]
        for space in RULES:  # the index shows this key to everybody
            assert next(iter(client.feed(space, "Diaries"))).document == "ann"
        assert client.aggregate("closed", "Diaries").value == {"number": 1}
    assert {space for space, error in refused.items() if error is None} == spaces
    told = [error for error in refused.values() if error is not None]
    assert all(type(error) is PermissionDenied and "`listing = anyone`) sees all keys" in error.message for error in told)


def outcomes(client: Client, key: str) -> dict[str, tuple[object, ...]]:
    """How everything that can be asked of a document ends, as far as a client is told."""
    at = client.document("closed", key)
    calls = {
        "read": lambda: client.read("closed", key),
        "send": lambda: client.send("closed", key, "write", {"text": "hello"}),
        "read at": lambda: client.read("closed", key, consistency=Consistency.AT_LEAST, at_least=Position(1, 1)),
        "read later": lambda: client.read("closed", key, consistency=Consistency.AT_LEAST, at_least=Position(2, 9)),
        "read any": lambda: client.read("closed", key, consistency=Consistency.ANY),
        "large": lambda: client.send("closed", key, "write", {"text": "hello" * 10_000}),
        "unfit": lambda: client.send("closed", key, "write", {"text": 3}),
        "unknown": lambda: client.send("closed", key, "shout", {}),
        "repeated": lambda: client.send("closed", key, "write", {"text": "other"}, idempotency_key="one"),
        "again": lambda: client.send("closed", key, "write", {"text": "hello"}, idempotency_key="one"),
        "add": lambda: at.add("likes").result(),
        "delete": lambda: client.delete("closed", key),
        "answer": lambda: at.answer("1", True),
        "watch": lambda: next(iter(client.watch("closed", key))),
        "blob": lambda: client.blob("closed", key, "0" * 64),
    }
    named = wire.Document(space="closed", key=key)
    for method, request in {
        "Read": wire.ReadRequest(document=named, arguments=b"{"),
        "Send": wire.SendRequest(document=named, channel="write", payload=b"{"),
        "Delete": wire.DeleteRequest(document=named, idempotency_key=b"a"),
        "Answer": wire.AnswerRequest(document=named, ask="1", value=b"{"),
    }.items():
        calls[method] = partial(client.call, SERVICE, method, request, getattr(wire, f"{method}Response"))
    found = {name: refusal(call) for name, call in calls.items()}
    return {name: (type(error), error and (error.message, error.details, error.applied)) for name, error in found.items()}


def test_an_unauthorized_client_cannot_tell_a_private_document_from_a_missing_one(cluster: Path) -> None:
    with as_user(cluster, "ann@acme") as ann:
        ann.create("closed", "burnt")
        ann.delete("closed", "burnt")
    with as_user(cluster, "mallory@acme") as mallory:
        closed, missing, deleted = (outcomes(mallory, key) for key in ("ann", "nobody", "burnt"))
    assert closed == missing
    assert deleted == missing
    assert {error for name, (error, _) in closed.items() if name.lower() != "answer"} == {UnknownDocument}


def test_an_unknown_space_does_not_show_the_others(cluster: Path) -> None:
    with as_user(cluster, "mallory@acme") as mallory:
        calls = (
            lambda: mallory.read("none", "ann"),
            lambda: list(mallory.list("none")),
            lambda: mallory.aggregate("none", "All"),
        )
        assert {str(refusal(call)) for call in calls} == {"no space 'none' is deployed"}


@pytest.mark.parametrize(
    ("path", "status"), [("/-/live", 200), ("/-/ready", 200), ("/-/moot.js", 200), ("/-/metrics", 401), ("/open/ann/", 401)]
)
def test_without_a_token_pages_reveal_only_whether_a_node_serves(cluster: Path, path: str, status: int) -> None:
    assert opened(cluster, path)[0] == status


def opened(cluster: Path, path: str) -> tuple[int, dict[str, str], bytes]:
    """What somebody without a token gets: status, headers and body."""
    known = tomllib.loads((cluster / "olga@staff.toml").read_text())
    trusting = ssl.create_default_context(cadata=known["ca"])
    connection = HTTPSConnection(known["addresses"][0], context=trusting, timeout=30)
    try:
        connection.request("GET", path)
        answer = connection.getresponse()
        return answer.status, {name: value for name, value in answer.getheaders() if name != "date"}, answer.read()
    finally:
        connection.close()


def test_a_public_page_reveals_nothing_about_its_documents(cluster: Path) -> None:
    """It may reach the provider where people log in, which nobody asks here: its keys are given."""
    (cluster / "board" / "static").mkdir(parents=True)
    (cluster / "board" / "__init__.py").write_text(
        DIARY.replace("Diary(Document)", 'Diary(Document, page="static/index.html")')
    )
    (cluster / "board" / "static" / "index.html").write_text("<!doctype html><title>Diary</title>")
    (cluster / "keys.json").write_text(json.dumps(keycloak("https://login.example").key_set))
    provider = ("--issuer", "https://login.example", "--audience", "board", "--keys", "keys.json", "--spaces", "board")
    pages = ("--client-id", "board-web", "--pages-reach", "https://api.login.example")
    for arguments in (("space", "deploy", "board", "board"), ("authority", "add", "people", *provider, *pages)):
        assert called(*arguments, cwd=cluster).code == Exit.DONE
    with as_user(cluster, "ann@acme") as ann:
        ann.create("board", "ann")
    status, headers, body = opened(cluster, "/board/ann/")
    assert (status, body) == (200, b"<!doctype html><title>Diary</title>")
    assert "frame-src 'self' https://login.example https://api.login.example" in headers["content-security-policy"]
    assert opened(cluster, "/board/none/") == (status, headers, body)
    assert opened(cluster, "/board/ann/-watch")[0] == opened(cluster, "/board/none/-watch")[0] == 401
    assert json.loads(opened(cluster, "/-/login")[2])["providers"][0]["client_id"] == "board-web"


def test_operators_and_owners_get_the_real_error(cluster: Path) -> None:
    for who in ("olga@staff", "owen@acme"):
        with as_user(cluster, who) as client:
            assert type(refusal(lambda: client.read("closed", "ann"))) is PermissionDenied
            assert type(refusal(lambda: client.send("closed", "ann", "write", {"text": "hello"}))) is PermissionDenied
            assert "never created" in str(refusal(lambda: client.read("closed", "nobody")))


def audited(cluster: Path, who: str) -> list[tuple[str, str, str]]:
    """The lines of the audit log about a user: method, target and outcome."""
    text = "".join(path.read_text(errors="replace") for path in cluster.rglob("*.log"))
    lines = [json.loads(line.partition("cluster.audit: ")[2]) for line in text.splitlines() if "cluster.audit: {" in line]
    assert all(line["address"] == "127.0.0.1" for line in lines if line.get("who") == who)
    return [(line["method"], line.get("target", ""), line["outcome"]) for line in lines if line.get("who") == who]


def test_each_refusal_has_a_line_in_the_audit_log(cluster: Path) -> None:
    token = called("token", "create", "eve@acme", "--ttl", "1h", "--space", "closed", "--context", "eve.toml", cwd=cluster)
    assert token.code == Exit.DONE
    expected = {
        ("GetStatus", "", "PERMISSION_DENIED"),
        ("List", "closed", "PERMISSION_DENIED"),
        ("Read", "closed/ann", "PERMISSION_DENIED"),
        ("Send", "closed/ann", "PERMISSION_DENIED"),
        ("Watch", "closed/ann", "PERMISSION_DENIED"),
        ("use", "open", "PERMISSION_DENIED"),
    }
    with connect(context=cluster / "eve.toml") as eve:
        while set(lines := audited(cluster, "eve@acme")) != expected:  # there are so many a second
            assert set(lines) < expected
            for call in (
                lambda: eve.read("closed", "ann"),
                lambda: eve.send("closed", "ann", "write", {"text": "a secret"}),
                lambda: next(iter(eve.watch("closed", "ann"))),
                lambda: list(eve.list("closed")),
                lambda: eve.read("open", "ann"),
                lambda: eve.admin("GetStatus"),
            ):
                assert refusal(call) is not None
    assert len(lines) == len(expected)
