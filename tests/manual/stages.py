"""The setup that each command of the manual needs, and the list of commands that cannot run in a test.

Each entry is keyed by a command's prefix, so it still applies if the command moves to another page. The prefix may extend into
the output that the page shows, to distinguish identical commands. Commands without an entry run without setup.
"""

from __future__ import annotations

import asyncio
import shutil
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from threading import Event, Thread
from typing import Final, TypeVar

from cluster.client import Refusal, connect
from cluster.errors import BudgetExceeded, OutcomeUnknown, Overloaded
from cluster.node.membership.cluster_file import load_cluster_file
from tests.cli.terminal import until
from tests.manual.pages import ROOT, Typed, sample
from tests.manual.reader import Reader
from tests.node.core.roles import help_desk

T = TypeVar("T")
Stage = Callable[[Reader], object]

MINUTES: Final = "takes minutes; tests/chaos and tests/end_to_end run it with fewer seeds"
ROOT_AND_SYSTEMD: Final = "needs root and systemd"
CANNOT_RUN: Final = {
    "make ": "makes a virtual environment, with packages; tests/end_to_end/test_demo.py runs the demo",
    **dict.fromkeys(
        ("moot shards retired keep", "moot shards retired give-up"),
        "needs a retired copy; tests/node/admin keeps and gives up one",
    ),
    "pip install": "installs packages",
    "/opt/moot/bin/pip install": "installs packages",
    "npm install": "installs packages; tests/foreign does so",
    "npm ci": "installs packages",
    **dict.fromkeys(
        ("npm run", "npm test"),
        "needs what `npm install` installs; tests/cli/project/test_new.py runs it",
    ),
    **dict.fromkeys(
        ("moot up --secure --routers 1 --detach", "moot deploy --host"),
        "needs npm packages and a new cluster; tests/cli/project/test_deploy.py runs it",
    ),
    "docker ": "needs Docker; tests/end_to_end/test_hosts.py uses the same files",
    "moot up --detach --traces": "nodes would send traces there; tests/end_to_end/test_traces.py has a collector",
    "kubectl ": "needs Kubernetes; tests/deploy checks the same file",
    "sh deploy/kubernetes-update.sh": "needs Kubernetes; tests/deploy runs the script against a real controller",
    **dict.fromkeys(("(umask 077; docker ", "(umask 077; kubectl "), "needs a node in a container"),
    **dict.fromkeys(("python3 -m venv /opt/moot", "python3 -m venv /srv/"), ROOT_AND_SYSTEMD),
    "useradd ": ROOT_AND_SYSTEMD,
    "install -": ROOT_AND_SYSTEMD,
    "systemctl ": ROOT_AND_SYSTEMD,
    "for node in ": "needs ssh and systemd; tests/end_to_end/test_maintenance.py restarts all nodes in this way",
    "moot chaos ": MINUTES,
    "pytest --chaos-seeds": MINUTES,
    "moot authority remove acme": "that provider was never added; tests/node/test_access.py removes one",
    "moot authority add acme --issuer": "nodes would ask this provider for its keys",
}
"""Why a command does not run here, by its beginning."""
if shutil.which("curl") is None:
    CANNOT_RUN["curl "] = "is not installed"
OTHER_MACHINE: Final = "10.0.0."
"""Addresses of other machines: tests/end_to_end/test_hosts.py has some, and runs deploy/README.md there."""


def why_not(typed: Typed) -> str:
    """Why a command does not run here; empty if it does."""
    if (typed.page.name, typed.text) == ("typescript.md", "moot deploy"):
        return "needs what `npm install` installs"
    return "needs another machine" if OTHER_MACHINE in typed.text else entry(CANNOT_RUN, typed) or ""


def entry(table: Mapping[str, T], typed: Typed) -> T | None:
    """What a table has for a command."""
    whole = "\n".join((typed.text, *typed.shown, ""))
    return next((value for beginning, value in table.items() if whole.startswith(beginning)), None)


