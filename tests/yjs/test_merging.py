"""Tests that a merge keeps every valid update, and survives every invalid one."""

import asyncio
import signal

import pytest
from pycrdt import Doc, Map, Text, XmlElement, XmlFragment, XmlText, merge_updates

from cluster.yjs import merging
from cluster.yjs.encoding import EMPTY_UPDATE, is_well_formed
from cluster.yjs.merging import merge

MALFORMED = {
    "empty": b"",
    "text": b"not Yjs",
    "a huge count": b"\xff\xff\xff\xff\x0f",
    "an endless number": b"\xff" * 100,
    "invalid UTF-8": b"\1\1\7\0\4\1\1t\1\xff\0",
    "an empty string": b"\1\1\7\0\4\1\1t\0\0",
    "an item that follows itself": b"\1\1\7\0\x84\7\0\1x\0",
    "an item inside a later item": b"\1\1\7\0\4\0\7\5\1x\0",
    "an unknown type": b"\1\1\7\0\7\1\1t\x09\0",
    "an embed that is not JSON": b"\1\1\7\0\5\1\1t\1{\0",
    "an empty deletion": b"\0\1\7\1\0\0",
    "deep nesting": b"\1\1\7\0\x08\1\1t\1" + b"\x75\1" * 5000 + b"\x7e\0",
}
UNUSABLE = {"an item inside a string": b"\1\2\7\0\4\1\1u\1x\4\0\7\0\1y\0"}
"""Updates that are well-formed, but that pycrdt rejects."""
FAULTS = {
    "panic": "raise BaseException",
    "crash": "os.abort()",
    "loop with the GIL": "sum(range(1 << 62))",
}


@pytest.fixture(autouse=True, scope="module")
def _no_children():
    yield
    merging.stop_children()


def typed(*words):
    """Return a text, and the updates with which the words were appended to it."""
    doc, updates = Doc(), []
    text = doc.get("t", type=Text)
    doc.observe(lambda event: updates.append(event.update))
    for word in words:
        text += word
    return text, updates


def text_of(snapshot):
    doc = Doc()
    doc.apply_update(snapshot)
    return str(doc.get("t", type=Text))


def test_every_kind_of_content_is_well_formed_unless_truncated():
    text, updates = typed("é😀", "b", "c")
    text.insert(0, "bold", {"bold": True})
    text.insert_embed(0, {"image": "a.png"})
    del text[1:3]
    text.doc["map"] = Map({"values": [None, True, False, 1, -70000, 0.1, 2**60, "s", b"b", {"a": []}], "doc": Doc()})
    text.doc["xml"] = XmlFragment([XmlElement("p", {"level": 1}, [XmlText("x")])])
    del text.doc["xml"].children[0]
    whole = text.doc.get_update()
    assert all(map(is_well_formed, [whole, *updates, merge_updates(updates[0], updates[2])]))
    assert not any(is_well_formed(whole[:size]) for size in range(len(whole)))


@pytest.mark.parametrize("update", MALFORMED.values(), ids=MALFORMED)
def test_malformed_updates_are_recognized(update):
    assert not is_well_formed(update)


async def test_invalid_updates_are_skipped():
    assert all(map(is_well_formed, UNUSABLE.values()))
    _, (first, second) = typed("a", "b")
    merged = await merge(EMPTY_UPDATE, [first, *MALFORMED.values(), *UNUSABLE.values(), second])
    assert merged == await merge(EMPTY_UPDATE, [first, second])
    assert text_of(merged) == "ab"


async def test_an_update_waits_in_the_snapshot_for_its_predecessor():
    text, updates = typed("a", "b", "c")
    del text[1]
    snapshot = EMPTY_UPDATE
    for update in reversed(updates):
        snapshot = await merge(snapshot, [update])
    assert text_of(snapshot) == "ac"


async def test_deleted_text_leaves_the_snapshot():
    text, updates = typed("a ", "secret")
    snapshot = await merge(EMPTY_UPDATE, updates)
    del text[2:]
    assert b"secret" in snapshot
    assert b"secret" not in await merge(snapshot, updates[2:])


@pytest.mark.slow
async def test_an_unreadable_snapshot_is_never_replaced():
    with pytest.raises(ChildProcessError, match="snapshot"):
        await merge(b"not Yjs", typed("a")[1])


@pytest.fixture
def plant(tmp_path, monkeypatch):
    """Returns a function that makes the children's pycrdt run a statement for each update that contains `poison`."""

    def planted(statement):
        (tmp_path / "sitecustomize.py").write_text(
            "import os, pycrdt\n"
            "def apply_update(doc, update, original=pycrdt.Doc.apply_update):\n"
            f"    if b'poison' in update: {statement}\n"
            "    original(doc, update)\n"
            "pycrdt.Doc.apply_update = apply_update\n"
        )

    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(merging, "CPU_S", 0.2)
    merging.stop_children()
    yield planted
    merging.stop_children()


@pytest.mark.slow
@pytest.mark.parametrize("fault", FAULTS.values(), ids=FAULTS)
async def test_an_update_that_breaks_pycrdt_is_skipped_while_the_event_loop_runs(plant, fault, caplog):
    plant(fault)
    merged = asyncio.create_task(merge(EMPTY_UPDATE, [*typed("poison")[1], *typed("a")[1]]))
    await asyncio.sleep(0)
    assert not merged.done()
    assert text_of(await merged) == "a"
    assert "skipped an update" in caplog.text


@pytest.mark.slow
async def test_a_killed_child_does_not_condemn_an_update(plant):
    plant(f"os.kill(os.getpid(), {signal.SIGKILL.value})")
    with pytest.raises(ChildProcessError, match="killed"):
        await merge(EMPTY_UPDATE, typed("poison")[1])
