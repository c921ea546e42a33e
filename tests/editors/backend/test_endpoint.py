"""Tests the y-websocket endpoint, and replays editing traces, on a secure cluster with a running compactor."""

import asyncio
import gzip
import json
import os
import shutil
import socket
from asyncio.subprocess import PIPE
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from types import SimpleNamespace
from uuid import uuid4

import pytest
import uvicorn
from fastapi import FastAPI, WebSocket
from pycrdt import Text, write_message, write_var_uint
from websockets import ConnectionClosed, connect

from chaos.demo import recording
from chaos.live.processes import LiveCluster, patient_client, until
from cluster.client import Refusal
from cluster.client.worker_runner import WorkerPool
from cluster.errors import ConfigurationInvalid
from cluster.tools.projects.npm_package import NAME, write_package
from cluster.yjs import compactor, deny_websocket, edit, load, merging, read_text, restore, serve_websocket, websocket
from cluster.yjs.websocket import AWARENESS, STEP_1, STEP_2, TRY_AGAIN, UPDATE
from tests.documents.typescript.project import needs_node
from tests.end_to_end.clusters import kept_running
from tests.foreign import packages
from tests.prerequisites import skip_outside_ci
from tests.yjs.note_path import NOTE

pytestmark = [pytest.mark.slow, needs_node]

HERE = Path(__file__).parent
DATA = Path(os.environ.get("EDITING_TRACES", "editing-traces"))
TRACES = ("sveltecomponent", "friendsforever_flat", "friendsforever.concurrent")
USERS = ("ann@acme", "bob@acme", "viewer@acme", "outsider@acme", "stranger@acme", "compactor@service")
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
        with socket.create_server(("127.0.0.1", 0)) as listener:
            serving = asyncio.create_task(server.serve([listener]))
            url, compact = (
                f"ws://127.0.0.1:{listener.getsockname()[1]}/yjs",
                lambda: workers.serve(client, "notes", [compactor]),
            )
            yield SimpleNamespace(**vars(cluster), note=note, key=key, url=url, start_compactor=compact)
            server.should_exit = True
            await serving
        await workers.stop(TIMEOUT_S)


@pytest.fixture
async def page(site):
    """Returns a function that runs JavaScript in pages.mjs."""

    async def run(code):
        process.stdin.write(json.dumps(code).encode() + b"\n")
        return json.loads(await asyncio.wait_for(process.stdout.readline(), TIMEOUT_S))

    packages.install(HERE.parent)
    settings = json.dumps({"url": site.url, "key": site.key, "tokens": site.tokens})
    process = await asyncio.create_subprocess_exec("node", HERE / "pages.mjs", settings, stdin=PIPE, stdout=PIPE)
    yield run
    if process.returncode is None:
        process.kill()
    await process.communicate()


@asynccontextmanager
async def raw_socket(site, **options):
    """A socket of Ann's that has synced, for messages that y-websocket would not send."""
    cookie = {"Cookie": f"token={site.tokens['ann']}"}
    async with connect(
        f"{site.url}/{site.key}", additional_headers=cookie, proxy=None, open_timeout=TIMEOUT_S, **options
    ) as raw:
        await receive(raw, STEP_2)
        yield raw


async def receive(raw, prefix):
    async with asyncio.timeout(TIMEOUT_S):
        while not (await raw.recv()).startswith(prefix):
            pass


async def close_code(raw):
    with pytest.raises(ConnectionClosed) as closed:
        await receive(raw, b"no such message")
    return closed.value.rcvd.code


async def last(site):
    return (await site.note.read()).value["last"]


async def fill_log(site):
    """Append empty updates until the document refuses more, and return their number."""
    file = await site.note.upload(bytes(256 * 1024))
    with suppress(Refusal):
        for _ in range(100):
            await site.note.send("push_file", {"file": file})
    return await last(site)


async def stored(site, words):
    async def matches():
        return await read_text(site.note) == words

    await until(matches, "the text is stored", TIMEOUT_S)


@pytest.mark.parametrize(("who", "code"), [("stranger", 4403), ("outsider", 4403), ("forged", 4401), ("", 4401)])
async def test_a_denied_user_is_told_and_does_not_reconnect(page, who, code):
    assert await page(f"return [(await join({who!r})).closes, warnings.length]") == [[code], 1]


async def test_a_denial_is_final_only_at_the_next_handshake(site, page):
    await page("bob = await join('bob')")
    await site.note.send("expel", {"agent": "bob"})
    assert await page("await until(() => !bob.shouldConnect); return bob.closes") == [TRY_AGAIN, 4403]


