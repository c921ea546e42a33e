"""Tests that an invalid manifest is rejected as a whole, with the line of every error."""

from __future__ import annotations

import base64
import json
from pathlib import Path
from typing import Any

import pytest

from tests.documents.conftest import loaded_from

pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

from cluster.documents.deploy.bundle import Bundle, decode, from_path
from cluster.documents.deploy.ineffective.viewer_check import chosen_viewers
from cluster.documents.deploy.loader import BundleLoader
from cluster.errors import InvalidBundle
from cluster.ids import Principal
from tests.documents.wasm.auctions import MANIFEST, PUPPET, bundle, compiled


def refusal(data: bytes) -> str:
    with pytest.raises(InvalidBundle) as refused:
        BundleLoader().load(data)
    return str(refused.value)


def field(type: str, **options: Any) -> dict[str, Any]:
    return {"fields": MANIFEST["fields"] | {"more": {"type": type, **options}}}


def policy(condition: str) -> dict[str, Any]:
    return {"policies": MANIFEST["policies"] | {"may_see": condition}}


@pytest.mark.parametrize(
    ("changes", "told"),
    [
        ({"colour": "red"}, "unknown field `colour`"),
        ({"document": "my auction"}, "document: 'my auction' is not a valid name"),
        ({"fields": {"None": "int"}}, "fields.None: 'None' is a Python keyword"),
        ({"policies": MANIFEST["policies"] | {"if": "True"}}, "policies.if: 'if' is a Python keyword"),
        (field("set[int]"), "fields.more: set[int] is not a known type"),
        (field("__import__('os')"), "fields.more: __import__('os') is not a known type"),
        (field("int", default="one"), "fields.more: "),
        (field("int"), "field more has no default"),
        (field("int", default=1, visible="nobody"), "fields.more: there is no policy 'nobody'"),
        (policy("self.close()"), "policies.may_see: self.close() cannot be part of a condition"),
        (policy("row.colour == 1"), "policies.may_see: row has no field 'colour'"),
        (policy("self._moot_root"), "policies.may_see: self has no field '_moot_root'"),
        (policy("who.authority == 'acme'"), "policies.may_see: who.authority cannot be part of a condition"),
        (policy("[one for one in self.bids]"), "cannot be part of a condition"),
        (policy("self.bids[who]._moot_root"), "policies.may_see: self.bids[who] has no field '_moot_root'"),
        (policy("self.title[0]"), "policies.may_see: self.title[0] cannot be part of a condition"),
        (policy("len(self.bids[who.authority].cents)"), "policies.may_see: who.authority cannot be part of a condition"),
        (policy("self.closed or true"), "policies.may_see: write True"),
        (policy("row.cents > -who"), "policies.may_see: -who cannot be part of a condition"),
        ({"policies": MANIFEST["policies"] | {"anyone": "who == 'ann@acme'"}}, "policies.anyone: the name anyone is taken"),
        ({"policies": MANIFEST["policies"] | {"gate": "self.closed"}, "gate": "gate"}, "policies.gate: the name gate is taken"),
        ({"presence": {"here": {"value": "int"}}}, "here does not specify a Record"),
        ({"presence": {"title": {"value": "Bid"}}}, "presence.title: the name title is taken"),
        ({"links": {"other": {"export": "highest"}}}, "links.other: links are supported only in JavaScript"),
        ({"record_upgrades": {"1 Offer": {}}}, "record_upgrades.1 Offer: the name of a record upgrade must be the old version"),
        ({"record_upgrades": {"1 Bid": {}}}, "record_upgrades.1 Bid: cannot upgrade to version 1 from since=1"),
        ({"messages": {"file": {"args": {"document": "str"}}}}, "cannot be named document"),
        ({"listing": "self.closed"}, "listing: self has no field 'closed'"),
        (
            {"listing": "anyone", "policies": MANIFEST["policies"] | {"listing": "self.closed"}},
            "listing: the name listing is taken",
        ),
        ({"policies": MANIFEST["policies"] | {"\ufb01t": "self.closed"}}, "policies.\ufb01t: '\ufb01t' is not a valid name"),
        (field("-" * 499 + "1"), "fields.more: maximum recursion depth exceeded"),
        ({"alarms": {"play": {}}}, "alarms.play: the name play is taken in messages: choose another one"),
        ({"messages": {"bid": {"reads": ["bid"]}}}, "messages.bid: there is no field 'bid'"),
        ({"messages": {"bid": {"reads": ["bids[args.who]"]}}}, "messages.bid: cannot select a row by args.who"),
        ({"messages": {"bid": {"reads": ["title[who]"]}}}, "messages.bid: str has no keyed entries"),
        ({"views": {"mine": {"result": "int", "reads": ["bids[who]"]}}}, 'write "who": true'),
        ({"routes": {"page": {"path": "page"}}}, "routes.page: the path of an HTTP handler must start with /"),
        ({"routes": {"page": {"path": "/{at}"}}}, "routes.page: invalid path parameters: the handler has no parameter at"),
        ({"routes": {"page": {"path": "/", "method": "HEAD"}}}, "Invalid enum value 'HEAD'"),
        ({"routes": {"page": {"path": "/", "method": "PUT", "body": "Bids"}}}, "routes.page: Bids is not a known type"),
        ({"space": "my space"}, "space: "),
        ({"sends": {"my space": {}}}, "sends.my space: "),
        ({"sends": {"purse": {"receive": {"coins": "coin"}}}}, "sends.purse: coin is not a known type"),
        ({"upgrades": {"3": {}}}, "cannot upgrade to version 1 from since=3"),
    ],
)
def test_a_wrong_member_is_named(changes: dict[str, Any], told: str) -> None:
    assert told in refusal(bundle(**changes))


