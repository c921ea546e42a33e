"""Spaces that a node of a release fills, and the checks that the current code continues with them under its own rules.

Their program shows two rules. Before 0.4, formatting a record disclosed its private fields. Before 0.6, and in all code without
a pin, a user whom the gate denies could answer an ask.
"""

import pytest

from chaos.live.processes import until
from cluster.documents.stored_formats.rules import PORTABILITY
from cluster.errors import PermissionDenied
from cluster.tools.rpc.consent import consenting
from tests.end_to_end.clusters import moot_prints, run_moot
from tests.upgrade.record import WITHOUT_FLOWS, samples_of

OWNER = "ann@acme"
APPROVER = "bob@acme"
AUDITOR = "auditor@acme"
SECRET = "s3cr3t"
FIRST_WITH_PINS = "0.5.0"

_FIRST = """
from datetime import timedelta

from cluster import Command, Document, Maybe, OrderedSet, Principal, Record, field, on, read

BOB = Principal("bob", "acme")
MONTH = timedelta(days=30)


class Card(Record):
    name: str = field.public("")
    pin: str = field.private("")


class Payout(Document, version=1):
    banned: OrderedSet[Principal] = field.private(())
    cards: list[Card] = field.private(())
    due: bool = field.private(False)
    amounts: list[int] = field.public(())
    log: list[str] = field.public(())

    @read.gate
    def admits(self, who: Principal) -> bool:
        return who not in self.banned

    @on.message
    def pay(self, ctx: Command, amount: int, pin: str) -> None:
        self.amounts.append(amount)
        self.cards.append(Card("visa", pin))

    @on.message
    def describe(self, ctx: Command) -> str:
        return f"{self.cards[0]}"

    @on.message
    def ban(self, ctx: Command, who: Principal) -> None:
        self.banned.add(who)

    @on.message
    def submit(self, ctx: Command) -> str:
        return ctx.ask(BOB, "approve?", then=self.decided, within=MONTH)

    @on.answer
    def decided(self, ctx: Command, verdict: Maybe[str]) -> None:
        self.log.append(verdict.get("undecided"))

    @on.message
    def wind(self, ctx: Command) -> None:
        ctx.after(timedelta(seconds=1), self.ring)

    @on.message
    def make_due(self, ctx: Command) -> None:
        self.due = True

    @on.alarm
    def ring(self, ctx: Command) -> None:
        if self.due:
            self.log.append("rung")
        else:
            ctx.after(timedelta(seconds=1), self.ring)
"""
_FLOW = """
    @on.message
    def audit(self, ctx: Command) -> None:
        ctx.start(self.review)

    async def review(self, ctx: Command) -> None:
        first = self.amounts[0]
        verdict = await ctx.ask(Principal("auditor", "acme"), "correct?", str, MONTH)
        self.log.append(f"{first} is {verdict.value}")
"""
_FIELD = """
    total: int = field.public(0)
"""
_HOOK = """
    @on.upgrade(since=1)
    def add_up(self, ctx: Command) -> None:
        self.total = sum(self.amounts)
"""


def pin_of(release):
    """The first line of code that asks for the rules of a release."""
    return f'# moot: edition = "{release.removesuffix(".0")}"\n'


async def must(live, *arguments):
    """Run a command of the current CLI that must succeed, and return all that it prints."""
    done = await moot_prints(live, *map(str, arguments))
    assert done.code == 0, done.out + done.err
    return done.out + done.err


async def deploy_text(client, space, source):
    """Deploy source as one file, so that the node chooses its format."""
    files = [{"path": "payout.py", "content": source.encode()}]
    await consenting(client.admin, "DeploySpace", space=space, files=files, drop_fields=True)  # the flag is for release 0.8


async def timeline(live, space):
    """The code and the version of each deployment."""
    shown = await live.ask(live.running()[0], "GetSpace", space=space)
    return [(each.code_hash, each.version) for each in shown.timeline]


async def check_replay(live, document):
    credentials = ("--node-data", str(live.local.data_path(live.nodes[0]))) if live.local.secure else ()
    verdict = (await run_moot(live, "doc", "replay", document, *credentials)).json
    assert (verdict.get("equal"), verdict.get("chain"), verdict.get("failures")) == (True, "verified", []), verdict


