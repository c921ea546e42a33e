"""Tests that the Yjs and chat bases admit nobody by accident, and that code deployed with those of 0.5.0 can move on."""

import asyncio
import json
from pathlib import Path

import pytest

from cluster.ai.chat_document import ChatDocument
from cluster.client import Blob, Refusal, connect
from cluster.documents.deploy.bundle import from_path, from_source
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.deploy.new_code import deployable
from cluster.documents.typescript.building import build
from cluster.errors import CodeMissing, InvalidBundle
from cluster.yjs.ydocument import YDocument
from tests.documents.declaration.released_bases import with_released_bases
from tests.documents.typescript.project import needs_node, project, with_packages
from tests.node.membership.founding import a_cluster
from tests.seeds import extended, share
from tests.stored_bundles import stored
from tests.upgrade.release import files, packed

TESTS = Path(__file__).parents[2]
MIXED = """
from moot import Command, Document, Principal, anyone, field, on, read
from moot.ai.chat_document import ChatDocument
from moot.yjs.ydocument import YDocument

class Page(Document):
    gate = anyone
    {}

class Note({}):
    {}
"""
POLICY = "@read.policy\n    def {}(self, who: Principal) -> bool:\n        return {}"
HEAD = """import { anyone, document } from "moot-client/document";
import { chatHandlers, chatState, chatVisible } from "moot-client/ai/document";
import { yjsParts, yjsState, yjsVisible } from "moot-client/yjs/document";
const mayEdit = (doc, who) => who === "ann@acme", mayRead = (doc, who) => who !== "eve@acme";
const all = { mayEdit, mayRead, mayChat: mayEdit, edited() {} };
"""
NOTE = """export const note = document({ gate: anyone, state: { ...yjsState }, visible: { ...yjsVisible(%s) } });
export const { LogFull, awareness, push, push_file, compact, trim_log, compaction_ended, request_compaction } =
  yjsParts(note, %s);
"""
CHAT = """export const chat = document({ gate: anyone, state: { ...chatState }, visible: chatVisible(mayRead) });
export const { say, regenerate, decide, stop_reply, claim_reply, append_reply, finish_reply, fail_reply, check_lease,
  worker_returned, ReplyInProgress, ConversationFull, InvalidMessage, NotAuthor, UnknownApproval } = chatHandlers(chat, %s);
"""


def load(bundle):
    return BundleLoader().load(bundle.encode())


def mixed(member, bases="YDocument, ChatDocument, Page", own="pass"):
    return from_source(MIXED.format(member, bases, own), name="note", entry="note:Note")


def policies_of(base):
    return [name for name in vars(base) if name.startswith(("may_", "is_", "sees_"))]


@pytest.mark.slow
@pytest.mark.parametrize(
    "member",
    [
        *share([POLICY.format(name, "False") for name in policies_of(YDocument)], 1),
        *share([POLICY.format(name, "False") for name in policies_of(ChatDocument)], 1),
        "last: int = field.private(0)",
        POLICY.format("nobody", "False") + "\n    @on.message(allow=nobody)\n    def push(self, ctx: Command) -> None: ...",
    ],
)
def test_a_base_must_not_override_a_restriction(member):
    with pytest.raises(InvalidBundle, match=r"note\.py:\d+.*Document\.\w+ overrides Page\."):
        deployable(load(mixed(member)))
    assert load(stored(mixed(member), 5)).declaration.exposures, "deployed code keeps loading"


@pytest.mark.slow
def test_super_must_not_reach_the_default_in_place_of_the_authors_policy():
    own = POLICY.format("may_read", "super().may_read(who)")
    with pytest.raises(InvalidBundle, match="list Page before YDocument"):
        deployable(load(mixed(POLICY.format("may_read", "False"), own=own)))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bases", "own"), [("Page, YDocument", "pass"), ("YDocument, Page", POLICY.format("may_read", "False"))]
)
def test_an_authors_policy_that_takes_precedence_is_accepted(bases, own):
    assert deployable(load(mixed(POLICY.format("may_read", "False"), bases, own))).declaration.exposures == []


@pytest.mark.slow
def test_a_harmless_collision_and_the_open_default_are_rejected_only_in_new_code():
    hook = "def edited(self, ctx: Command) -> None: ..."
    for member, reason in ((hook, "overrides Page.edited"), ("pass", "does not override may_read")):
        with pytest.raises(InvalidBundle, match=reason):
            deployable(load(mixed(member)))
        assert load(stored(mixed(member), 5)).declaration.exposures == []


@pytest.fixture(scope="module")
def released():
    return files(next(each for each in packed() if each.version == "0.5.0").archive.read_bytes())


