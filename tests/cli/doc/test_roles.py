"""Tests the operator's commands on a real node, with tickets that use their organization's policies."""

import asyncio
import json
from contextlib import asynccontextmanager

import pytest

from cluster.client import connect
from cluster.errors import HandlerRefused, HistoryTrimmed, PermissionDenied
from cluster.foundation.command_errors import Exit
from cluster.ids import Principal
from cluster.tools.dashboard.past_states import PastStates
from cluster.tools.rpc.consent import consenting
from tests.cli.operated_node import operated_node
from tests.cli.terminal import called
from tests.node.core.roles.help_desk import SOURCE, code_of

AGENT, CUSTOMER = "al@acme", "ann@acme"
IS_AGENT, IS_MEMBER = "orgs.is_agent/north", "orgs.is_member/north"
TICKET = (
    SOURCE.replace("is_agent = read", "is_staff = read")
    .replace("self.is_agent(", "self.is_staff(")
    .replace("visible(is_agent", "visible(is_staff")
    .replace("allow=is_agent", "allow=is_staff")
    + """
    @on.message
    def move(self, ctx: Command, org: str) -> None:
        self.org = org

    @read.policy
    def is_nobody(self, who: Principal) -> bool:
        return False

    @on.message(allow=is_nobody)
    def close(self, ctx: Command) -> None:
        pass
"""
)
"""The role `is_staff` has another name than its policy."""
GATE = "who == self.customer or self.is_staff(who)"
BOT = """
class Bot(Document, space="bots"):
    gate = anyone

    @on.message
    def annotate(self, ctx: Command) -> None:
        ctx.send(Ticket.note, "t", "!")
"""


async def deploy(node, space, cls, source=TICKET):
    await consenting(node.member.admin, "DeploySpace", space=space, bundle=code_of(cls, source), force=True)


async def employ(node, *agents, org="north"):
    await node.member.send("orgs", org, "employ", {"agents": agents, "members": [CUSTOMER]})


@asynccontextmanager
async def help_desk(folder):
    """A node with tickets/t, in which an agent has written a note and its customer has tried to. Also yields the agent."""
    async with operated_node(folder) as node, connect(node.address, principal=AGENT, call_timeout_ms=60_000) as agent:
        await deploy(node, "orgs", "Organization")
        await deploy(node, "tickets", "Ticket")
        await node.member.create("orgs", "north")
        await employ(node, AGENT)
        await node.member.create("tickets", "t", {"org": "north", "text": "Help"})
        await agent.send("tickets", "t", "note", {"text": "secret"})
        with pytest.raises(PermissionDenied) as denial:
            await node.member.send("tickets", "t", "note", {"text": "mine"})
        assert not {word for word in ("north", "is_agent") if word in f"{denial.value.message} {denial.value.details}"}
        yield node, agent


async def is_admitted(client, key, space="tickets"):
    try:
        await client.read(space, key)
    except PermissionDenied:
        return False
    return True


async def eventually(node, words, text):
    """Repeat a command until its JSON contains a text."""
    async with asyncio.timeout(60):
        while text not in json.dumps(await node.json(words)):
            pass


async def check_replay(node, source="tickets/t"):
    replayed = await node.json(f"doc replay {source}")
    assert (replayed["differences"], replayed["chain"]) == ([], "verified")


@pytest.fixture(name="home", scope="module")
def home_with_a_history(tmp_path_factory):
    home = tmp_path_factory.mktemp("roles")

    async def export():
        async with help_desk(home) as (node, _):
            with pytest.raises(PermissionDenied):
                await node.member.send("tickets", "t", "close")
            await node.json("doc log tickets/t --export t.json")

    asyncio.run(export())
    return home


def moot(home, words):
    return called(*words.split(), cwd=home)


def test_an_exported_history_replays_without_the_organization(home):
    history = json.loads((home / "t.json").read_text())
    assert [row["verdicts"] for row in history["commands"]] == [{IS_MEMBER: True}, {IS_AGENT: True}, *[{IS_AGENT: False}] * 2]
    assert moot(home, "doc replay t.json --json").json["chain"] == "verified"


