"""Tests that the chat and Yjs bases take over the state that those of earlier releases wrote, with the same version number."""

import json
from contextlib import suppress
from functools import cache
from pathlib import Path

import pytest

from cluster import Refused
from cluster.documents.deploy.vendoring import BASES
from cluster.simulate import load
from tests.ai.chat_steps import answer, call, refusal, rows, visitors
from tests.documents.typescript.project import needs_node, with_packages
from tests.restores import fork, saved
from tests.upgrade.release import files, packed
from tests.yjs.base_scenarios import COMPACT_BYTES_MIN, IDLE_DELAY, Room

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("release", ["0.5.0", "0.8.0"])]

TESTS = Path(__file__).parents[1]
SOURCES = {
    "python": {"chat": "ai/chats.py", "note": "yjs/team_note.py"},
    "typescript": {"chat": "editors/chat/chats.ts", "note": "editors/provider/team_note.ts"},
}


@cache
def released(version):
    return files(next(each for each in packed() if each.version == version).archive.read_bytes())


def write_python(folder, text, release):
    for module, path in BASES.items():
        if release and module in text:
            (folder / "base.py").write_bytes(released(release)[f"cluster/{path}"])
            text = text.replace(module, "base")
    (folder / "main.py").write_text(text)
    return folder / "main.py"


def write_typescript(folder, text, release):
    library = with_packages(folder) / "node_modules/moot-client"
    for name in ("ai", "yjs") if release else ():
        (library / name / "document.js").write_bytes(released(release)[f"cluster/{name}/js/document.js"])
    (folder / "main.ts").write_text(text)
    (folder / "package.json").write_text(json.dumps({"type": "module", "moot": {"document": "main.ts"}}))
    return folder


@pytest.fixture(scope="module", params=["python", pytest.param("typescript", marks=needs_node)])
def code(request, tmp_path_factory):
    """A function that returns the class of a document, with the current base or that of a release."""
    write = write_python if request.param == "python" else write_typescript

    @cache
    def class_of(kind, release=None):
        text = (TESTS / SOURCES[request.param][kind]).read_text()
        return load(write(tmp_path_factory.mktemp(kind), text, release))

    return class_of


def test_a_reply_in_progress_continues(code, release):
    chat = code("chat", release).simulate(by="ann@acme")
    ann, _, assistant = visitors(chat)
    ann.say(id="1", text="hello")
    attempt = assistant.claim_reply()
    assistant.append_reply(attempt=attempt, chunks="a\n")

    chat.deploy(code("chat"))
    assert refusal(ann.say, id="2", text="again") == "ReplyInProgress"
    assert assistant.append_reply(attempt=attempt, chunks="b\n")
    assert assistant.finish_reply(attempt=attempt, compacted="ab\n", approvals=[])
    assert rows(ann, "content", "status") == [("hello", "done"), ("ab\n", "done")]
    assert chat.replay().equal


def test_a_stored_tool_call_is_not_repeated(code, release):
    chat = code("chat", release).simulate(by="ann@acme")
    ann, _, assistant = visitors(chat)
    ann.say(id="1", text="pay")
    answer(assistant, call("pay", "1"))

    chat.deploy(code("chat"))
    assert refusal(ann.regenerate, after="1") == "ToolHasRun"


@pytest.mark.parametrize("pastes", [1, 8])
def test_a_log_that_awaits_compaction_is_compacted_after_an_upgrade_or_a_fork(code, release, pastes):
    room = Room(code("note", release).simulate(by="ann@acme"))
    room.editor.share(user="ann@acme", role="editor")
    for _ in range(pastes):
        room.grow(COMPACT_BYTES_MIN)

    room.note.deploy(code("note"))
    for each in (Room(fork(room.note, code("note"), saved(room.note), "copy")), room):
        each.note.advance(2 * IDLE_DELAY)
        with suppress(Refused):  # the log is full, and has kept its alarm
            each.grow(COMPACT_BYTES_MIN)
        each.note.advance(IDLE_DELAY)
        each.compact()
        assert each.editor.view()["updates"] == {}
