"""Tests for the warning about a method, such as a policy, that is tested without being called."""

import pytest

from tests.documents.conftest import loaded

SOURCE = """
from moot import Command, Document, Principal, Refused, anyone, field, on, read

class Organization(Document):
    gate = anyone

    @read.policy(shared_with="ticket")
    def is_member(self, who: Principal) -> bool:
        return True

class Checks:
    def check(self, who: Principal) -> bool:
        {line}
        return False

class Ticket(Checks, Document):
    gate = anyone
    org: str = field.public("")
    is_open: bool = field.public(True)
    is_member = read.policy_of(Organization.is_member, key="org")

    @read.policy
    def is_owner(self, who: Principal) -> bool:
        return who.agent == "ann"

    @property
    def is_closed(self) -> bool:
        return not self.is_open
"""


def warnings_about(line):
    return loaded(SOURCE.format(line=line), name="desk", entry="desk:Ticket").warnings()


@pytest.mark.parametrize("name", ["is_member", "is_owner"])
@pytest.mark.parametrize(
    "line",
    [
        "if not {}: raise Refused('members only')",
        "if {}: return True",
        "return self.is_open and {}",
        "return True if {} else False",
        "return any(each for each in [who] if {})",
        "return {}",
        "assert {}",
    ],
)
def test_a_method_that_is_used_as_a_condition_is_reported(line, name):
    (warning,) = warnings_about(line.format(f"self.{name}"))
    assert warning.startswith(f"desk.py:12: `check`, `self.{name}` is a method, so it is always true")


@pytest.mark.parametrize(
    "line", ["return self.is_owner(who)", "return self.is_open or self.is_closed", "return any(map(self.is_owner, [who]))"]
)
def test_calls_fields_properties_and_callbacks_are_not_reported(line):
    assert warnings_about(line) == []
