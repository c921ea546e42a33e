"""Tests for validations that pause. tests/node/core/test_large_inputs.py covers whole clusters."""

import pytest

from cluster.documents.fibers import FIBERS
from cluster.errors import TooLarge
from cluster.shard.proposals.batching import validations
from cluster.shard.proposals.batching.validations import Inputs, Validations, validate
from tests.documents.pauses import pausing
from tests.shard.lone_replica import raising
from tests.shard.proposals.documents import make_operation


class SlowProgram:
    """A program whose validation takes three slices, and capitalizes the payload."""

    def check_sent(self, channel, payload, limits):
        for _ in range(2):
            FIBERS.pause()
        return payload.upper()


@pytest.mark.parametrize(
    ("payloads", "results"),
    [([b"a"] * 3, [None, None, b"A"]), ([b"a", b"b", b"b", b"b"], [None, None, None, b"B"])],
)
def test_a_validation_continues_unless_its_inputs_change_and_leaves_nothing_behind(payloads, results):
    running = Validations()
    operation = make_operation(1)
    program = SlowProgram()
    with pausing(lambda: False):
        assert [running.advance(operation, Inputs(program, "add", payload, None)) for payload in payloads] == results
        assert (len(running.paused), len(FIBERS.paused)) == (0, 0)


def test_a_payload_that_its_defaults_make_too_large_is_not_decoded(monkeypatch):
    monkeypatch.setattr(validations, "check_message", raising(TooLarge("too many defaults")))
    with pytest.raises(TooLarge):
        validate(Inputs(SlowProgram(), "add", b"{}", None))
