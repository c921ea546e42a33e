"""Runs the help desk of docs/authoring/organizations.md in Chromium, with oidc-provider, a secure cluster and no worker."""

import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from cluster.client import Client, connect
from cluster.tools.local.local_cluster import LocalCluster
from cluster.tools.local.ports import choose_ports
from tests.cli.terminal import moot, until
from tests.foreign import packages
from tests.manual.pages import ROOT, files
from tests.production.certificates import Authority
from tests.production.machines import HERE
from tests.production.manual import ORGANIZATIONS, block, command
from tests.production.pages import leave
from tests.tools.devserver.browser import CHROMIUM, Tab, browsing

MISSING = [name for name in ("npm", "openssl", CHROMIUM or "chromium") if not shutil.which(name)]
pytestmark = pytest.mark.skipif(bool(MISSING), reason=f"not installed: {MISSING}")

TOKEN_S = 24
"""A client renews after three quarters of this time. The rest must suffice on a busy machine."""
PAGE = {
    "__init__.py": "from moot import Document, anyone\nclass Home(Document, page='static/index.html'):\n    gate = anyone\n",
    "static/index.html": '<!doctype html><script type="module" src="static/page.js"></script>',
    "static/page.js": 'import { connect } from "/-/moot.js"; window.client = connect();',
}


@dataclass(frozen=True)
class Desk:
    """The addresses of the page and the provider, and the key that the browser must trust."""

    url: str
    issuer: str
    trusted_key: str


@contextmanager
def run_provider(folder: Path, issuer: str, origin: str) -> Iterator[None]:
    packages.install(HERE)
    program = ["node", HERE / "programs/provider.mjs", issuer, "localhost.pem", "localhost.key", origin]
    log, variables = folder / "provider.log", {**os.environ, "TOKEN_SECONDS": str(TOKEN_S)}
    with log.open("w") as output, subprocess.Popen(program, cwd=folder, env=variables, stdout=output) as process:
        try:
            until(log.read_text, lambda text: "listening" in text)
            yield
        finally:
            process.kill()


@pytest.fixture
def desk(tmp_path: Path) -> Iterator[Desk]:
    def operate(line: str) -> None:
        done = moot(*shlex.split(line)[1:], cwd=tmp_path, SSL_CERT_FILE=str(tmp_path / "root.pem"))
        assert done.code == 0, f"{line}: {done.err}"

    (tmp_path / "desk.py").write_text(files(ROOT / ORGANIZATIONS)["desk.py"])
    (tmp_path / "home/static").mkdir(parents=True)
    for name, text in PAGE.items():
        (tmp_path / "home" / name).write_text(text)
    authority = Authority(tmp_path)
    authority.issue("localhost")

    (node,) = LocalCluster.create(tmp_path / ".moot", 1, shards=2, http=True, secure=True).nodes
    origin = f"http://127.0.0.1:{node.http_port}"
    with ExitStack() as stack:
        stack.callback(operate, "moot down")
        operate("moot up --detach")
        issuer = f"https://localhost:{choose_ports(1, 1)[0][0]}"
        stack.enter_context(run_provider(tmp_path, issuer, origin))

        add = command(ORGANIZATIONS, "moot authority add acme")
        operate(add.replace("https://login.example.com", issuer).replace(" desk ", " notes "))
        operate("moot authority add staff --cluster")
        operate("moot token create admin@staff --ttl 1h --context admin.toml")
        operate("moot space deploy home home")
        for space, name in (("orgs", "Organization"), ("tickets", "Ticket")):
            operate(f"moot space deploy {space} desk.py:{name}")
            operate(f"moot space settings {space} --set page_spaces=home")
        yield Desk(f"{origin}/home/any/", issuer, authority.key_hash())


async def log_in(tab: Tab, desk: Desk, user: str) -> None:
    await tab.call("Network.clearBrowserCookies")
    await tab.call("Network.setCookie", url=desk.issuer, name="user", value=user)
    await tab.until("client.status === 'login'")
    await leave(tab, re.search(r"`(client\.login\(.+?\))`", (ROOT / ORGANIZATIONS).read_text())[1])
    await tab.until("client.status === 'connected' || Boolean(client.error)")
    assert await tab.run("[client.principal, client.profile?.email]") == [f"{user}@acme", "ann@example.com"]


async def attempt(tab: Tab, script: str) -> str:
    """Run statements in the page, and return "done" or the reason of their failure."""
    return await tab.run(f"(async () => {{ {script} }})().then(() => 'done', (error) => error.reason ?? String(error))")


