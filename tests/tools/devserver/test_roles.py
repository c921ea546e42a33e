"""Tests `moot dev` with a document that uses another document's policy."""

import json
import shutil

from cluster.foundation.session.operations import Kind
from cluster.tools.devserver.development_node import DevelopmentNode
from cluster.tools.devserver.history import past
from tests.simulate import roles_desk


def test_live_and_past_views_follow_the_organization(tmp_path):
    file = shutil.copy(roles_desk.__file__, tmp_path / "desk.py")
    node = DevelopmentNode(file, lambda: 1_800_000_000_000, seed=1)
    node.look_at_files()
    org, ticket = node.document("orgs", "acme"), node.document("tickets", "main")
    node.create("al", ticket, b"{}")
    viewer = node.viewer("al@local", ticket)
    node.create("al", org, b"{}")

    for agents, expected in ((["al@local"], {"org": "acme", "notes": ""}), ([], {"org": "acme"})):
        node.reply(*node.submit("al", org, Kind.SEND, "employ", json.dumps({"agents": agents}).encode()))
        assert viewer.state()["view"] == expected
        assert past(node, ticket, 1, ["al"])["views"][0]["view"] == expected
