"""Tests for the leader's check of the state that a fork copies."""

from contextlib import nullcontext

import msgspec
import pytest

from cluster.errors import InvalidRequest
from cluster.shard.apply.forks import ForkOrder, check_order
from tests.shard.persistence.disk import name
from tests.shard.reads.authored import Authored

SOURCE = """
from datetime import timedelta
from moot import Command, Document, anyone, on

class Bell(Document):
    gate = anyone

    @on.message
    def start(self, ctx: Command) -> None:
        ctx.after(timedelta(hours=1), self.ring)

    @on.alarm
    def ring(self, ctx: Command) -> None:
        pass
"""


def test_a_fork_keeps_no_alarm_whose_id_one_of_its_later_commands_could_generate():
    shard = Authored(SOURCE, "a")
    shard.apply(shard.message("a", "start"))
    state = shard.live("a").instance.dump()
    for index, outcome in (2, nullcontext()), (1, pytest.raises(InvalidRequest, match="set after the position")):
        order = msgspec.json.encode(ForkOrder("tally/a", (1, index), "", shard.code_hash.hex(), state, alarms=True))
        with outcome:
            assert check_order(name("b"), order, shard.metadata, shard.programs, shard.now_ms)[0] == shard.code_hash
