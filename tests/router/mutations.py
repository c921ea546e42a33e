"""Mutates valid input, and checks that the router blames the caller."""

from __future__ import annotations

import logging
import random

import pytest


def mutated(data: bytes, randomness: random.Random) -> bytes:
    """The bytes with a few of them changed, removed, repeated or cut off."""
    changed = bytearray(data)
    for _ in range(randomness.randint(1, 4)):
        if not changed:
            break
        at = randomness.randrange(len(changed))
        match randomness.randrange(5):
            case 0:
                changed[at] ^= 1 << randomness.randrange(8)
            case 1:
                changed[at] = randomness.choice((0, 0x7F, 0x80, 0xFF))
            case 2:
                del changed[at : at + randomness.randint(1, 8)]
            case 3:
                changed[at:at] = changed[at : at + randomness.randint(1, 16)]
            case _:
                del changed[at:]
    return bytes(changed)


def no_fault_of_ours(log: pytest.LogCaptureFixture) -> None:
    """No error was logged, except by gRPC's client that tells the event loop of an earlier test of a late event."""
    errors = [record.getMessage() for record in log.records if record.levelno >= logging.ERROR]
    assert [message for message in errors if "PollerCompletionQueue._handle_events" not in message] == []
