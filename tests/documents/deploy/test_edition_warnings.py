"""Tests that a deployment warns of exactly the rules that the edition of its code lacks."""

import json

import pytest
from cluster.documents.deploy.edition_changes import CHANGES

from cluster.documents.deploy.bundle import EXAMPLE_FILE, FORMAT, Bundle, from_path, from_source
from cluster.documents.deploy.checks.link_check import may_link
from cluster.documents.deploy.checks.omitted_files import omission_warnings
from cluster.documents.deploy.fingerprints import examples
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.deploy.new_code import Choice
from cluster.documents.deploy.old_pins import ignored_pins_in
from cluster.documents.deploy.project import check_keys
from cluster.documents.stored_formats.rules import ALL_SERVABLE_FILES, REVISED_BASES, STRICT_BASES, STRICT_PROJECT_KEYS
from cluster.errors import InvalidBundle

HEAD = """from moot import Aggregate, Command, Document, Principal, Record, anyone, field, link, measure, on, read
class Row(Record):
    n: int = 0
class Room(Document{options}):
    @read.export
    def row(self) -> Row: ...
"""
LINK = "    gate = anyone\n    peer = link(row, key=lambda self: 'other')\n"
HANDLER = "    @on.message\n    def go(self, ctx: Command) -> bool:\n        return self.peer.present\n"
PAGE = "    @read.http('/')\n    def page(self) -> str:\n        return str(self.peer.present)\n"
GATE = "    @read.gate\n    def enter(self, who: Principal) -> bool:\n        return {}\n"
INDEX = "    gate = anyone\nclass Rooms(Aggregate, source=Room.row):\n    gate = anyone\n    every = measure.index()\n"
CHAT = "    gate = anyone\n" + "".join(
    f"    @on.message\n    def {name}(self, ctx: Command) -> None: ...\n" for name in ("claim_reply", "regenerate")
)


def choice(members, pin, options=""):
    bundle = from_source(HEAD.format(options=options) + members, name="room").pinned(pin)
    return Choice(bundle, BundleLoader().load(bundle.encode()))


@pytest.mark.parametrize(
    ("members", "pin", "advice"),
    [
        (HANDLER, None, "add `stale_ok=True` to it"),
        (HANDLER, 5, ", in place of the current pin."),
        (HANDLER, 6, None),
        (HANDLER + PAGE, 5, None),
        ("", 5, None),
    ],
)
def test_older_code_is_warned_of_a_link_that_only_handlers_read(members, pin, advice):
    warnings = choice(LINK + members, pin).warnings()
    assert [advice in each for each in warnings] == [True] * bool(advice)


@pytest.mark.parametrize(("pin", "count"), [(3, 1), (4, 0)])
def test_a_link_may_show_a_stale_value_before_edition_0_4(pin, count):
    warnings = choice(LINK, pin).warnings()
    assert ["shows its stale value" in each and "# moot: edition" in each for each in warnings] == [True] * count


@pytest.mark.parametrize(("options", "count"), [("", 0), (", on_missing='create'", 1)])
def test_a_gate_that_reads_a_link_cannot_admit_a_first_use(options, count):
    members = LINK.replace("    gate = anyone\n", GATE.format("self.peer.present"))
    warnings = choice(members, FORMAT, options).program.warnings()
    assert sum("is empty at creation" in each for each in warnings) == count


@pytest.mark.parametrize(("pin", "count"), [(None, 1), (5, 0), (6, 0)])
def test_only_unpinned_code_is_warned_that_its_asks_are_gated(pin, count):
    members = GATE.format("True") + "    @on.message\n    def go(self, ctx: Command) -> None:\n        ctx.ask(1, 2, 3, 4)\n"
    made = choice(members, pin)
    assert sum("an answer bypasses the gate" in each for each in made.warnings()) == count
    assert made.bundle.gates_asks is (pin != 5)


@pytest.mark.parametrize(
    ("members", "pin", "advisory"),
    [
        (INDEX, 4, None),
        (INDEX, 5, "too large for its index"),
        (INDEX, 7, None),
        (CHAT, 5, "can repeat a tool call"),
        (CHAT, 6, None),
        (CHAT, None, None),
    ],
)
def test_an_advisory_names_the_editions_that_lose_or_repeat_work(members, pin, advisory):
    assert [advisory in each for each in choice(members, pin).advisories()] == [True] * bool(advisory)