FOLLOWED: Final = {
    "moot doc watch": "the whole view",
    "moot dev duel.py --check": None,
    "moot dev ": "http://127.0.0.1:",
    "moot dashboard": "http://127.0.0.1:",
    "moot space feed": "first",
    "moot space find auctions Market.listed closed=false --limit 20 --watch": "a vase",
    "moot node start": "serves on",
    "curl -N": "event: view",
}
"""Commands that go on until Ctrl-C, with what they show when they have begun."""
SECURE: Final = dict.fromkeys(
    (
        "moot authority",
        "moot access",
        "moot token",
        "moot secrets rotate",
        "moot node distrust",
        "moot --node-data",
        "moot backup",
        "moot space fork",
        "moot space restore ledger",
        "moot doc erase chat/",
        "moot doc show ledger/acme",
        # After the page's moves, the larger cluster would wait half a minute to rebalance.
        "moot shards replicate",
        "moot status --wait-healthy --timeout 3600",
    ),
    True,
)
"""Commands for the secure cluster, which also has an archive."""
BUSY: Final = {"moot status\nerror  latency is high": True}
"""Commands that need busy nodes. They get a new cluster of one node: that is busy in most of its time at once."""

LOOKS: Final = dict.fromkeys(
    (
        "moot status",
        "moot nodes",
        "moot top",
        "moot shards list",
        "moot shards show",
        "moot shards why",
        "moot space usage",
        "moot space errors",
        "moot space show",
        "moot doc log",
    ),
    True,
)
"""Commands that change nothing, and ask nodes that may be silent or behind for a moment. A reader would type them again."""
LAST: Final = dict.fromkeys(("moot node decommission", "moot shards recover", "moot node distrust"), True)
"""Commands that take nodes away for good. They run when all pages are through."""
ANSWERS_NO: Final = dict.fromkeys(
    (
        "moot status\n●",
        "moot status\nerror  latency is high",
        "moot nodes --why",
        "moot space deploy note note.py --check",
    ),
    True,
)
"""Commands whose answer is no here, so that their exit code is 1."""


async def furnish(client: Callable[[str], connect]) -> None:
    """Make the documents that the manual speaks of. client: connects as somebody."""
    async with client("alice@acme") as alice, client("ben@acme") as ben:
        await alice.create("chat", "lobby", {"title": "tee", "members": ["ben@acme"]})
        for number in range(20):
            await alice.send("chat", "lobby", "say", {"text": f"line {number}"})
        await alice.create("counter", "visits")
        await alice.create("tictactoe", "final")
        await ben.send("tictactoe", "final", "join")
        await alice.send("tictactoe", "final", "play", {"cell": 4})
        await alice.create("cards", "table")
        await ben.send("cards", "table", "sit")
        await alice.send("cards", "table", "deal")
        for _ in range(10):
            with suppress(Refusal):  # it stays in the log
                await ben.send("cards", "table", "play", {"rank": "8", "suit": "hearts"})


def a_ticket(reader: Reader) -> None:
    """A ticket with an agent's private note at index 2, and a customer's denied one."""
    (reader.folder / "desk.py").write_text(help_desk.SOURCE)
    typed(
        reader,
        "moot space deploy orgs desk.py:Organization",
        "moot space deploy tickets desk.py:Ticket",
        "moot doc create orgs/acme",
        """moot doc send orgs/acme employ '{"agents": ["al@acme"], "members": ["cy@acme"]}'""",
        """moot doc create tickets/t1 '{"org": "acme", "text": "help"}' --as cy@acme""",
        """moot doc send tickets/t1 note '{"text": "a refund"}' --as al@acme""",
    )
    assert reader.type("""moot doc send tickets/t1 note '{"text": "mine"}' --as cy@acme""").code


def ledger(reader: Reader) -> None:
    """A space with a long history, and new code for it in the folder."""
    first = sample("class Note(Document, version=1)").replace("Note", "Ledger")
    file = reader.folder / "ledger.py"
    if reader.type("moot doc read ledger/acme").code:
        file.write_text(first)
        typed(reader, "moot space deploy ledger ledger.py")
        asyncio.run(_use_the_ledger(reader))
    file.write_text(f"{first}\n    @on.message\n    def star(self, ctx: Command) -> None:\n        self.stars += 1\n")


