"""Tests for concurrent text editing: the two-author demo, its recordings, and the client's text editor."""

from __future__ import annotations

import gzip
import json
from collections import Counter
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chaos.demo.concurrent_recording import is_concurrent, load_concurrent, make_concurrent
from chaos.demo.concurrent_run import run_concurrent
from chaos.demo.recording import NotARecording, save_content
from chaos.live.processes import LiveCluster
from cluster.client import Client, Document, TextEditor
from cluster.documents.runtime import Settings as SpaceSettings
from cluster.errors import DocumentDeleted, InvalidRequest, PositionRewound, UnknownDocument

NOTES = Path(__file__).parents[1] / "tools" / "devserver" / "notes"
KEPT = SpaceSettings().splices_retained_max


class Silent:
    """A Spectator that only counts."""

    def __init__(self) -> None:
        self.count = 0
        self.kills = 0

    def phase(self, text: str) -> None:
        assert text

    def on_acknowledged(self, count: int) -> None:
        self.count = count

    def on_killed(self, node: str, message: int) -> None:
        assert node
        self.kills += message > 0

    def on_repaired(self, node: str, unavailable_ms: float) -> None:
        assert node
        assert unavailable_ms > 0


@pytest.mark.extended
async def test_two_clients_and_all_nodes_end_with_the_same_text_although_the_leader_is_killed(
    folder: Path, tmp_path: Path
) -> None:
    save_content(make_concurrent(7, 500), tmp_path / "recording")
    spectator = Silent()
    result = await run_concurrent(load_concurrent(tmp_path / "recording"), folder, spectator, seed=3, shards=1)
    assert result.passed, result.to_dict()
    assert (result.strokes, spectator.count, spectator.kills) == (500, 500, 1)
    assert result.messages < result.strokes, "strokes that are typed while an edit is in flight are sent together"


@settings(deadline=None, max_examples=20)
@given(seed=st.integers(0, 2**32), strokes=st.integers(1, 200))
def test_make_concurrent_makes_a_valid_recording(tmp_path_factory: pytest.TempPathFactory, seed: int, strokes: int) -> None:
    path = tmp_path_factory.getbasetemp() / "made"
    content = make_concurrent(seed, strokes)
    save_content(content, path)
    assert is_concurrent(path)
    recording = load_concurrent(path)
    assert recording.count == strokes
    assert Counter(recording.end) == recording.characters_left


def _with(change: dict[str, Any]) -> bytes:
    return json.dumps(make_concurrent(1, 20) | change).encode()


@pytest.mark.parametrize(
    "content",
    [
        b"not json",
        gzip.compress(b"{}", mtime=0),
        b"\x1f\x8bbroken",
        _with({"txns": []}),
        _with({"endContent": "something else"}),
        _with({"endContent": 5}),
        _with({"txns": [{"agent": 7, "parents": [], "patches": [[0, 0, "x"]]}]}),
        _with({"txns": [{"agent": 0, "parents": [3], "patches": [[0, 0, "x"]]}]}),
        _with({"txns": [{"agent": 0, "parents": [], "patches": [[4, 0, "x"]]}]}),
        _with({"txns": [{"agent": 0, "parents": [], "patches": [["0", 0, "x"]]}]}),
        _with({"txns": [{"agent": 0, "parents": [], "patches": [[0, 0, "x"]]}] * 2}),
    ],
)
def test_invalid_recording_of_two_authors_is_refused(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "recording"
    path.write_bytes(content)
    with pytest.raises(NotARecording):
        load_concurrent(path)


async def _text(live: LiveCluster, key: str, content: str) -> None:
    async with live.client() as client:
        await client.create("text", key, {"content": content})


async def test_an_editor_shows_edits_at_once_and_writes_them_to_the_document(live: LiveCluster) -> None:
    await _text(live, "editor", "hello")
    async with live.client() as client, client.document("text", "editor").edit_text("body") as editor:
        editor.insert(5, " world")
        editor.delete(0)
        editor.splice(0, 0, "H")
        assert editor.text == "Hello world"
    async with live.client() as client:
        assert (await client.read("text", "editor")).value == {"body": "Hello world"}


async def test_two_people_edit_the_text_of_a_row(live: LiveCluster) -> None:
    await live.deploy("pinboard", NOTES)
    async with live.client() as client, live.client() as other:
        card = (await client.send("pinboard", "one", "add_card")).value

        def editing(who: Client) -> TextEditor:
            path = ["cards", "rows", card, "body"]
            return who.document("pinboard", "one").edit_text(path, channel="edit_card", parameters={"card": card})

        async with editing(client) as ann:
            ann.insert(0, "|")  # in an empty text both would write at the same place, and who comes first is chance
        async with editing(client) as ann, editing(other) as ben:
            for count in range(1, 101):
                ann.insert(len(ann.text), "a")
                ben.insert(0, "b")
                if count % 10 == 0:
                    await ann.settled()
        body = (await client.read("pinboard", "one")).value["cards"]["rows"][card]["body"]
        assert body == "b" * 100 + "|" + "a" * 100


async def test_an_edit_whose_base_is_no_longer_retained_is_redone_on_the_current_text(live: LiveCluster) -> None:
    await _text(live, "stale", "end")
    async with live.client() as client, live.client() as other:
        document = other.document("text", "stale")
        async with client.document("text", "stale").edit_text("body") as editor:
            pending = [document.send_nowait("edit", {"patches": [{"at": 0, "insert": "x"}]}) for _ in range(KEPT + 50)]
            editor.insert(3, "!")  # based on an index whose later splices the text no longer keeps
            for answer in pending:
                await answer
        assert (await client.read("text", "stale")).value == {"body": "x" * len(pending) + "end!"}


async def test_an_editor_raises_invalid_edits_and_missing_documents(live: LiveCluster) -> None:
    await _text(live, "ended", "")
    async with live.client() as client:
        document = client.document("text", "ended")
        with pytest.raises(IndexError):
            async with document.edit_text("body") as editor:
                editor.insert(1, "outside")
        with pytest.raises(InvalidRequest):
            async with document.edit_text("no_such_field"):
                pass
        with pytest.raises(UnknownDocument):
            async with client.document("text", "nobody-made-it").edit_text("body"):
                pass


async def test_deleting_the_document_ends_its_editor(live: LiveCluster) -> None:
    async with live.client(principal="alice@acme") as client:
        document = client.document("chat", "deleted")
        await document.create({"title": "tea"})
        editor = document.edit_text("title")
        with pytest.raises((DocumentDeleted, PositionRewound)):
            await _until_it_ends(editor, document)


async def _until_it_ends(editor: TextEditor, document: Document) -> None:
    async with editor:
        assert editor.text == "tea"
        await document.delete()
        while True:
            await editor.changed()
