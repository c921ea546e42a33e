"""Tests the y-websocket endpoint, and replays editing traces, on a secure cluster with a running compactor."""

import asyncio
import gzip
import json
import os
import shutil
import socket
from asyncio.subprocess import PIPE
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from uuid import uuid4

import pytest
import uvicorn
from fastapi import FastAPI, WebSocket
from pycrdt import Doc, Text, write_message, write_var_uint
from websockets import ConnectionClosed, connect

from chaos.demo import recording
from chaos.live.processes import LiveCluster, patient_client, until
from cluster.client.worker_runner import WorkerPool
from cluster.errors import ConfigurationInvalid
from cluster.tools.projects.npm_package import NAME, write_package
from cluster.yjs import compactor, deny_websocket, edit, load, merging, read_text, restore, serve_websocket, websocket
from cluster.yjs.encoding import Reader
from cluster.yjs.websocket import AWARENESS, DENIED, STEP_1, STEP_2, UPDATE
from tests.documents.typescript.project import needs_node
from tests.end_to_end.clusters import kept_running
from tests.foreign import packages
from tests.prerequisites import skip_outside_ci
from tests.yjs.note_path import NOTE

pytestmark = pytest.mark.slow

HERE = Path(__file__).parent
DATA = Path(os.environ.get("EDITING_TRACES", "editing-traces"))
TRACES = ("sveltecomponent", "friendsforever_flat", "friendsforever.concurrent")
USERS = ("ann@acme", "viewer@acme", "outsider@acme", "stranger@acme", "compactor@service")
TIMEOUT_S = 240


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    live = LiveCluster(tmp_path_factory.mktemp("cluster") / "data", shards=1, secure=True)

    async def issue():
        for name in ("acme", "service"):
            await live.ask(live.nodes[0], "AddAuthority", name=name)
        return {who: await token_of(who) for who in USERS}

    async def token_of(who):
        return await until(lambda: live.ask(live.nodes[0], "CreateToken", principal=who, duration_ms=3_600_000), "a token")

    for _ in kept_running(live, {"notes": NOTE}):
        issued = asyncio.run(issue())
        tokens = {who.partition("@")[0]: each.token for who, each in issued.items()}
        yield SimpleNamespace(live=live, tokens=tokens, ca=issued[USERS[0]].authority)
    merging.stop_children()


@pytest.fixture
async def site(cluster):
    """A new note, and a backend that serves it."""
    app, key = FastAPI(), uuid4().hex

    @app.websocket("/yjs/{key}")
    async def yjs(socket: WebSocket, key: str) -> None:
        try:
            user = client.acting_as(token=socket.query_params.get("token") or socket.cookies.get("token", ""))
        except ConfigurationInvalid:
            await deny_websocket(socket)
        else:
            await serve_websocket(socket, user.document("notes", key))

    async with patient_client(cluster.live.addresses, {"token": cluster.tokens["compactor"], "ca": cluster.ca}) as client:
        note = client.acting_as(token=cluster.tokens["ann"]).document("notes", key)
        await note.create()
        workers, server = WorkerPool(2, print), uvicorn.Server(uvicorn.Config(app, log_config=None, lifespan="off"))
        workers.serve(client, "notes", [compactor])
        with socket.create_server(("127.0.0.1", 0)) as listener:
            serving = asyncio.create_task(server.serve([listener]))
            yield SimpleNamespace(**vars(cluster), note=note, key=key, url=f"ws://127.0.0.1:{listener.getsockname()[1]}/yjs")
            server.should_exit = True
            await serving
        await workers.stop(TIMEOUT_S)


class Editor:
    """A minimal y-websocket client."""

    def __init__(self, socket, doc):
        self.socket, self.doc, self.text = socket, doc, doc.get("default", type=Text)

    async def send(self, prefix, data):
        await self.socket.send(prefix + write_message(data))

    async def receive(self, wanted):
        """Handle messages up to the first with this prefix, and return its content."""
        while True:
            frame = await asyncio.wait_for(self.socket.recv(), TIMEOUT_S)
            prefix = AWARENESS if frame.startswith(AWARENESS) else frame[:2]
            data = Reader(frame[len(prefix) :]).chunk()
            if prefix in (STEP_2, UPDATE):
                self.doc.apply_update(data)
            elif prefix == STEP_1:
                await self.send(STEP_2, self.doc.get_update(data))
            if prefix == wanted:
                return data

    async def type(self, words):
        state = self.doc.get_state()
        self.text += words
        await self.send(UPDATE, self.doc.get_update(state))

    async def sees(self, words):
        while str(self.text) != words:
            await self.receive(UPDATE)

    async def close_code(self):
        with pytest.raises(ConnectionClosed) as closed:
            await self.receive(None)
        return closed.value.rcvd.code


@asynccontextmanager
async def joined(site, who="ann", doc=None):
    url = f"{site.url}/{site.key}?token={site.tokens[who]}"
    async with connect(url, proxy=None, open_timeout=TIMEOUT_S, close_timeout=TIMEOUT_S, max_queue=None) as socket:
        editor = Editor(socket, doc or Doc())
        await editor.receive(STEP_1)
        yield editor


async def stored(site, words):
    async def matches():
        return await read_text(site.note) == words

    await until(matches, "the text is stored", TIMEOUT_S)


