"""Tests that the chat and Yjs bases behave like those of the release that the code pins, in both languages."""

import json
from contextlib import suppress
from datetime import timedelta
from functools import cache
from pathlib import Path
from random import Random

import pytest
from cluster.cli.space.editions import effects

from cluster import Refused
from cluster.cli.space.deploy_edition import load as load_bundle
from cluster.documents.deploy.bundle import from_path
from cluster.documents.deploy.new_code import choose
from cluster.documents.deploy.vendoring import BASES
from cluster.documents.typescript.building import build
from cluster.simulate import load
from tests.ai.chat_steps import answer, call, refusal, rows, visitors
from tests.documents.typescript.project import needs_node, with_packages
from tests.restores import fork, saved
from tests.upgrade.release import files, packed
from tests.yjs.base_scenarios import COMPACT_BYTES_MIN, IDLE_DELAY, LOG_BYTES_MAX, SNAPSHOT, Room

pytestmark = pytest.mark.slow

TESTS = Path(__file__).parents[2]
SOURCES = {
    "python": {"chat": "ai/chats.py", "note": "yjs/team_note.py"},
    "typescript": {"chat": "editors/chat/chats.ts", "note": "editors/provider/team_note.ts"},
}


@cache
def released(version):
    return files(next(each for each in packed() if each.version == version).archive.read_bytes())


@pytest.fixture(scope="module", params=["python", pytest.param("typescript", marks=needs_node)])
def code(request, tmp_path_factory):
    """A function that returns the path of a document with a pin, and with the current base or that of a release."""

    @cache
    def write(kind, pin, release=None):
        folder, text = tmp_path_factory.mktemp(kind), (TESTS / SOURCES[request.param][kind]).read_text()
        if request.param == "python":
            for module in BASES if release else ():
                if module in text:
                    (folder / "base.py").write_bytes(released(release)[f"cluster/{BASES[module]}"])
                    text = text.replace(module, "base")
            (folder / "main.py").write_text(text + (f'# moot: edition = "{pin}"\n' if pin else ""))
            return folder / "main.py"

        library = with_packages(folder) / "node_modules/moot-client"
        for name in ("ai", "yjs") if release else ():
            (library / name / "document.js").write_bytes(released(release)[f"cluster/{name}/js/document.js"])
        (folder / "main.ts").write_text(text)
        description = {"document": "main.ts"} | ({"edition": pin} if pin else {})
        (folder / "package.json").write_text(json.dumps({"type": "module", "moot": description}))
        build(folder)
        return folder / "build"

    return write


def start(path):
    return load(path).simulate(by="ann@acme")


def room_of(note):
    room = Room(note)
    room.editor.share(user="ann@acme", role="editor")
    return room


def chat_trace(chat, random):
    ann, _, assistant = visitors(chat)
    contents = ["short\n", "other\n", call("pay", "1"), "x" * 110_000 + "\n"]
    for _ in range(30):
        ann.say(id="1", text="edited")
        attempt = assistant.claim_reply()
        yield assistant.append_reply(attempt=attempt, chunks=random.choice(contents))
        if random.random() < 0.4:
            assistant.fail_reply(attempt=attempt, error=random.choice(["", "error"]))
        yield assistant.finish_reply(attempt=attempt, compacted=random.choice(contents), approvals=[])
        yield [(hash(content), *rest) for content, *rest in rows(ann, "content", "status", "error")]


def note_trace(note, random):
    room = room_of(note)
    for _ in range(120):
        step, asks = random.choice(["type", "paste", "paste", "wait", "compact", "answer"]), room.compactor.asks()
        if step == "wait":
            note.advance(timedelta(seconds=random.choice([30, 200])))
        elif step == "compact" and asks:
            room.compactor.compact(through=asks[0].request["through"], snapshot=SNAPSHOT)
        elif step == "answer" and asks:
            asks[0].answer(True)
        elif note.state["log_bytes"] < LOG_BYTES_MAX - COMPACT_BYTES_MIN:  # a full log repeats its request in every edition
            room.grow(30_000 if step == "paste" else 200)
        yield room.requests(), note.state["log_bytes"]


@pytest.mark.parametrize(("kind", "trace"), [("chat", chat_trace), ("note", note_trace)])
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.extended) for seed in range(1, 4))])
def test_edition_0_5_behaves_like_its_release(code, kind, trace, seed):
    now, then = (list(trace(start(code(kind, "0.5", release)), Random(seed))) for release in (None, "0.5.0"))
    assert now == then


def test_a_reply_that_0_6_0_began_continues_under_each_pin(code):
    chat = start(code("chat", "0.5", "0.6.0"))
    ann, _, assistant = visitors(chat)
    ann.say(id="1", text="pay")
    assistant.append_reply(attempt=assistant.claim_reply(), chunks=call("pay", "1"))

    chat.deploy(load(code("chat", "0.5")))
    ann.stop_reply()
    assert rows(ann, "content")[-1] == (call("pay", "1"),)
    ann.regenerate(after="1")

    chat.deploy(load(code("chat", "0.6")))
    answer(assistant, call("pay", "2"))
    assert refusal(ann.regenerate, after="1") == "ToolHasRun"
    assert chat.replay().equal


@pytest.mark.parametrize("release", [None, "0.6.0"])
@pytest.mark.parametrize("pastes", [1, 8])
def test_edition_0_5_compacts_a_full_log_after_an_upgrade_or_a_fork(code, release, pastes):
    room, cls = room_of(start(code("note", "0.5", release))), load(code("note", "0.5"))
    for _ in range(pastes):
        room.grow(COMPACT_BYTES_MIN)
    room.note.deploy(cls)
    for each in (Room(fork(room.note, cls, saved(room.note), "copy")), room):
        each.note.advance(2 * IDLE_DELAY)
        with suppress(Refused):
            for _ in range(8):
                each.grow(COMPACT_BYTES_MIN)
        assert refusal(each.editor.push, data="") == "LogFull"
        each.note.advance(IDLE_DELAY)
        each.compact()
        assert each.editor.view()["updates"] == {}
        each.grow(COMPACT_BYTES_MIN)
        assert each.requests() == [each.note.state["last"]]


@pytest.mark.parametrize(("kind", "pin"), [("chat", None), ("chat", "0.5"), ("chat", "0.6"), ("note", "0.5")])
def test_only_code_with_the_earlier_rules_is_told_about_them(code, kind, pin):
    choice = choose(from_path(code(kind, pin)), load_bundle)
    advisories = [each.partition(".")[0] for each in choice.advisories() if "repeat a tool" in each]
    assert advisories == ["main"] * ((kind, pin) == ("chat", "0.5"))
    changed = "\n".join(effects(choice.bundle, choice.program, 6)["changed"])
    assert ("regenerate" in changed, "when idle" in changed) == (bool(advisories), kind == "note")