@pytest.mark.parametrize(
    ("said", "who"),
    [
        ({}, set()),
        ({"listing": "anyone"}, {"ann@acme", "bob@acme"}),
        ({"listing": "who == 'ann@acme'"}, {"ann@acme"}),
        ({"policies": MANIFEST["policies"] | {"listing": "True"}}, set()),
    ],
)
def test_a_manifest_declares_who_may_list_the_documents(said: dict[str, Any], who: set[str]) -> None:
    program = BundleLoader().load(bundle(**said))
    assert {each for each in ("ann@acme", "bob@acme") if program.lists_to(Principal.parse(each))} == who


def test_all_findings_are_reported_with_their_lines() -> None:
    given = bundle(fields={"title": "text"}, policies={}, messages={"go": {"reads": ["x"]}}, alarms={}, views={})
    lines = dict(decode(given).files)["document.json"].decode().splitlines()
    found = [line.split(":") for line in refusal(given).splitlines()]
    assert [(file, lines[int(line) - 1].strip()) for file, line, *_ in found] == [
        ("document.json", '"title": "text"'),
        ("document.json", '"go": {'),
    ]


def test_a_finding_causes_no_cascading_findings() -> None:
    fields = MANIFEST["fields"] | {"closed": "boolean"}
    found = refusal(bundle(fields=fields, **policy("self.close() or row.bidder == who")))
    assert [line.split(": ")[2] for line in found.splitlines()] == ["policies.may_see", "fields.closed"]
    records = {"Bid": {"bidder": "Principals"}}
    assert [line.split(": ")[2] for line in refusal(bundle(records=records)).splitlines()] == ["records.Bid"]


def test_a_bundle_without_the_module_is_refused() -> None:
    (manifest,) = [each for each in decode(bundle()).files if each[0] == "document.json"]
    assert "there is no file 'auction.wasm'" in refusal(Bundle("document", (manifest,)).encode())


def test_a_page_in_the_directory_is_public(tmp_path: Path) -> None:
    manifest = tmp_path / "document.json"
    manifest.write_text(json.dumps(MANIFEST | {"page": "static/index.html"}))
    (tmp_path / "auction.wasm").write_bytes(compiled(PUPPET))
    with pytest.raises(InvalidBundle, match=r"the package has no file static/index\.html"):
        loaded_from(tmp_path)
    (tmp_path / "static").mkdir()
    for name in ("index.html", "page.js"):
        (tmp_path / "static" / name).write_text(name)
    program = loaded_from(tmp_path)
    for path, name in (("/", "index.html"), ("/static/page.js", "page.js")):
        answer = json.loads(program.public_file(json.dumps({"method": "GET", "path": path}).encode()))
        assert base64.b64decode(answer["bytes"]).decode() == name
    manifest.write_text(json.dumps(MANIFEST))
    assert len(from_path(tmp_path).files) == 2


def test_broken_json_is_refused_at_its_line() -> None:
    assert refusal(Bundle("document", (("document.json", b'{\n"document" "A"}'),)).encode()).startswith("document.json:2: ")


def test_a_manifest_saved_on_windows_works_like_a_clean_one() -> None:
    files = dict(decode(bundle()).files)
    files["document.json"] = files["document.json"].decode().replace("\n", "\r\n").encode("utf-16")
    program = BundleLoader().load(Bundle("document:Auction", tuple(files.items())).encode())
    assert program.schema()["document"] == "Auction"


def test_members_of_a_wrong_form_are_all_named_with_their_lines() -> None:
    given = bundle(version="two", messages={"bid": {"read": ["closed"]}, "go": {}, "sell": {"ids": "many"}}, größe=1)
    lines = dict(decode(given).files)["document.json"].decode().splitlines()
    found = [line.split(": ") for line in refusal(given).splitlines()]
    assert [(lines[int(file.split(":")[1]) - 1].strip(), place) for file, _, place, *_ in found] == [
        ('"bid": {', "messages.bid"),
        ('"sell": {', "messages.sell"),
        ('"version": "two",', "version"),
        ('"größe": 1', "größe"),
    ]


def test_negative_numbers_are_constants() -> None:
    BundleLoader().load(bundle(**field("Literal[-1, 1]", default=-1)))
    BundleLoader().load(bundle(**policy("not row.cents > -1")))


def test_a_number_that_python_does_not_read_is_refused() -> None:
    manifest = b'{"version": ' + b"1" * 5000 + b"}"
    assert "Exceeds the limit" in refusal(Bundle("document", (("document.json", manifest),)).encode())


@pytest.mark.parametrize("who", [False, True])
def test_a_view_with_a_principal_argument_must_also_take_the_viewer(who: bool) -> None:
    view = {"args": {"author": "Principal"}, "result": "int", "reads": ["answer"], "who": who}
    program = BundleLoader().load(bundle(views={"lines_by": view}))
    advice = [mistake.replacement.partition(" to ")[0] for mistake in chosen_viewers(program.declaration)]
    assert advice == ([] if who else ['write "who": true'])
