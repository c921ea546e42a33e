"""Tests that docs/architecture.md lists the files that define peer messages, and that each message is documented."""

from __future__ import annotations

import re
from pathlib import Path
from typing import get_args

from cluster.gossip import messages as gossip
from cluster.node.core.peers.liveness import LivenessMessage
from cluster.node.transport.introduction import IntroductionResponse
from cluster.node.transport.peer_wire import Opening
from cluster.raft import messages as raft
from cluster.shard.messages.ready import BulkLaneItem, RaftLaneItem

ROOT = Path(__file__).parents[2]
PAGE = ROOT / "docs" / "architecture.md"
MESSAGES = {
    IntroductionResponse,
    *(
        kind
        for union in (gossip.Message, LivenessMessage, raft.Message, BulkLaneItem, RaftLaneItem, Opening)
        for kind in get_args(union)
    ),
}


def test_the_page_names_every_file_with_messages() -> None:
    rows = re.findall(r"^\| (`cluster/.+?`) \|", PAGE.read_text().partition("## Messages between nodes")[2], re.MULTILINE)
    named = {Path(row.split("`")[1]).parent / Path(file).name for row in rows for file in row.split("`")[1::2]}
    assert named == {Path(*kind.__module__.split(".")).with_suffix(".py") for kind in MESSAGES}


def test_every_message_says_what_it_is_for() -> None:
    assert [kind.__name__ for kind in MESSAGES if not kind.__doc__] == []
