"""Tests that strings in replayed outcomes never change, and that unclear ones are reworded for clients."""

import ast
import re

import pytest

from cluster import errors
from cluster.documents.runtime import refusal_of
from cluster.errors.wording import REWORDED, reworded
from cluster.node import system_document
from tests.upgrade.replayed_strings import PINNED, replayed_strings

RULES = [(exception, original, replacement) for exception, rules in REWORDED.items() for original, replacement in rules.items()]


def filled(template):
    return template.format(*(f"value{number}" for number in range(template.count("{}"))))


def received(exception, message):
    """Return the message that a client receives for a replicated refusal of the system document or of an HTTP handler."""
    return system_document.refusal_of(refusal_of({"name": exception, "message": message})).message


@pytest.mark.slow
def test_replayed_strings_are_unchanged():
    pinned, found = set(PINNED.read_text(encoding="utf-8").splitlines()), set(replayed_strings())
    assert pinned - found == set(), (
        "replicas of two releases would diverge; reword the message in cluster/errors/wording.py instead"
    )
    assert found - pinned == set(), "these strings become permanent; pin them with `python -m tests.upgrade.replayed_strings`"


def test_every_rewording_applies_to_a_pinned_string():
    def fixed_text(template):
        return re.sub(r"\{[^}]*\}|@", "", template)

    pinned = [fixed_text(ast.literal_eval(line.partition(": ")[2])) for line in PINNED.read_text(encoding="utf-8").splitlines()]
    composed = {"a space has no setting {}; there are {}"}
    assert {original for _, original, _ in RULES if fixed_text(original) not in pinned} == composed


def test_the_client_receives_every_rewording():
    assert [received(exception, filled(original)) for exception, original, _ in RULES] == [filled(new) for _, _, new in RULES]


def test_rewording_is_idempotent():
    """An error is rebuilt on each hop between the leader and the client."""
    assert [reworded(exception, filled(new)) for exception, _, new in RULES] == [filled(new) for _, _, new in RULES]


def test_an_error_keeps_its_replicated_text():
    error = errors.InvalidRequest("the last node of a cluster stays")
    assert (str(error), error.message) == ("the last node of a cluster stays", "the last node of a cluster cannot be removed")


@pytest.mark.parametrize("name", ["TooOdd", "InvalidRequest"])
@pytest.mark.parametrize("message", ["7.5 is no whole number", "the last node of a cluster stays"])
def test_the_message_of_an_author_is_never_reworded(name, message):
    assert refusal_of({"name": name, "message": message}).message == message