@pytest.mark.parametrize("command", ["show t.json", "diff t.json --from 1", "fork t.json --output seen.json --force"])
def test_a_past_view_needs_the_verdict_and_says_so(home, command):
    def result(options):
        done = moot(home, f"doc {command} {options} --json")
        assert done.code == Exit.DONE, done
        shown = (home / "seen.json").read_text() if "fork" in command else done.out
        return "secret" in shown, done.json.get("roles_unknown")

    assert result(f"--as {CUSTOMER}") == (False, ["is_staff"])
    assert result(f"--as {CUSTOMER} --role is_staff=no") == (False, [])
    assert result(f"--as {AGENT} --role is_staff") == (True, [])
    assert "depends on is_staff is withheld" in moot(home, f"doc {command} --as {CUSTOMER}").out

    unknown = moot(home, f"doc {command} --as {AGENT} --json")
    assert (unknown.code, unknown.json["error"]["details"]) == (Exit.USAGE, {"roles_unknown": "is_staff"})
    assert "depends on is_staff" in unknown.out
    denied = moot(home, f"doc {command} --as {AGENT} --role is_staff=no")
    assert (denied.code, "denied access" in denied.err, "is_staff" in denied.err) == (Exit.USAGE, True, False)


def test_the_dashboard_names_the_missing_verdicts(home):
    past = PastStates(json.loads((home / "t.json").read_text()))
    assert past.at(2, Principal.parse(CUSTOMER))["roles_unknown"] == ["is_staff"]
    assert "roles_unknown" not in past.at(2, None)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (f"--as {AGENT} --role is_agent", "no role 'is_agent'; its roles: is_member, is_staff"),
        (f"--as {AGENT} --role is_staff=", "write NAME, NAME=yes or NAME=no"),
        (f"--as {AGENT} --role is_staff --role is_staff=no", "both yes and no"),
        ("--role is_staff", "requires --as"),
    ],
)
def test_a_wrong_role_is_a_usage_error(home, options, message):
    done = moot(home, f"doc show t.json {options}")
    assert (done.code, message in done.err) == (Exit.USAGE, True), done


@pytest.mark.parametrize(
    ("options", "code", "message"),
    [
        ("--secret 2", Exit.USAGE, "depends on is_staff"),
        ("--secret 2 --role is_staff=no", Exit.DONE, "hidden"),
        ("--secret 2 --role is_staff", Exit.NO, "/notes"),
        ('--secret 1 --payload {"org":"north","text":"Hi"}', Exit.NO, "depends on is_staff"),
        ("--secret 1 --role is_staff=no", Exit.USAGE, "needs a verdict that was not logged"),
    ],
)
def test_an_audit_passes_only_with_all_verdicts(home, options, code, message):
    done = moot(home, f"doc audit t.json --who {CUSTOMER} {options}")
    assert (done.code, message in done.out + done.err) == (code, True), done


def test_why_blames_only_the_policies_that_a_command_read(home):
    by_role, by_own_policy = moot(home, "doc why t.json --denied --json").json["denials"]
    look = "moot doc log orgs/north --last 20"
    assert by_role["verdicts"] == [{"document": "orgs/north", "policy": "is_agent", "verdict": False, "next_step": look}]
    assert (by_own_policy["channel"], by_own_policy["verdicts"]) == ("close", [])
    text = moot(home, "doc why t.json --denied").out
    assert all(each in text for each in ("is_agent of orgs/north said no", "own rules", look)), text
    assert [moot(home, f"doc why t.json {more}").code for more in ("", "/said --denied")] == [Exit.USAGE] * 2


async def test_why_explains_an_abstention(tmp_path):
    async with help_desk(tmp_path) as (node, agent):
        await node.member.send("tickets", "t", "move", {"org": "south"})
        with pytest.raises(PermissionDenied):
            await agent.send("tickets", "t", "note", {"text": "!"})
        text = (await node.moot("doc why tickets/t --denied")).out
        assert all(each in text for each in ("is_agent of orgs/south abstained", "does not share")), text
        await check_replay(node)


async def test_why_explains_a_refused_creation(tmp_path):
    async with help_desk(tmp_path) as (node, _):
        with pytest.raises(HandlerRefused):
            await node.stranger.create("tickets", "u", {"org": "north", "text": "Hi"})
        await node.member.create("tickets", "u", {"org": "north", "text": "Hi"})
        (denial,) = (await node.json("doc why tickets/u --denied"))["denials"]
        assert (denial["code"], denial["verdicts"][0]["policy"]) == ("REFUSED", "is_member")
        await check_replay(node, "tickets/u")


