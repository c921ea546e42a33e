"""Tests for inferring from the log which messages took effect."""

from __future__ import annotations

from chaos.authored.code import versions_of
from chaos.authored.effects import Effect, settle
from cluster.chaos import Call
from cluster.chaos.declaration import read_declaration
from tests.chaos.authored.planted import Writers


def settled(calls: list[Call], effects: list[Effect]) -> list[bool]:
    """Whether each call took effect."""
    settle(calls, effects, [version.program for version in versions_of(read_declaration(Writers))])
    return [each.applied for each in calls]


def call(text: str, outcome: str, who: str = "ann@test") -> Call:
    return Call(who, "write", {"text": text}, outcome=outcome)


def effect(text: str, who: str = "ann@test") -> Effect:
    return Effect(who, "write", b'{"text":"%b"}' % text.encode())


def test_an_unanswered_message_took_effect_if_the_log_has_an_unacknowledged_one() -> None:
    calls = [call("a", "unknown"), call("a", "done"), call("b", "unknown"), call("b", "unknown"), call("c", "unknown")]
    assert settled(calls, [effect("a"), effect("b"), effect("c", who="bob@test")]) == [False, True, True, False, False]


def test_a_refused_message_took_no_effect() -> None:
    assert settled([call("a", "TooLate")], [effect("a")]) == [False]
