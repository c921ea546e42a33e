"""Tests the option `staleOk` of a TypeScript link."""

from __future__ import annotations

from datetime import timedelta

import pytest

from cluster.errors import HandlerFailed
from cluster.simulate.importing import load
from tests.documents.typescript.project import needs_node, project, with_packages

pytestmark = needs_node

ROOM = """import * as m from "moot-client/document";
export const room = m.document({ gate: m.anyone, state: {} });
export const owner = room.export({ returns: m.principal, run: () => "ann@acme" });
export const host = room.link(owner, { key: () => "host", staleOk: true });
export const greet = room.message({ returns: m.str, run: (doc) => host.of(doc) ?? "?" });
"""
DECISIONS = """export const remove = room.delete({ run: (doc, ctx) => host.of(doc) === ctx.sender });
const Line = m.record("Line", { size: m.int, reader: m.principal });
const run = (doc) => ({ size: 1, reader: host.of(doc) ?? "ann@acme" });
export const line = room.export({ returns: Line, run }), entry = room.export({ returns: Line, run });
export const Mine = room.aggregate(line, { gate: m.anyone, measures: { found: m.measure.index(["size"], { of: "reader" }) } });
export const All = room.aggregate(entry, { gate: m.anyone, measures: { found: m.measure.index(["size"]) } });
"""


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    return with_packages(tmp_path_factory.mktemp("links"))


def test_handlers_read_the_last_value_and_decisions_cannot(installed):
    folder = project(installed, "room", ROOM + DECISIONS)
    cls = load(folder)
    room = cls.simulate()
    host, user = room.beside(cls, key="host"), room.visitor("ann@acme")
    user.watch()
    assert [len(room.find(index, by="ann@acme").rows) for index in ("All.found", "Mine.found")] == [2, 0]
    with pytest.raises(HandlerFailed):
        user.delete()

    room.part(host)
    room.advance(timedelta(seconds=10))
    assert user.greet() == "ann@acme"


@pytest.mark.parametrize(("more", "spaces"), [(DECISIONS.splitlines()[0], {""}), ("", set())], ids=["delete", "none"])
def test_a_link_decides_on_access_only_if_a_function_that_decides_can_read_it(installed, more, spaces):
    source = ROOM.replace(", staleOk: true", "") + more
    source += 'export const isAnn = room.policy((doc, who) => who === "ann@acme");'
    room = load(project(installed, f"room{len(spaces)}", source)).simulate(by="ann@acme")
    assert room.node.document(room.document).program.deciding_spaces == spaces