@pytest.mark.parametrize(("options", "is_created"), [("", True), ("--history", True), ("", False)])
async def test_a_refused_creation_is_listed_and_erased(tmp_path, options, is_created):
    async with help_desk(tmp_path) as (node, _):
        with pytest.raises(HandlerRefused):
            await node.stranger.create("tickets", "u", {"org": "north", "text": "Hi"})
        erase = f"doc erase tickets/u --reason test {options}"
        (remains,) = (await node.json("doc list tickets --remains"))["documents"]
        assert (remains["document"], remains["status"]) == ("tickets/u", "refused")
        if is_created:
            await node.member.create("tickets", "u", {"org": "north", "text": "Hi"})
        refusals = {"document": {"space": "tickets", "key": "u"}, "before_creation": True}
        assert [row.sender for row in (await node.member.admin("ReadHistory", **refusals)).commands] == ["eve@rival"]
        await node.json(erase)
        if is_created:
            with pytest.raises(HistoryTrimmed):
                await node.member.admin("ReadHistory", **refusals)
        else:
            assert [row["kind"] for row in (await node.json("doc log tickets/u"))["commands"]] == ["erase"]


async def test_only_roles_that_were_read_are_suggested(tmp_path):
    async with help_desk(tmp_path) as (node, _):
        await deploy(node, "tickets", "Ticket", TICKET.replace(GATE, "self.is_member(who) and self.is_staff(who)"))
        await node.member.create("tickets", "u", {"org": "north", "text": "Hi"})
        for options, unknown in (("", "is_member"), ("--role is_member", "is_staff"), ("--role is_member=no", "")):
            denied = await node.moot(f"doc show tickets/u --as {AGENT} {options}")
            assert denied.code == Exit.USAGE
            assert "".join(name for name in ("is_member", "is_staff") if name in denied.err) == unknown


async def test_a_policy_that_is_no_longer_shared_is_reported(tmp_path):
    async def warnings(space, cls, source):
        order = {"space": space, "bundle": code_of(cls, source), "force": True}
        plan = (await node.member.admin("GetPlan", deploy_space=order)).plan
        await node.member.admin("DeploySpace", **order, consent=plan.digest)
        return "\n".join(each.text for each in plan.effects)

    withdrawn = "policy-of: is_agent is no longer shared with tickets"
    mistyped = TICKET.replace('shared_with="tickets"', 'shared_with="ticket"', 1)
    async with help_desk(tmp_path) as (node, _):
        assert withdrawn in await warnings("orgs", "Organization", mistyped)
        assert withdrawn not in await warnings("orgs", "Organization", TICKET + "# again")
        (warning,) = (await node.json("space rollback orgs --force"))["warnings"]
        assert withdrawn in warning


async def test_a_check_of_new_code_explains_what_it_cannot_know(tmp_path):
    async def check(source, patches=None):
        (tmp_path / "new.py").write_text(source)
        done = await node.moot("space deploy tickets new.py:Ticket --check --json", patches)
        (document,) = done.json["documents"]
        return document

    async with help_desk(tmp_path) as (node, _):
        same = await check(TICKET + "\n# a comment\n")
        assert (same["counts"], "verdicts_missing" in same) == ({}, False)

        stricter = await check(TICKET.replace("self.notes += text", "self.notes += text if self.is_member(ctx.sender) else ''"))
        assert (stricter["counts"], stricter["commands_not_compared"], stricter["verdicts_missing"]) == ({}, 1, [IS_MEMBER])
        text = (await node.moot("space deploy tickets new.py:Ticket --check")).out
        assert "1 command was not compared: the new code reads orgs.is_member" in text

        apart = await check((tmp_path / "new.py").read_text(), {"cluster.replay.shadow.JOINS_MAX": 0})
        assert (apart["counts"], apart["commands_not_compared"]) == ({}, 2), "the later command runs on an unknown state"

        wider = await check(TICKET.replace("visible(is_staff", "visible(is_member"))
        assert f"notes for {CUSTOMER} if admitted by {IS_MEMBER}" in [each["where"] for each in wider["differences"]]