@pytest.fixture(scope="module")
def packages(tmp_path_factory, released):
    """Two folders for TypeScript projects: with the library of 0.5.0, and with the current one."""
    old, new = (with_packages(tmp_path_factory.mktemp(name)) for name in ("old", "new"))
    for source, target in (("documents/typescript", "document"), ("yjs/js", "yjs"), ("ai/js", "ai")):
        for path, content in released.items():
            if Path(path).parent == Path("cluster", source):
                (old / "node_modules/moot-client" / target / Path(path).name).write_bytes(content)
    return old, new


def built(folder, text):
    made = project(folder, f"main{len(list(folder.iterdir()))}", "")
    (made / "main.ts").write_text(text)
    (made / "package.json").write_text(json.dumps({"type": "module", "moot": {"document": "main.ts"}}))
    build(made)
    return from_path(made)


@needs_node
@pytest.mark.slow
@pytest.mark.parametrize(
    "code",
    [
        NOTE % ("{ mayEdit }", "{ mayRead }"),
        NOTE % ("{ mayEdit, mayView: mayRead }", "{}"),
        CHAT % "{ allow: mayEdit }",
        CHAT % "{}",
    ],
    ids=["misplaced", "misspelled", "allow", "missing"],
)
def test_a_policy_that_0_5_0_dropped_is_reported_and_no_longer_builds(packages, code):
    assert load(built(packages[0], HEAD + code)).declaration.exposures
    with pytest.raises(InvalidBundle, match=r"main\.ts:\d+: .*(no option|needs the policy)"):
        built(packages[1], HEAD + code)


@needs_node
@pytest.mark.slow
@pytest.mark.parametrize(
    "code",
    [NOTE % ("all", "all"), CHAT % "all", extended(CHAT % "{ mayChat: anyone }")],
    ids=["shared by a note", "shared by a chat", "open"],
)
def test_correct_options_are_accepted_and_not_reported(packages, code):
    for folder in packages:
        assert deployable(load(built(folder, HEAD + code))).declaration.exposures == []


@needs_node
@pytest.mark.slow
def test_a_note_requires_its_readers(packages):
    with pytest.raises(InvalidBundle, match="needs the policy `mayRead`"):
        built(packages[1], HEAD + NOTE % ("{ mayEdit }", "{}"))


@pytest.fixture(params=["python", pytest.param("typescript", marks=[needs_node, pytest.mark.extended])])
def versions(request, released):
    """The same note and chat, each with the base of 0.5.0 and with the current one."""
    if request.param == "python":
        bundles = [from_path(TESTS / path) for path in ("yjs/team_note.py", "ai/chats.py")]
        return [(with_released_bases(bundle, released), bundle) for bundle in bundles]
    sources = [(TESTS / "editors" / path).read_text() for path in ("provider/team_note.ts", "chat/chats.ts")]
    return [[built(folder, text) for folder in request.getfixturevalue("packages")] for text in sources]


async def deployed(client, space, bundle):
    async with asyncio.timeout(120):
        while True:
            try:
                return await client.admin("DeploySpace", space=space, bundle=bundle.encode())
            except CodeMissing:  # the node is compiling its JavaScript engine
                await asyncio.sleep(0.2)


@pytest.mark.slow
async def test_a_space_of_0_5_0_takes_the_current_bases_while_its_asks_are_open(tmp_path, versions):
    async with (
        a_cluster(tmp_path, placement="off") as (node, _),
        connect(f"127.0.0.1:{node.config.client_port}", principal="ann@acme", call_timeout_ms=60_000) as ann,
    ):

        async def deploy(which):
            for space, bundles in zip(("notes", "chats"), versions, strict=True):
                assert (await deployed(ann, space, bundles[which])).changed

        await deploy(0)
        note, merger, assistant = ann.document("notes", "a"), ann.acting_as("merger@acme"), ann.acting_as("assistant@service")
        await note.create()
        await note.send("share", {"user": "ann@acme", "role": "editor"})
        await note.send("push", {"data": "A" * 100_000})
        await ann.send("chats", "a", "say", {"id": "1", "text": "hi"})
        await deploy(1)

        with pytest.raises(Refusal, match="still replying"):
            await ann.send("chats", "a", "say", {"id": "2", "text": "again"})
        attempt = (await assistant.send("chats", "a", "claim_reply")).value
        assert (
            await assistant.send("chats", "a", "finish_reply", {"attempt": attempt, "compacted": "x", "approvals": []})
        ).value
        async for ask in merger.asks("notes"):
            await merger.send("notes", "a", "compact", {"through": 1, "snapshot": Blob(b"\0\0")})
            await ask.answer(True)
            break
        assert (await note.read()).value["updates"] == {}
        assert not (await ann.admin("ListSpaces", with_exposures=True)).exposures