async def _use_the_ledger(reader: Reader) -> None:
    assert reader.local is not None
    async with connect(context=reader.local.context_path) as client:
        await client.create("ledger", "acme")
        await client.create("ledger", "emca")
        for sent in [client.send_nowait("ledger", "acme", "rename", {"name": str(number)}) for number in range(1210)]:
            await sent


def new_ledger(reader: Reader) -> None:
    """The same, and the new code is deployed."""
    ledger(reader)
    typed(reader, "moot space deploy ledger ledger.py")


def notes(reader: Reader) -> None:
    """Two documents of the first version of the page, whose second version is in the folder."""
    (reader.folder / "note.py").write_text(sample("class Note(Document, version=1)"))
    typed(reader, "moot space deploy note note.py", "moot doc create note/a", "moot doc create note/b")
    (reader.folder / "note.py").write_text(sample("class Note(Document, version=2)"))


def typed(reader: Reader, *texts: str) -> None:
    """Type commands that work."""
    for text in texts:
        done = reader.type(text)
        assert done.code == 0, f"{text}: {done.err}"


def typing(*texts: str) -> Stage:
    """A stage that is made by commands."""
    return lambda reader: typed(reader, *texts)


def a_game(reader: Reader) -> None:
    """A file and a project, as the tutorial makes them."""
    typed(reader, "moot new duel --template game")
    shutil.copy(reader.folder / "duel" / "duel.py", reader.folder / "duel.py")


def node_1(name: str) -> Stage:
    """The data directory of node 1 has this name, on its own machine."""

    def link(reader: Reader) -> None:
        assert reader.local is not None
        place = reader.folder / reader.here(name)
        if place.is_dir() and not place.is_symlink():
            shutil.rmtree(place)  # it was restored
        if not place.exists():
            place.symlink_to(reader.local.data_path(reader.local.nodes[0]))

    return link


def lost_but_for_the_secrets(reader: Reader) -> None:
    """The data directory of node 1 does not exist, but the reader has kept its secrets."""
    assert reader.local is not None
    shutil.copy(reader.local.data_path(reader.local.nodes[0]) / "secrets" / "cluster.json", reader.folder)
    Path(reader.here("/var/lib/moot/n1")).unlink(missing_ok=True)


def in_the_archive(reader: Reader) -> None:
    """The archive has the ledger. The moment that the page names is now."""
    ledger(reader)
    until(lambda: reader.type("moot status --json").json["archive"]["lag_ms"], lambda lag: lag == 0)
    now = int(time.time()) + 1
    reader.places["2026-12-21 18:30"] = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(now))
    until(time.time, lambda time: time > now)


def restored(reader: Reader) -> None:
    """The node of the restored cluster has said where it is. Until then nobody could ask it."""
    node_1("/var/lib/moot/n1")(reader)
    until(lambda: load_cluster_file(Path(reader.here("/var/lib/moot/before"))), lambda found: found is not None and found.peers)


def without(*dead: str, expected: str = "healthy") -> Stage:
    """All nodes run but these. expected: see Reader.have_running."""
    return lambda reader: reader.have_running(dead=dead, expected=expected)


class Greedy:
    """A load of users whose messages always exhaust their budget. It runs until `moot status` has reported them."""

    def __init__(self) -> None:
        self._over = Event()
        self._senders: Thread | None = None

    def begin(self, reader: Reader) -> None:
        (reader.folder / "burn.py").write_text(BURN)
        reader.have_running()
        typed(reader, "moot space deploy burn burn.py", "moot space settings burn --set steps_max=200000 --reason test")
        assert reader.local is not None
        addresses = reader.local.addresses
        self._senders = Thread(target=lambda: asyncio.run(self._send(addresses)), daemon=True)
        self._senders.start()
        try:
            until(lambda: reader.type("moot status").out, lambda shown: "latency is high" in shown)
        except AssertionError:
            self.end(reader)  # otherwise the thread would fail a later test
            raise

    async def _send(self, addresses: list[str]) -> None:
        async with connect(*addresses, principal="eve@acme") as eve:

            async def spin() -> None:
                while not self._over.is_set():
                    try:
                        await eve.send("burn", "hot", "spin")
                    except (BudgetExceeded, OutcomeUnknown):  # a busy machine takes longer than the client waits
                        pass
                    except Overloaded as busy:
                        await asyncio.sleep(busy.retry_after_ms / 1000)

            await asyncio.gather(*[spin() for _ in range(24)])

    def end(self, _reader: Reader) -> None:
        assert self._senders is not None
        self._over.set()
        self._senders.join()