async def work_on_tickets(tab: Tab, admin: Client, key: str) -> None:
    """Ann answers a customer's ticket, and loses the notes of her own while she is no agent. `ticket` stays open."""
    await tab.run(f"window.ticket = client.document('tickets/{key}'); void ticket.subscribe(() => {{}})")
    assert await tab.until("ticket.view.said") == "The printer is on fire\n"
    assert (
        await attempt(tab, "await ticket.send('note', { text: 'Arson' }); await ticket.send('say', { text: 'Run' })") == "done"
    )
    assert await tab.until("ticket.view.said.includes('Run') && ticket.view.notes") == "Arson\n"
    assert "notes" not in (await admin.read("tickets", key)).value, "the customer is no agent"

    await tab.run("window.own = client.document('tickets/own')")
    assert (
        await attempt(tab, "await own.create({ org: 'acme', text: 'Help' }); await own.send('note', { text: 'No' })") == "done"
    )
    await tab.run("void own.subscribe((view) => (document.title = view ? (view.notes ?? 'hidden') : ''))")
    position = await tab.until("document.title === 'No' && own.position")

    await admin.send("orgs", "acme", "invite", {"email": "ann@example.com", "agent": False})
    assert await tab.until("document.title === 'hidden' && [own.view.said, own.position]") == ["Help\n", position]
    await tab.until("ticket.error")

    await admin.send("orgs", "acme", "invite", {"email": "ann@example.com", "agent": True})
    assert await tab.until("document.title === 'No' && own.position") == position
    await tab.run("void ticket.subscribe(() => {})")
    await tab.until("ticket.current && !ticket.error")


@pytest.mark.extended
async def test_an_invited_agent_works_on_tickets_and_leads_until_her_token_expires(desk: Desk, tmp_path: Path) -> None:
    sample = block(ORGANIZATIONS, "org.identify()")
    join = f"{' '.join(sample)} Object.assign(window, {{ org, found }}); found.subscribe(() => {{}});"
    invite = "await org.send('invite', { email: 'bob@example.com' })"
    browser = browsing(desk.url, tmp_path, "Boolean(client)", trusted_key=desk.trusted_key, flags=["--no-proxy-server"])

    async with connect(context=tmp_path / "admin.toml") as admin, browser as tab:
        for key in ("acme", "other"):
            await admin.create("orgs", key, {"authority": "acme", "lead_group": "leads"})
        ticket = "fire"
        await admin.create("tickets", "secret", {"org": "other", "text": "Our printer is secret"})
        await admin.create("tickets", "door", {"org": "acme", "text": "The door is stuck"})
        await admin.create("tickets", ticket, {"org": "acme", "text": "The printer is on fire"})
        await admin.send("orgs", "acme", "invite", {"email": "ann@example.com", "agent": True})

        # Eve comes first, while the invitation is still open.
        await log_in(tab, desk, "eve")
        assert await attempt(tab, join) == "UNKNOWN_DOCUMENT", "a secure cluster hides a document from those it denies"
        await tab.run(f"{{ {sample[-1]} window.found = found; void found.subscribe(() => {{}}); }}")
        assert await tab.until("found.error?.reason ?? found.rows") == "PERMISSION_DENIED"
        await leave(tab, "client.logout()")

        await log_in(tab, desk, "ann")
        assert await attempt(tab, join) == "done"
        assert await tab.until("found.rows.length && found.rows.map((row) => row.document)") == [ticket]
        assert await attempt(tab, invite) == "done"
        await work_on_tickets(tab, admin, ticket)

        # Only a lead sees the members. After one renewal, the provider becomes unreachable.
        first_expiry = await tab.run("client.profile.exp")
        await tab.run("void org.subscribe((view) => { if (view && !view.members) window.demoted ??= Date.now() / 1000; })")
        issued = await tab.until("org.view.members['ann@acme'].issued")
        await tab.until(f"window.demoted || org.view.members['ann@acme'].issued !== '{issued}'")
        await tab.call("Network.enable")
        await tab.call("Network.setBlockedURLs", urls=[f"{desk.issuer}/*"])
        last_expiry = await tab.run("client.profile.exp")

        # A gateway tolerates clock skew, so the connection outlasts the role.
        assert first_expiry < last_expiry <= await tab.until("window.demoted"), "the role lasts as long as the newest token"
        assert await attempt(tab, invite) == "PERMISSION_DENIED"

        assert await tab.run("ticket.error?.reason ?? ticket.view.notes") == "Arson\n", "she is still an agent"
        await admin.send("orgs", "acme", "remove", {"who": "ann@acme"})
        assert await tab.until("ticket.error?.reason") == "PERMISSION_DENIED", "an admitted viewer learns why its watch ends"
        assert await attempt(tab, "await ticket.send('say', { text: 'Bye' })") == "UNKNOWN_DOCUMENT"
        assert not tab.complaints
