"""Tests TypeScript documents that use or share a policy, with Python documents and in both test kits."""

from __future__ import annotations

import os
import subprocess
import sys
from datetime import timedelta
from pathlib import Path

import pytest

from cluster.errors import HandlerFailed, InvalidBundle, PermissionDenied, Unavailable
from cluster.simulate.importing import load
from tests.documents.typescript.project import needs_node, project, with_packages
from tests.node.core.roles.help_desk import AGENT, CUSTOMER, SOURCE, STRANGER, code_of

pytestmark = needs_node


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    return with_packages(tmp_path_factory.mktemp("roles"))


@pytest.fixture(scope="module")
def classes(installed):
    python = {}
    for name in ("Organization", "Ticket"):
        file = installed / f"{name.lower()}.py"
        file.write_text(SOURCE)
        python[name] = load(f"{file}:{name}")
    return python | {name: load(project(installed, name)) for name in ("orgs", "tickets")}


def help_desk(org_class, ticket_class):
    org = org_class.simulate(key="acme")
    org.visitor(AGENT).employ(agents=[AGENT], members=[CUSTOMER])
    return org, org.beside(ticket_class, by=CUSTOMER, org="acme", text="Help")


@pytest.mark.parametrize(("source", "user"), [("orgs", "tickets"), ("Organization", "tickets"), ("orgs", "Ticket")])
def test_the_organization_decides(classes, source, user):
    org, ticket = help_desk(classes[source], classes[user])
    agent, customer = ticket.visitor(AGENT), ticket.visitor(CUSTOMER)
    screen = agent.watch()
    agent.note(text="Reboot")
    assert screen.view["notes"] == "Reboot"
    assert "notes" not in customer.view()
    with pytest.raises(PermissionDenied):
        customer.note(text="Mine")
    with pytest.raises(sys.modules[classes[user].__module__].NotAllowed):
        org.beside(classes[user], by=STRANGER, key="other", org="acme", text="Help")

    org.visitor(AGENT).employ(agents=[], members=[])
    assert isinstance(screen.ended, PermissionDenied)
    assert ticket.replay().equal


def test_a_handler_learns_only_the_verdicts_of_its_sender(classes):
    _, ticket = help_desk(classes["orgs"], classes["tickets"])
    assert ticket.visitor(AGENT).check(who=AGENT) is False
    assert ticket.visitor(CUSTOMER).check(who=CUSTOMER) is True
    assert [ticket.visitor(who).amMember() for who in (AGENT, CUSTOMER)] == [False, True]
    with pytest.raises(HandlerFailed):
        ticket.visitor(CUSTOMER).check(who=AGENT)
    assert "is not known here" in ticket.errors[-1]


def test_a_handler_cannot_catch_an_abstention(classes):
    org, ticket = help_desk(classes["Organization"], classes["tickets"])
    org.node.deploy("orgs", code_of("Organization", SOURCE.replace('shared_with="tickets"', 'shared_with="notes"')))
    org.visitor(AGENT).employ(agents=[AGENT], members=[CUSTOMER])
    customer = ticket.visitor(CUSTOMER)
    customer.say(text="!")
    with pytest.raises(PermissionDenied, match="abstains"):
        customer.check(who=CUSTOMER)
    assert ticket.replay().equal


def test_only_the_messages_that_read_a_verdict_fail_without_it(classes):
    org, ticket = help_desk(classes["orgs"], classes["tickets"])
    customer = ticket.visitor(CUSTOMER)
    ticket.part(org)
    ticket.advance(timedelta(seconds=2))
    customer.say(text="!")
    with pytest.raises(HandlerFailed):
        customer.amMember()
    with pytest.raises(Unavailable):
        customer.check(who=CUSTOMER)


HEAD = """import * as m from "moot-client/document";
const agents = m.space("orgs").policy("is_agent");
export const isAgent = m.policyOf(agents, { key: "org" });
export const desk = m.document({ gate: m.anyone, state: { org: m.str.default(""), boss: m.maybe(m.principal) } });
"""
MISTAKES = {
    "unexported": ('const other = m.policyOf(agents, { key: "org" });', r"export this policyOf\(\)"),
    "chain": ('export const other = m.policyOf(isAgent, { key: "org" });', r"cannot take another policyOf\(\)"),
    "key": ('export const other = m.policyOf(agents, { key: "team" });', "key.ts:5.*not a field that holds a string"),
    "third": ("export const other = desk.policy((doc, who) => isAgent(doc, doc.boss));", "only with the document and `who`"),
    "alarm": (
        'const ask = (doc) => isAgent(doc, "al@acme"); export const ring = desk.alarm({ run(doc) { ask(doc); } });',
        r"alarm.ts:5.*an alarm never has the result of policyOf\(\)",
    ),
    "shared": (
        'export const other = desk.policy(isAgent, { sharedWith: "notes" });',
        "shared.ts:5.*decides for another document",
    ),
    "private": (
        'import { is_open } from "./source.ts"; export const other = m.policyOf(is_open, { key: "org" });',
        "source.is_open is not shared",
    ),
}


@pytest.mark.parametrize("name", MISTAKES)
def test_a_use_that_cannot_work_is_rejected(installed, name):
    text, reason = MISTAKES[name]
    folder = project(installed, name, HEAD + text)
    source = "export const org = m.document({ gate: m.anyone, state: {} }), is_open = org.policy(m.anyone);"
    (folder / "source.ts").write_text(f"{HEAD.splitlines()[0]}\n{source}")
    with pytest.raises(InvalidBundle, match=reason):
        load(folder)


SCRIPT = """import { assertHidden, simulate } from "moot-client/test";

setTimeout(() => process.exit(1), 90_000);
async function helpDesk(text) {
  const org = await simulate({}, { path: "../orgs", key: "acme" });
  await org.visitor("al@acme").send("employ", { agents: ["al@acme"], members: ["cy@acme"] });
  const ticket = await org.beside({ org: "acme", text: "Help" }, { by: "cy@acme" });
  await ticket.visitor("cy@acme").watch();
  const screen = await ticket.visitor("al@acme").watch();
  await ticket.visitor("al@acme").send("note", { text });
  return { org, screen };
}
const { org, screen } = await helpDesk("Reboot");
console.log(screen.view.notes);
await org.visitor("al@acme").send("employ", {});
console.log(screen.error?.reason);
for (const viewer of ["cy@acme", "al@acme"]) {
  console.log(await assertHidden(helpDesk, { secrets: ["a", "b"], viewer }).then(() => "hidden", (error) => error.reason));
}
process.exit(0);
"""


def test_the_typescript_kit_obtains_and_revokes_verdicts(installed, classes):
    moot = installed / "moot"
    moot.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m cluster "$@"\n')
    moot.chmod(0o755)
    (installed / "tickets" / "script.js").write_text(SCRIPT)
    environment = os.environ | {"MOOT": str(moot), "PYTHONPATH": str(Path(__file__).parents[3])}
    command = ["node", "script.js"]
    done = subprocess.run(command, cwd=installed / "tickets", env=environment, capture_output=True, text=True, timeout=120)
    assert done.stdout.split() == ["Reboot", "PERMISSION_DENIED", "hidden", "Leak"], done.stderr
