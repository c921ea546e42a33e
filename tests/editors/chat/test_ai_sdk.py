"""Tests of the AI SDK's chat class and `streamText` in Node.js, against a real cluster and a mock model."""

import asyncio
import subprocess
from pathlib import Path

import pytest

from chaos.live.processes import LiveCluster, patient_client
from cluster.documents.deploy.bundle import from_path
from tests.documents.declaration.released_bases import with_released_bases
from tests.editors.chat.project import chat_project
from tests.editors.nodejs.processes import running, succeeds
from tests.upgrade.release import files, packed

pytestmark = pytest.mark.slow

DOCUMENT = Path(__file__).parents[2] / "ai" / "chats.py"
SCENARIOS = ["shared", "reload", "stop", "regenerate", "search", "approval", "interruption", "error"]


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    return chat_project(tmp_path_factory.mktemp("chat"))


async def play(live, scenarios, pages, workers):
    urls = [f"http://127.0.0.1:{node.http_port}" for node in live.nodes]
    script = await asyncio.create_subprocess_exec(
        "node", "scenarios.mjs", ",".join(scenarios), workers, *urls, cwd=pages, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    printed = []
    try:
        async for line in script.stdout:
            if line.startswith(b"kill "):
                await live.kill(await live.leader_of("chats", line.split()[1].decode()))
                script.stdin.write(b"killed\n")
            else:
                printed.append(line.decode().strip())
        await script.wait()
    finally:
        if script.returncode is None:
            script.kill()
    assert printed == [f"ok {name}" for name in scenarios]


@pytest.mark.timeout(300)
async def test_every_tab_shows_each_reply_exactly(project, tmp_path):
    async with LiveCluster(tmp_path, nodes=1, shards=1, http=True) as live:
        await live.deploy("chats", DOCUMENT)
        await play(live, [*SCENARIOS, "outdated", "overload", "refusal"], project, project)


@pytest.mark.extended
async def test_a_reply_survives_the_loss_of_its_leader_and_of_its_worker(project, tmp_path):
    async with LiveCluster(tmp_path, shards=1, http=True) as live:
        await live.deploy("chats", DOCUMENT)
        await play(live, ["leader", "worker"], project, project)


async def test_late_pages_and_the_workers_costs_and_log(project, tmp_path):
    async with LiveCluster(tmp_path, nodes=1, shards=1) as live:
        await live.deploy("chats", DOCUMENT)
        with running("node", "adapters.mjs", f"http://{live.addresses[0]}", cwd=project) as process:
            succeeds(process)


TEAM = """from moot import Command, Document, Principal, anyone, field, on, read
from moot.ai.chat_document import ChatDocument
from moot.yjs.ydocument import YDocument

class Team(Document, space="teams"):
    gate = anyone
    roles: dict[Principal, str] = field.private()

    @read.policy(shared_with=("notes", "chats"))
    def is_editor(self, who: Principal) -> bool:
        return self.roles.get(who) == "editor"

    @read.policy(shared_with=("notes", "chats"))
    def is_member(self, who: Principal) -> bool:
        return bool(self.roles.get(who))

    @on.message
    def appoint(self, ctx: Command, role: str) -> None:
        self.roles[ctx.sender] = role

class Note(YDocument, space="notes"):
    gate = anyone
    team: str = field.public("a")
    may_edit = read.policy_of(Team.is_editor, key="team")
    may_read = read.policy_of(Team.is_member, key="team")

class Room(ChatDocument, space="chats"):
    gate = anyone
    team: str = field.public("a")
    may_chat = read.policy_of(Team.is_member, key="team")
"""


async def test_a_chat_and_a_yjs_editor_follow_the_policies_of_another_document(project, tmp_path):
    (tmp_path / "team.py").write_text(TEAM)
    async with LiveCluster(tmp_path / "cluster", nodes=1, shards=1) as live:
        for space, name in (("teams", "Team"), ("notes", "Note"), ("chats", "Room")):
            await live.deploy_bundle(space, from_path(tmp_path / f"team.py:{name}").encode())
        with running("node", "shared_policies.mjs", f"http://{live.addresses[0]}", cwd=project) as process:
            succeeds(process)


@pytest.mark.extended
@pytest.mark.timeout(300)
@pytest.mark.parametrize("older", ["page", "worker", "base"])
async def test_each_part_of_0_8_0_works_with_the_current_others(project, tmp_path, tmp_path_factory, older):
    released = files(next(each for each in packed() if each.version == "0.8.0").archive.read_bytes())
    old, bundle = chat_project(tmp_path_factory.mktemp("old")), from_path(DOCUMENT)
    if older == "base":
        bundle = with_released_bases(bundle, released)
    for path, content in released.items():
        if Path(path).parent == Path("cluster/ai/js"):
            (old / "node_modules/moot-client/ai" / Path(path).name).write_bytes(content)
    async with LiveCluster(tmp_path, nodes=1, shards=1, http=True) as live:
        async with patient_client(live.addresses, {"principal": "ann@acme"}) as client:
            await client.admin("DeploySpace", space="chats", bundle=bundle.encode())
        await play(live, SCENARIOS, old if older == "page" else project, old if older == "worker" else project)


@pytest.mark.extended
def test_the_declarations_match_the_types_of_the_ai_sdk(project):
    options = "--noEmit --strict --skipLibCheck --target es2023 --module preserve --moduleResolution bundler"
    command = ["node", "node_modules/typescript/bin/tsc", *options.split(), "usage.ts"]
    done = subprocess.run(command, cwd=project, capture_output=True, text=True)
    assert (done.returncode, done.stdout) == (0, "")