async def test_a_page_whose_token_ends_continues_with_a_new_one(site, page):
    who = f"{site.key}@acme"
    first = await site.live.ask(site.live.nodes[0], "CreateToken", principal=who, duration_ms=3_600_000)
    await page(f"ann = await join({first.token!r}); ann.params.token = {site.tokens['ann']!r}")
    await site.live.ask(site.live.nodes[0], "RevokeTokens", principal=who)
    assert await page("await until(() => ann.closes.length); type(ann, 'a'); return ann.closes") == [TRY_AGAIN]
    await stored(site, "a")


async def test_a_refused_update_is_sent_again(site, page, monkeypatch):
    monkeypatch.setattr(websocket, "REFUSAL_DELAY_S", 0)
    await site.note.send("lock", {"is_locked": True})
    assert (
        await page("ann = await join('ann'); type(ann, 'a'); await until(() => ann.closes[0]); return ann.closes[0]")
        == TRY_AGAIN
    )
    await site.note.send("lock", {"is_locked": False})
    await stored(site, "a")


async def test_a_viewer_reads_and_resends_its_edits_once_it_may_edit(site, page):
    await page("ann = await join('ann'); viewer = await join('viewer'); type(ann, 'a'); await sees(viewer, 'a')")
    assert "read-only" in await page("type(viewer, 'b'); await until(() => warnings[0]); return warnings[0]")
    assert await read_text(site.note) == "a"
    await site.note.send("promote", {"agent": "viewer"})
    await page("await sees(ann, 'ab')")


async def test_updates_sent_just_before_a_close_are_stored(site, page):
    count = 3 * websocket.PENDING_MAX
    await page(
        f"ann = await join('ann'); for (word of [...'a'.repeat({count}), 'b'.repeat(300_000)]) type(ann, word); ann.destroy()"
    )
    await stored(site, "a" * count + "b" * 300_000)


async def test_a_visit_stores_nothing_and_an_offline_deletion_is_stored(site, page):
    await page("""
        ann = await join('ann'); bob = await join('bob');
        ann.text.insert(0, 'a link', { link: { href: 'a', target: 'b', rel: 'c' } }); ann.text.delete(0, 2);
        for (const { doc } of [ann, bob]) doc.getMap().set('key', 1);
    """)

    async def is_saved():
        return await last(site) == 4

    await until(is_saved, "four updates", TIMEOUT_S)
    # A socket's messages are handled in order, so its cursor follows its handshake.
    await page("""
        for (const who of ['viewer', 'bob']) {
          const visitor = await join(who);
          visitor.awareness.setLocalState({ who });
          await until(() => stateOf(visitor, ann)?.who);
          bob = visitor;
        }
        type(bob, '!');
    """)
    await stored(site, "link!")
    assert (await last(site), await page("return warnings")) == (5, [])
    await page("bob.disconnect(); bob.text.delete(0, 1); bob.connect(); await sees(ann, 'ink!')")


async def test_an_editor_converges_on_a_restored_version_and_has_nothing_to_resend(site, page):
    await page("ann = await join('ann'); type(ann, 'one two')")
    await stored(site, "one two")
    version = (await load(site.note)).get_update()
    async with edit(site.note) as doc:
        doc.get("default", type=Text)[0:3] = "1"
    await page("await sees(ann, '1 two')")
    await restore(site.note, version)
    await page("await sees(ann, 'one two'); ann.destroy(); type(await join('ann', ann.doc), '!')")
    await stored(site, "one two!")
    assert await last(site) == 4


async def test_editors_resynchronize_after_a_repair(site, page):
    await page("ann = await join('ann'); bob = await join('bob'); type(ann, 'a'); type(ann, 'b'); await sees(bob, 'ab')")
    patch = [{"op": "remove", "path": "/updates/2"}, {"op": "replace", "path": "/last", "value": 1}]
    request = {"document": {"space": "notes", "key": site.key}, "patch": json.dumps(patch).encode(), "reason": "a test"}
    await site.live.ask(site.live.nodes[0], "RepairDocument", **request)
    await page("type(ann, 'c'); await sees(bob, 'abc')")
    await stored(site, "abc")


@pytest.mark.parametrize("avatar", ["'a'.repeat(100_000)", "'é'.repeat(1_100)", "'\"'.repeat(600)"])
async def test_the_fields_of_a_state_that_fit_reach_peers_until_the_socket_closes(page, avatar):
    await page("ann = await join('ann'); viewer = await join('viewer')")
    await page(
        f"viewer.awareness.setLocalState({{ avatar: {avatar}, name: 'Vi' }}); await until(() => stateOf(viewer, ann)?.name)"
    )
    assert await page("return [stateOf(viewer, ann), viewer.closes]") == [{"name": "Vi"}, []]
    await page("viewer.shouldConnect = false; viewer.ws.terminate(); await until(() => !stateOf(viewer, ann))")