@pytest.mark.parametrize(("who", "code"), [("stranger", 4403), ("outsider", 4403), ("forged", 4401), ("", 4401)])
async def test_a_denied_user_is_told_and_disconnected(site, who, code):
    async with connect(f"{site.url}/{site.key}?token={site.tokens.get(who, who)}", proxy=None) as socket:
        assert (await socket.recv()).startswith(DENIED)
        assert await Editor(socket, Doc()).close_code() == code


async def test_a_cookie_can_carry_the_token(site):
    headers = {"Cookie": f"token={site.tokens['ann']}"}
    async with connect(f"{site.url}/{site.key}", additional_headers=headers, proxy=None) as socket:
        await Editor(socket, Doc()).type("a")
        await stored(site, "a")


async def test_a_viewer_reads_and_resends_its_edits_once_it_may_edit(site):
    async with joined(site) as ann, joined(site, "viewer") as viewer:
        await ann.type("a")
        await viewer.sees("a")
        await viewer.type("b")
        assert await viewer.receive(DENIED) == b"the document is read-only"
        assert await read_text(site.note) == "a"
        await site.note.send("promote", {"agent": "viewer"})
        assert await viewer.close_code() == websocket.TRY_AGAIN
        async with joined(site, "viewer", viewer.doc):
            await ann.sees("ab")


async def test_updates_sent_just_before_a_close_are_stored(site):
    words = ["a"] * 3 * websocket.PENDING_MAX + ["b" * 300_000, "c"]
    async with joined(site) as ann:
        for word in words:
            await ann.type(word)
    await stored(site, "".join(words))


async def test_a_connected_editor_converges_on_a_restore_and_has_nothing_to_resend(site):
    async with joined(site) as ann:
        await ann.type("one two")
        await stored(site, "one two")
        version = (await load(site.note)).get_update()
        async with edit(site.note) as doc:
            doc.get("default", type=Text)[0:3] = "1"
        await ann.sees("1 two")
        await restore(site.note, version)
        await ann.sees("one two")
    async with joined(site, doc=ann.doc) as again:
        await again.type("!")
        await stored(site, "one two!")
    assert (await site.note.read()).value["last"] == 4


async def test_awareness_reaches_peers_until_the_socket_closes(site):
    def entry(client, state):
        return b"\1" + write_var_uint(client) + b"\1" + write_message(state)

    async with joined(site, "viewer") as viewer, joined(site) as ann, joined(site) as faulty:
        await faulty.send(AWARENESS, entry(8, b"not JSON"))
        await ann.send(AWARENESS, entry(7, b'"%b"' % (b"a" * 9_000)))  # too large for presence
        await ann.send(AWARENESS, entry(7, b"{}"))
        await ann.send(AWARENESS, entry(9, b"{}"))  # an echo of a peer
        assert await viewer.receive(AWARENESS) == entry(7, b"{}")
        await ann.socket.close()
        assert await viewer.receive(AWARENESS) == entry(7, b"null")


@pytest.mark.parametrize("frame", [UPDATE + b"\x7f", AWARENESS + write_message(b"\xff" * 1_000)], ids=["update", "awareness"])
async def test_a_malformed_message_closes_the_socket(site, frame):
    async with joined(site) as ann:
        await ann.socket.send(frame)
        assert await ann.close_code() == 4400


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    folder = tmp_path_factory.mktemp("replay")
    packages.install(HERE.parent)
    write_package(folder / "node_modules" / NAME)
    for installed in (HERE.parent / "node_modules").iterdir():
        (folder / "node_modules" / installed.name).symlink_to(installed)
    shutil.copy(HERE / "replay.mjs", folder)
    return folder


@needs_node
@pytest.mark.parametrize(
    ("trace", "client", "batch"),
    [
        pytest.param(recording.DEFAULT, "y-websocket", 60, id="short"),
        *(
            pytest.param(DATA / f"{name}.json.gz", client, 200, marks=pytest.mark.extended, id=f"{name}-{client}")
            for name in TRACES
            for client in ("provider", "y-websocket")
        ),
    ],
)
async def test_a_trace_ends_with_its_text_although_the_leader_is_killed(site, project, trace, client, batch):
    async def is_compacted():
        return (await site.note.read()).value["through"] > 0

    live = site.live
    if not trace.exists():
        skip_outside_ci(f"{trace} is missing: set EDITING_TRACES to a folder with the files of josephg/editing-traces")
    await site.note.send("push", {"data": "A" * 60_000})  # an empty update, so that even a short trace needs a compaction
    (project / "ca.pem").write_text(site.ca)
    job = {"trace": str(trace), "batch": batch, "key": site.key, "token": site.tokens["ann"]}
    nodes = [f"https://{node.address}" for node in live.nodes]
    job |= {"nodes": nodes} if client == "provider" else {"endpoint": site.url}
    command = shutil.which("node"), project / "replay.mjs", json.dumps(job)
    replay = await asyncio.create_subprocess_exec(
        *command, stdin=PIPE, stdout=PIPE, env={"NODE_EXTRA_CA_CERTS": str(project / "ca.pem")}
    )
    try:
        async with asyncio.timeout(TIMEOUT_S):
            leader = await live.leader_of("notes", site.key)
            assert await replay.stdout.readline() == b"under way\n"
            await live.kill(leader)
            texts, _ = await replay.communicate(b"killed\n")
        await until(is_compacted, "a compaction", TIMEOUT_S)
        expected = json.loads(gzip.decompress(trace.read_bytes()))["endContent"]
        assert [*json.loads(texts), await read_text(site.note, "")] == [expected] * 5
    finally:
        if replay.returncode is None:
            replay.kill()
            await replay.wait()
        live.start_all()
        await live.healthy()