def test_unpinned_code_has_the_revised_bases_but_no_other_rule_of_that_edition():
    bundle = from_source("")
    assert {each.is_in_base for each in CHANGES if each.since >= REVISED_BASES and each.applies_to(bundle)} == {True}


def test_a_pin_changes_only_the_bases():
    content = b"\n_HAS_0_5_RULES = False\n"
    pinned = Bundle("room", (("moot/yjs/ydocument.py", content), ("room.py", content))).pinned(5)
    assert [path for path, each in pinned.files if b"True" in each] == ["moot/yjs/ydocument.py"]


@pytest.mark.parametrize(("pin", "is_strict"), [(3, False), (4, True), (5, True), (None, False)])
def test_heuristics_reject_code_from_edition_0_4_on_and_only_with_a_pin(pin, is_strict):
    assert from_source("").pinned(pin).is_strict is is_strict


def test_only_the_first_pin_counts():
    pin = b'# moot: edition = "0.5"\n'
    assert list(ignored_pins_in(pin * 2, is_entry=True)) == [(2, "0.5", "only the first one counts, so remove one of them")]


def test_an_ineffective_key_is_an_error_from_edition_0_7_on(tmp_path):
    (tmp_path / "pyproject.toml").write_text("[tool.moot]\ncolour = 1\n")
    (tmp_path / "room.py").write_text("")
    assert len(check_keys(tmp_path / "room.py", STRICT_PROJECT_KEYS - 1, ())) == 1
    with pytest.raises(InvalidBundle, match="colour"):
        check_keys(tmp_path / "room.py", STRICT_PROJECT_KEYS, ())


@pytest.mark.parametrize("pin", [ALL_SERVABLE_FILES - 1, ALL_SERVABLE_FILES])
def test_a_pin_is_recommended_only_for_the_static_files_that_it_would_add(tmp_path, pin):
    site = tmp_path / "site"
    for name in ("__init__.py", "static/index.html", "static/.env", "static/dist/a.js"):
        (site / name).parent.mkdir(parents=True, exist_ok=True)
        (site / name).write_text("")
    warnings = omission_warnings(site, from_path(site).pinned(pin))
    assert ["To deploy it" in each for each in warnings] == [False, pin < ALL_SERVABLE_FILES]


def test_a_project_must_name_a_document_inside_itself(tmp_path):
    (tmp_path / "outside.py").write_text("")
    (tmp_path / "project").mkdir()
    for name in ("../outside.py", "missing.py"):
        (tmp_path / "project/pyproject.toml").write_text(f"[tool.moot]\ndocument = {json.dumps(name)}\n")
        with pytest.raises(InvalidBundle, match="must be a Python file or a package in"):
            from_path(tmp_path / "project")


def test_an_example_is_recognized_by_its_mark_or_by_the_hash_of_an_earlier_release(monkeypatch):
    own = from_source(f"NAME = {EXAMPLE_FILE!r}")
    assert examples.is_example_code("poll", own.as_example().encode())
    assert not examples.is_example_code("poll", own.encode())
    monkeypatch.setattr(examples, "code_hash", lambda _: bytes.fromhex("21cf9a9af7c5c34e"))
    assert [examples.is_example_code(space, own.encode()) for space in ("poll", "chat")] == [True, False]


def test_a_bundle_that_mentions_no_link_or_role_has_none():
    assert [may_link(each) for each in (b"plain", b"link", b"policy_of", b"roles")] == [False, True, True, True]


@pytest.mark.parametrize(("pin", "is_strict"), [(STRICT_BASES - 1, False), (STRICT_BASES, True)])
def test_the_open_default_of_a_base_is_undeployable_from_edition_0_6_on(pin, is_strict):
    base = b"from moot import Document\nclass YDocument(Document):\n    def may_read(self, who): return True\n"
    note = b"from moot import anyone\nfrom moot.yjs.ydocument import YDocument\nclass Note(YDocument):\n    gate = anyone\n"
    bundle = Bundle("note", (("moot/yjs/ydocument.py", base), ("note.py", note))).pinned(pin)
    findings = BundleLoader().load(bundle.encode()).declaration.undeployable
    assert ["does not override may_read" in each.reason for each in findings] == [True] * is_strict


def test_a_link_to_the_export_of_a_base_with_a_space_is_reported():
    source = HEAD.format(options=", space='rooms'") + "class Hall(Room, space='halls'):\n" + LINK.replace("(row", "(Room.row")
    (warning,) = BundleLoader().load(from_source(source, name="room").encode()).warnings()
    assert "reads the document's own space, and not rooms" in warning
