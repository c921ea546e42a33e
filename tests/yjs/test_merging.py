"""Tests that a merge with pycrdt keeps every valid update, or else has no result."""

import msgspec
import pytest
from pycrdt import Doc, Map, Text, XmlElement, XmlFragment, XmlText, merge_updates

from cluster.yjs import merging
from cluster.yjs.encoding import EMPTY_UPDATE, Outline
from cluster.yjs.merging import mask, merge_with_pycrdt, unmask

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
    "an embed that only Python parses": b"\1\1\7\0\5\1\1t\3NaN\0",
    "a subdocument without options": b"\1\1\7\0\x09\1\1t\1a\x7e\0",
}
UNUSABLE = {
    "an item inside a string": b"\1\2\7\0\4\1\1u\1x\4\0\7\0\1y\0",
    "deep nesting": b"\1\1\7\0\x08\1\1t\1" + b"\x75\1" * 5000 + b"\x7e\0",
}
"""Updates that are well-formed, but that only Yjs can judge."""


@pytest.fixture(autouse=True, scope="module")
def _no_children():
    yield
    merging.stop_children()


def is_well_formed(update):
    try:
        Outline(update)
    except ValueError:
        return False
    return True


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
    assert Outline(Outline(whole).map_values(mask)).map_values(unmask) == whole


@pytest.mark.parametrize("update", MALFORMED.values(), ids=MALFORMED)
def test_malformed_updates_are_recognized(update):
    assert not is_well_formed(update)


def test_malformed_updates_are_skipped():
    _, (first, second) = typed("a", "b")
    assert text_of(merge_with_pycrdt([EMPTY_UPDATE, first, *MALFORMED.values(), second])) == "ab"


@pytest.mark.parametrize("update", UNUSABLE.values(), ids=UNUSABLE)
def test_an_update_that_pycrdt_cannot_apply_is_never_skipped(update):
    assert not merge_with_pycrdt([EMPTY_UPDATE, *typed("a")[1], update])


def test_an_update_waits_in_the_snapshot_for_its_predecessor():
    text, updates = typed("a", "b", "c")
    del text[1]
    snapshot = EMPTY_UPDATE
    for update in reversed(updates):
        snapshot = merge_with_pycrdt([snapshot, update])
    assert text_of(snapshot) == "ac"


@pytest.mark.slow
def test_an_unreadable_snapshot_is_never_replaced():
    assert not merge_with_pycrdt([b"not Yjs", *typed("a")[1]])


@pytest.mark.slow
def test_a_merge_that_exceeds_its_cpu_time_ends_only_its_child(monkeypatch):
    updates = typed(*"a" * 5_000)[1]
    with monkeypatch.context() as patch:
        patch.setattr(merging, "CPU_S", 1e-6 - merging.CPU_S_PER_BYTE * len(msgspec.msgpack.encode([0.0, updates, True])))
        assert not merge_with_pycrdt(updates)
    assert text_of(merge_with_pycrdt(updates)) == "a" * 5_000
