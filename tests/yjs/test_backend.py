"""Tests reading, editing, restoring and compacting a simulated Yjs document."""

import asyncio
import random
import subprocess
import sys
from base64 import b64encode

import pytest
from pycrdt import Doc, Map, Text, XmlElement, XmlFragment, XmlText

from cluster.documents.deploy.bundle import has_workers
from cluster.errors import PermissionDenied
from cluster.simulate import load as load_class
from cluster.workers import loading
from cluster.yjs import compactor, edit, load, merging, read_text, restore
from tests.yjs.note_path import NOTE
from tests.yjs.simulated import append, document_of


@pytest.fixture(scope="module")
def note_class():
    yield load_class(NOTE)
    merging.stop_children()


@pytest.fixture
def note(note_class):
    return note_class.simulate(by="ann@acme")


def paragraph(*children, tag="paragraph", **attributes):
    return XmlElement(tag, attributes, [XmlText(each) if isinstance(each, str) else each for each in children])


async def rich_text(document):
    """Return the structure, attributes and marks of a document's rich text."""

    def described(node):
        return node.diff() if isinstance(node, XmlText) else (node.tag, dict(node.attributes), [*map(described, node.children)])

    return [*map(described, (await load(document)).get("default", type=XmlFragment).children)]


async def test_rich_text_is_read_as_one_line_per_block(note):
    document = document_of(note)
    assert await read_text(document) == ""
    async with edit(document) as doc:
        items = [paragraph(paragraph(word), tag="listItem") for word in ("tea", "milk")]
        blocks = [paragraph("a <b>", XmlElement("hardBreak"), "c"), paragraph(), paragraph(*items, tag="bulletList")]
        doc["default"] = XmlFragment(blocks)
        doc["default"].children[0].children[0].format(0, 1, {"bold": {}})
        doc["code"] = Text("x = 1\n")
    assert await read_text(document) == "a <b>\nc\n\ntea\nmilk"
    assert await read_text(document, "code") == "x = 1\n"


async def test_an_edit_that_fails_or_changes_nothing_is_not_sent(note):
    async def fail():
        async with edit(document_of(note)) as doc:
            doc["default"] = Text("a")
            raise KeyError

    with pytest.raises(KeyError):
        await fail()
    await append(document_of(note), "")
    assert (await document_of(note).read()).value["last"] == 0


async def test_permissions_apply(note):
    with pytest.raises(PermissionDenied):
        await append(document_of(note, "viewer@acme"), "a")
    with pytest.raises(PermissionDenied):
        await load(document_of(note, "outsider@acme"))


async def test_a_restore_reverts_text_and_keeps_a_concurrent_edit_in_place(note):
    document = document_of(note)
    await append(document, "one two three")
    version = (await load(document)).get_update()
    async with edit(document) as doc:
        doc.get("default", type=Text)[0:3] = "1"
        doc["added"] = Map({"a": 1})
    async with edit(document) as concurrent:
        concurrent.get("default", type=Text).insert(5, " and")
        await restore(document, version)
        assert await read_text(document) == "one two three"
    assert await read_text(document) == "one two and three"
    assert (await load(document)).get("added", type=Map).to_py() == {}


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=(pytest.mark.slow, pytest.mark.extended)) for seed in range(1, 25))]
)
async def test_a_restore_reverts_rich_text_to_any_version(note, seed):
    document, chance, versions = document_of(note), random.Random(seed), []
    for _ in range(12):
        async with edit(document) as doc:
            blocks = doc.get("default", type=XmlFragment).children
            blocks.insert(chance.randint(0, len(blocks)), paragraph("some words", level=1))
            block = blocks[chance.randrange(len(blocks))]
            block.attributes[chance.choice(["level", "align"])] = chance.randint(2, 6)
            text = block.children[0]
            text.insert(chance.randint(0, len(text)), "new")
            text.format(chance.randrange(3), 6, {"bold": chance.choice([{}, None])})
            del text[chance.randrange(len(text))]
            if chance.random() < 0.4:
                del blocks[chance.randrange(len(blocks))]
        versions.append(((await load(document)).get_update(), await rich_text(document)))
        if chance.random() < 0.5:
            version, expected = chance.choice(versions)
            await restore(document, version)
            assert await rich_text(document) == expected


async def test_base64_is_read_as_a_browser_reads_it(note):
    data = b64encode(Doc({"default": Text("abc")}, client_id=1).get_update()).decode()
    assert data.endswith("=")
    await document_of(note).send("push", {"data": f"{data.rstrip('=')}\n"})
    assert await read_text(document_of(note)) == "abc"


def test_the_compactor_merges_files_and_skips_invalid_updates(note):
    document, ann = document_of(note), note.visitor("ann@acme")
    for data in ("not base64", b64encode(b"not Yjs").decode()):
        ann.push(data=data)
    for words in ("a" * 200_000, "b" * 300_000, "c"):  # an inline file, an uploaded file and a message
        asyncio.run(append(document, words))
    note.workers(compactor)
    view = ann.view()
    assert (view["through"], view["updates"]) == (5, {})
    assert asyncio.run(read_text(document)) == "a" * 200_000 + "b" * 300_000 + "c"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("source", "principal"),
    [
        ("from moot.yjs import compactor", "compactor@service"),
        ("from moot.workers import worker\nfrom moot.yjs import compact\nmerger = worker('a@acme')(compact)", "a@acme"),
    ],
)
def test_a_project_gets_the_compactor_by_importing_it(tmp_path, monkeypatch, source, principal):
    monkeypatch.setattr(sys, "path", [*sys.path])
    (tmp_path / "compacting.py").write_text(source)
    try:
        assert [function.principal for function in loading.load(tmp_path).functions] == [principal]
    finally:
        loading.forget(tmp_path)
    assert has_workers(source.encode()), "a bundle would include the file"


@pytest.mark.slow
def test_a_missing_pycrdt_names_the_extra():
    program = "import sys; sys.modules['pycrdt'] = None; from moot.yjs import load"
    assert "pip install 'moot[yjs]'" in subprocess.run([sys.executable, "-c", program], capture_output=True, text=True).stderr


async def test_a_nested_list_starts_a_line_after_the_text_of_its_item(note):
    document = document_of(note)
    async with edit(document) as doc:
        doc["default"] = XmlFragment([paragraph("drinks", paragraph(paragraph("tea"), tag="list"), "and more")])
    assert await read_text(document) == "drinks\ntea\nand more"
