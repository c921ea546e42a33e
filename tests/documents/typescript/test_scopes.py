"""Tests scoped indexes that TypeScript declares or decides on."""

from __future__ import annotations

import pytest

from chaos.documents import helpdesk
from cluster.documents.deploy.bundle import from_path
from cluster.documents.deploy.new_code import deployable
from cluster.documents.runtime import Code, Invocation
from cluster.errors import PermissionDenied
from cluster.ids import DocumentId, Principal
from cluster.simulate.importing import load, local_loader
from tests.documents.typescript.project import needs_node, project, with_packages

pytestmark = needs_node

TEAM = """import * as m from "moot-client/document";
export const team = m.document({ space: "teams", gate: m.anyone, state: {} });
export const is_agent = team.policy(m.anyone);
"""
"""Only the name of an imported policy counts: the code that is deployed to its space decides."""
DESK = """import * as m from "moot-client/document";
import { is_agent } from "./team.ts";
export const desk = m.document({ gate: m.anyone, state: {} });
export const isBob = desk.policy((doc, who) => who === "bob@acme");
export const line = desk.export({ returns: m.record("Line", { team: m.str }), run: () => ({ team: "acme" }) });
const own = m.measure.index([], { scope: "team", allow: isBob });
const python = m.measure.index([], { scope: "team", allow: m.space("teams").policy("is_agent") });
const imported = m.measure.index([], { scope: "team", allow: is_agent });
export const Lines = desk.aggregate(line, { gate: m.anyone, measures: { own, python, imported } });
"""
CLUB = """import * as m from "moot-client/document";
export const club = m.document({
  gate: m.anyone,
  state: { members: m.table(m.record("Member", { who: m.principal }), "who") },
});
export const isMember = club.policy((doc, who) => doc.members.has(who));
export const join = club.message({ run: (doc, ctx) => void doc.members.put({ who: ctx.sender }) });
"""


def test_a_write_outdates_only_the_callers_whose_row_it_changes(tmp_path):
    folder = project(with_packages(tmp_path), "club", CLUB)
    load(folder)  # builds it
    club = deployable(local_loader(folder)(from_path(folder))).new(DocumentId("clubs", "one"))
    ann, bob = Principal("ann", "acme"), Principal("bob", "acme")
    assert club.run(Invocation("", b"{}", ann, 0, bytes(32), 1)).code is Code.OK
    club.swap_outdated({})
    assert [club.permits("isMember", who) for who in (ann, bob)] == [False, False]

    assert club.run(Invocation("join", b"{}", ann, 0, bytes(32), 2)).code is Code.OK
    assert list(club.swap_outdated({})) == [ann]
    assert [club.permits("isMember", who) for who in (ann, bob)] == [True, False]


def test_a_policy_in_either_language_decides(tmp_path):
    folder = project(with_packages(tmp_path), "desk", DESK)
    (folder / "team.ts").write_text(TEAM)
    desk = load(folder).simulate(key="acme")
    desk.beside(helpdesk.Team, key="acme").visitor("ann@acme").appoint(agents=["ann@acme"])

    for index, agent, stranger in (
        ("Lines.own", "bob@acme", "ann@acme"),
        ("Lines.python", "ann@acme", "bob@acme"),
        ("Lines.imported", "ann@acme", "bob@acme"),
    ):
        assert len(desk.find(index, {"team": "acme"}, by=agent).rows) == 1
        with pytest.raises(PermissionDenied):
            desk.find(index, {"team": "acme"}, by=stranger)


BOARD = """import * as m from "moot-client/document";
export const desk = m.document({ gate: m.anyone, state: {} });
export const isBob = desk.policy((doc, who) => who === "bob@acme");
export const line = desk.export({ returns: m.record("Line", { team: m.str, n: m.int }), run: () => ({ team: "acme", n: 7 }) });
const scoped = { scope: "team", allow: isBob } as const;
const measures = {
  count: m.measure.count(scoped),
  sum: m.measure.sum("n", scoped),
  min: m.measure.min("n", scoped),
  max: m.measure.max("n", scoped),
  top: m.measure.top(1, { by: "n", ...scoped }),
  group: m.measure.group("n", m.measure.sum("n"), scoped),
};
export const Lines = desk.aggregate(line, { gate: m.anyone, measures });
"""


def test_every_measure_accepts_a_scope(tmp_path):
    folder = project(with_packages(tmp_path), "desk", BOARD)
    desk = load(folder).simulate(key="acme")

    top = [{"document": "acme", "value": {"team": "acme", "n": 7}}]
    for name, value in {"count": 1, "sum": 7, "min": 7, "max": 7, "top": top, "group": {"7": 7}}.items():
        assert desk.aggregate(f"Lines.{name}", {"team": "acme"}, by="bob@acme").value == {name: value}
        with pytest.raises(PermissionDenied):
            desk.aggregate(f"Lines.{name}", {"team": "acme"}, by="ann@acme")
    assert desk.aggregate("Lines").value == {}