async def answer_though_banned(live, space, key):
    async with live.client(principal=OWNER) as owner, live.client(principal=APPROVER) as approver:
        ask = (await owner.send(space, key, "submit")).value
        await owner.send(space, key, "ban", {"who": APPROVER})
        await approver.answer(space, key, ask, "approved though banned")


async def check_current_rules(live, space, key):
    """Check that a document hides private fields and refuses a banned approver, who stays banned."""
    async with live.client(principal=APPROVER) as approver:
        described = (await approver.send(space, key, "describe")).value
    assert "visa" in described
    assert SECRET not in described

    with pytest.raises(PermissionDenied):
        await answer_though_banned(live, space, key)


class Payouts:
    """The spaces of one release. In each, `idle` has code that is not the latest, and `busy` has an alarm and a flow.

    plain: two versions without a pin. The second has an upgrade hook. In `lenient`, a banned user has answered.
    pinned: the same with the release's pin, if it has pins.
    older: the same with `older_pin`, if that is given.
    reverted: a second version that was rolled back.
    """

    def __init__(self, release, older_pin=""):
        self.has_flows = release not in WITHOUT_FLOWS
        self.is_restampable = samples_of(release)["versions"]["bundle"] >= PORTABILITY
        self.first = _FIRST + _FLOW * self.has_flows
        self.second = self.first.replace("version=1", "version=2") + _FIELD + _HOOK
        self.sources = {"plain": self.second, "reverted": self.first}
        """The latest source of each space, without its pin."""
        self._pins = {}
        if release >= FIRST_WITH_PINS:
            self._pins["pinned"] = pin_of(release)
        if older_pin:
            self._pins["older"] = pin_of(older_pin)
        self.sources |= dict.fromkeys(self._pins, self.second)
        self._asks = {}

    async def write(self, live):
        async with live.client(principal=OWNER) as client:
            for space in self.sources:
                await self._write_space(live, client, space)
            await client.create("plain", "lenient")
        await answer_though_banned(live, "plain", "lenient")

    async def _write_space(self, live, client, space):
        pin = self._pins.get(space, "")
        await deploy_text(client, space, pin + self.first)
        for key in ("idle", "busy"):
            await client.create(space, key)
            for amount in (30, 12):
                await client.send(space, key, "pay", {"amount": amount, "pin": SECRET})
            self._asks[space, key] = (await client.send(space, key, "submit")).value

        if space == "reverted":
            await deploy_text(client, space, self.second.removesuffix(_HOOK))
            await client.send(space, "idle", "describe")
            await consenting(client.admin, "RollbackSpace", space=space)
        else:
            await deploy_text(client, space, pin + self.second)

        await client.send(space, "busy", "wind")
        if self.has_flows:
            await client.send(space, "busy", "audit")
        assert (await client.read(space, "busy")).value == self.view(space)
        idle, busy = [await live.inspect(await live.leader_of(space, key), space, key) for key in ("idle", "busy")]
        assert idle.code_hash != busy.code_hash

    def view(self, space):
        """What the documents of a space show once they have its latest code."""
        return {"amounts": [30, 12], "log": []} | ({} if space == "reverted" else {"total": 42})

    async def check(self, live):
        """Check that every document has its values, goes on with its work, has the current rules, and replays."""
        for space in self.sources:
            await self._check_space(live, space)
        async with live.client(principal=OWNER) as owner:
            assert (await owner.read("plain", "lenient")).value["log"] == ["approved though banned"]
        await check_replay(live, "plain/lenient")

    async def _check_space(self, live, space):
        async with live.client(principal=OWNER) as owner, live.client(principal=APPROVER) as approver:
            for key in ("idle", "busy"):
                assert (await owner.read(space, key)).value == self.view(space)
                await approver.answer(space, key, self._asks[space, key], "approved")
            assert (await owner.read(space, "idle")).value["log"] == ["approved"]

            expected = ["approved"]
            if self.has_flows:
                async with live.client(principal=AUDITOR) as auditor:
                    async for ask in auditor.asks(space):
                        assert await ask.answer("correct")
                        break
                expected.append("30 is correct")

            async def has_rung():
                return (await owner.read(space, "busy")).value["log"] == [*expected, "rung"]

            await owner.send(space, "busy", "make_due")
            await until(has_rung, "the alarm rings")

        for key in ("idle", "busy"):
            await check_current_rules(live, space, key)
            await check_replay(live, f"{space}/{key}")
