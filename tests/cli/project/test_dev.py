"""Tests the URLs that `moot dev` prints, which scripts read."""

import re
from types import SimpleNamespace

from cluster.cli.project.dev import _serve
from cluster.tools.devserver.development_node import DevelopmentNode
from cluster.tools.devserver.server import DevelopmentServer
from tests.tools.devserver.login_pages import CLICKS


async def test_the_url_with_a_host_name_comes_first_and_in_other_words(monkeypatch, capsys):
    async def close(server, listening):
        listening.close()

    monkeypatch.setattr(DevelopmentServer, "serve", close)
    ports = []
    node = DevelopmentNode(CLICKS, lambda: 0, 1, print)
    node.look_at_files()
    await _serve(node, node.look_at_files, SimpleNamespace(port=0, listens_on=ports.append), None)

    printed = capsys.readouterr().out
    (port,) = ports
    own = f"http://127.0.0.1:{port}/clicks/main/?as=alice"
    assert re.findall(r"your own page is at\s+(\S+)", printed) == [own]
    assert re.findall(r"http://\S+", printed)[1:] == [f"http://clicks.localhost:{port}/?as=alice", own]