GREEDY: Final = Greedy()
BURN: Final = """
from moot import Command, Document, anyone, field, on

class Burn(Document, on_missing="create"):
    gate = anyone
    done: int = field.public(0)

    @on.message
    def spin(self, ctx: Command) -> None:
        while True:
            self.done += 1
"""


def n3_leads(reader: Reader) -> None:
    """Node 3 leads a shard, perhaps already."""
    reader.have_running()
    reader.type("moot shards transfer 3 --to n3")


def elsewhere(reader: Reader) -> None:
    """The reader is on a machine without nodes."""
    reader.local = None


STAFF: Final = typing("moot authority add staff --cluster")
BEFORE: Final[dict[str, Stage]] = {
    # the cluster
    "moot status\n●": without("n4", expected="will be rebuilt in"),
    "moot status\nerror  latency is high": GREEDY.begin,
    "moot status": without(),
    "moot nodes --why n4": without("n4", expected="will be rebuilt in"),
    "moot shards time": without(),
    "moot node maintenance n3": n3_leads,
    "moot dashboard --context prod": lambda reader: typed(
        reader, f"moot context add prod --address {reader.places['127.0.0.1:7400']}"
    ),
    "moot shards recover --lost n2,n3 --dry-run": without("n2", "n3", expected="no majority"),
    # people, the archive
    "moot token create alice@staff": STAFF,
    "moot token revoke alice@staff": STAFF,
    "moot --node-data n1": node_1("n1"),
    "moot --node-data /var/lib/moot/n1": node_1("/var/lib/moot/n1"),
    "moot doc create tally/ours": elsewhere,
    "moot doc send tally/ours": elsewhere,
    "moot backup restore s3://backups/moot /var/lib/moot/n1": lost_but_for_the_secrets,
    "moot backup restore s3://backups/moot /var/lib/moot/before": in_the_archive,
    "moot space restore ledger --at": in_the_archive,
    "moot space restore ledger --from": restored,
    "moot space fork ledger": restored,
    "moot doc erase chat/ann": typing('moot doc create chat/ann \'{"title": "tea"}\''),
    "moot doc erase chat/lobby": typing('moot doc create chat/lobby \'{"title": "tea"}\''),
    # code
    "moot space deploy ledger ledger.py --check": ledger,
    "moot space rollback ledger": new_ledger,
    "moot doc repair ledger/acme": ledger,
    "moot doc show ledger/acme": lambda reader: (
        ledger(reader),
        typed(reader, "moot doc erase ledger/acme --history --reason x"),
    ),
    "moot space deploy note note.py --check": notes,
    "moot doc show tickets/t1": a_ticket,
    "moot space schema cards.py": lambda reader: shutil.copy(ROOT / "cluster" / "examples" / "cards.py", reader.folder),
    "moot dev duel.py\n": a_game,
    "moot space aggregate games": typing(
        "moot space deploy games games.py:Game", "moot doc create games/first", "moot doc send games/first end"
    ),
    "moot space find auctions Market.listed closed=false --stop": typing(
        f"moot space deploy auctions {ROOT}/cluster/examples/market.py",
        'moot doc create auctions/first \'{"title": "a vase"}\'',
    ),
    "moot doc repair chat/lobby --patch fix.json": lambda reader: (reader.folder / "fix.json").write_text(
        '[{"op": "replace", "path": "/title", "value": "tea"}]'
    ),
    "moot space usage chat": typing('moot doc send chat/lobby say \'{"text": "tea?"}\' --as alice@acme'),
}
"""What is done before a command."""
MEANWHILE: Final[dict[str, Stage]] = {"curl -N": typing("moot doc send counter/visits add")}
"""What is done while a command goes on, so that it shows what the page shows."""
AFTER: Final[dict[str, Stage]] = {
    "moot node maintenance n3": typing("moot node maintenance n3 --end"),
    "moot status\nerror  latency is high": GREEDY.end,
}
"""What is done after a command, so that others run."""