async def test_nobody_replaces_or_removes_the_state_of_another_user(page):
    names = await page("""
        ann = await join('ann'); bob = await join('bob');
        const names = ({ awareness }) => [...awareness.getStates().values()].flatMap(({ name }) => name ?? []).join();
        ann.awareness.setLocalState({ name: 'Ann' });
        await until(() => names(bob) === 'Ann');
        const eve = await join('viewer', Object.assign(new Y.Doc(), { clientID: ann.doc.clientID }));
        for (let clock = 0; clock < 100; clock++) eve.awareness.setLocalState({ name: 'Eve' });
        await until(() => names(bob).includes('Eve'));
        const during = [stateOf(ann, bob).name, stateOf(ann, ann).name];
        eve.destroy();
        await until(() => !names(bob).includes('Eve'));
        ann.awareness.setLocalState({ name: 'Anna' });
        await until(() => names(bob) === 'Anna');
        return [...during, stateOf(ann, bob).name];
    """)
    assert names == ["Ann", "Ann", "Anna"]


async def test_only_a_malformed_update_closes_the_socket(site, page):
    def entry(client, state):
        return AWARENESS + write_message(b"\1" + write_var_uint(client) + b"\1" + write_message(state))

    await page("bob = await join('bob')")
    async with raw_socket(site) as raw:
        for frame in (
            AWARENESS + write_message(b"\xff" * 1_000),
            entry(7, b"not JSON"),
            entry(7, b"[" * 9_000),
            entry(7, b"{}"),
        ):
            await raw.send(frame)
        await receive(raw, AWARENESS + write_message(b"\0"))  # the answer to a heartbeat
        await page("await until(() => bob.awareness.getStates().has(7))")
        await raw.send(UPDATE + b"\x7f")
        assert await close_code(raw) == TRY_AGAIN


async def test_a_socket_is_read_no_faster_than_its_updates_are_committed(site, monkeypatch):
    # Each pending update waits once for the compaction. The total patience stays the same.
    monkeypatch.setattr(websocket, "LOG_FULL_DELAY_S", websocket.LOG_FULL_DELAY_S / 10)
    monkeypatch.setattr(websocket, "LOG_FULL_ATTEMPTS", websocket.LOG_FULL_ATTEMPTS * 10)
    filled, count = await fill_log(site), 3 * websocket.PENDING_MAX
    async with raw_socket(site) as raw:
        for _ in range(count):
            await raw.send(UPDATE + write_message(b"update"))
        await raw.send(STEP_1 + write_message(b"\0"))
        site.start_compactor()
        await receive(raw, STEP_2)
        assert await last(site) - filled >= count - websocket.PENDING_MAX - 2


async def test_a_log_that_stays_full_closes_the_socket(site, monkeypatch):
    monkeypatch.setattr(websocket, "LOG_FULL_ATTEMPTS", 2)
    await fill_log(site)
    async with raw_socket(site) as raw:
        await raw.send(UPDATE + write_message(b"update"))
        assert await close_code(raw) == TRY_AGAIN


async def test_a_client_that_does_not_read_is_disconnected(site, monkeypatch):
    async with raw_socket(site, max_size=None, compression=None) as raw, site.note.watch() as watch:

        async def has_cursors():
            return len((await anext(watch)).view["awareness"])

        await raw.send(AWARENESS + write_message(b"\1\7\1\2{}"))
        while not await has_cursors():
            pass
        monkeypatch.setattr(websocket, "SEND_TIMEOUT_S", 0.1)
        raw.transport.pause_reading()
        await site.note.send("push_file", {"file": await site.note.upload(bytes(16 << 20))})
        await site.note.send("push", {"data": "AAAA"})
        async with asyncio.timeout(TIMEOUT_S):
            while await has_cursors():
                pass
        raw.transport.abort()


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    folder = tmp_path_factory.mktemp("replay")
    packages.install(HERE.parent)
    write_package(folder / "node_modules" / NAME)
    for installed in (HERE.parent / "node_modules").iterdir():
        (folder / "node_modules" / installed.name).symlink_to(installed)
    shutil.copy(HERE / "replay.mjs", folder)
    return folder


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
    site.start_compactor()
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