async def test_a_copied_state_brings_no_verdict(tmp_path):
    async with help_desk(tmp_path) as (node, agent):
        await node.json("space export tickets tickets.jsonl")
        assert IS_AGENT not in (tmp_path / "tickets.jsonl").read_text()
        await node.json("doc fork tickets/t --to tickets/fork")
        await node.json("space import copies tickets.jsonl")
        assert await is_admitted(agent, "fork")
        assert not await is_admitted(agent, "t", "copies"), "the policy is not shared with that space"

        await node.member.send("tickets", "t", "move", {"org": "south"})
        assert not await is_admitted(agent, "t")
        assert "access follows other documents again" in (await node.moot("doc repair tickets/t --back-to 2 --reason test")).err
        await node.json("doc repair tickets/t --back-to 2 --reason test --force")
        assert await is_admitted(agent, "t")
        await node.json("doc repair tickets/t --back-to 1.4 --reason test --force")
        assert not await is_admitted(agent, "t")
        for document in ("tickets/t", "tickets/fork", "copies/t"):
            await check_replay(node, document)


async def test_an_import_of_rows_constructs_with_the_verdicts_of_its_sender(tmp_path):
    async with help_desk(tmp_path) as (node, agent):
        (tmp_path / "rows.csv").write_text("key,org,text\na,north,Hi\nb,south,Hi\n")
        command = f"space import tickets rows.csv --as {CUSTOMER}"
        dry_run = await node.moot(f"{command} --dry-run")
        assert (dry_run.code, "other documents' policies" in dry_run.err) == (Exit.DONE, True), dry_run
        done = (await node.moot(f"{command} --json")).json
        assert (done["imported"], done["refused"]) == (1, 1)
        assert await is_admitted(agent, "a")


async def test_a_rollback_uses_the_roles_of_the_earlier_code(tmp_path):
    async with help_desk(tmp_path) as (node, agent):
        await deploy(node, "tickets", "Ticket", TICKET.replace("Organization.is_agent", "Organization.is_member"))
        assert not await is_admitted(agent, "t")
        await node.member.send("tickets", "t", "note", {"text": "!"})
        await node.json("space rollback tickets --force")
        await agent.send("tickets", "t", "note", {"text": "?"})
        assert "notes" not in (await node.member.read("tickets", "t")).value
        await check_replay(node)


@pytest.mark.parametrize("options", ["", "--history"])
async def test_an_erasure_takes_the_verdicts_along(tmp_path, options):
    async with help_desk(tmp_path) as (node, agent):
        await node.member.send("tickets", "t", "move", {"org": "south"})
        assert IS_AGENT in json.dumps(await node.json("doc log tickets/t"))
        await node.json(f"doc erase tickets/t --reason test {options}")
        assert "north" not in json.dumps(await node.json("doc log tickets/t"))

        if options:
            assert (await node.json("doc why tickets/t --denied"))["begins"] == {"epoch": 1, "index": 5}
            assert "the history begins at 1.5" in (await node.moot("doc why tickets/t --denied")).out
            await node.member.send("tickets", "t", "move", {"org": "north"})
        else:
            await node.member.create("tickets", "t", {"org": "north", "text": "Again"})
        await agent.send("tickets", "t", "note", {"text": "more"})
        assert (await node.json("doc replay tickets/t"))["equal"]


async def test_a_repeated_message_gets_a_new_verdict(tmp_path):
    async with help_desk(tmp_path) as (node, _):
        await deploy(node, "bots", "Bot", TICKET + BOT)
        await node.member.create("bots", "b")
        await node.member.send("bots", "b", "annotate")
        await eventually(node, "doc failures bots", "note")
        denial = (await node.json("doc why tickets/t --denied"))["denials"][-1]
        assert (denial["kind"], denial["verdicts"][0]["verdict"]) == ("deliver", False)

        await employ(node, CUSTOMER, denial["sender"])
        await eventually(node, f"doc read tickets/t --as {CUSTOMER}", "secret")
        await node.json("doc failures bots --repeat")
        await eventually(node, f"doc read tickets/t --as {CUSTOMER}", "secret!")
        await check_replay(node)
