"""Tests that no second decorator or override opens a guarded function without saying so."""

import pytest

from cluster.errors import InvalidBundle
from tests.documents.conftest import deployed

HEAD = """from moot import Command, Document, Principal, anyone, on, read

class Owned(Document):
    gate = anyone

    @read.policy
    def is_owner(self, who: Principal) -> bool:
        return who.agent == "ann"
"""
GUARDED = "on.message(allow=Owned.is_owner)"
OPEN = "on.message(allow=anyone)"
PAGE = "read.http('/a', allow=Owned.is_owner)"
EXPORT = "read.export(to=Owned.is_owner)"


def family(*generations):
    """A chain of classes that each define `act` with the decorators of one string."""
    source, base = HEAD, "Owned"
    for number, decorators in enumerate(generations):
        signature = "(self) -> str" if decorators.startswith("read") else "(self, ctx: Command) -> None"
        lines = "".join(f"    @{each}\n" for each in decorators.split(" + ") if each)
        source += f"\nclass Heir{number}({base}):\n{lines}    def act{signature}: ...\n"
        base = f"Heir{number}"
    return source


@pytest.mark.parametrize(
    ("generations", "advice"),
    [
        ([f"on.http('/a') + {GUARDED}"], "allow=anyone"),
        (["on.http('/a', allow=Owned.is_owner) + on.message"], "allow=anyone"),
        ([f"{PAGE} + read.http('/b')"], "allow=anyone"),
        ([f"{PAGE} + read.export"], "to=anyone"),
        ([f"{PAGE} + read.view"], "a function of its own"),
        ([f"{EXPORT} + read.view"], "a function of its own"),
        ([f"{GUARDED} + on.connect"], "a function of its own"),
        ([f"{GUARDED} + on.construct"], "a function of its own"),
        ([GUARDED, "on.message"], "allow=anyone"),
        ([GUARDED, "on.http('/a')"], "allow=anyone"),
        ([GUARDED, "on.message", "on.message"], "allow=anyone"),
        ([GUARDED, "", "on.message"], "allow=anyone"),
        ([EXPORT, "read.export"], "to=anyone"),
        ([PAGE, "read.view"], "a function of its own"),
    ],
)
def test_a_way_around_the_policy_is_rejected(generations, advice):
    with pytest.raises(InvalidBundle, match=rf"document.py:\d+: dropped-policy: .* omits the policy is_owner .*{advice}"):
        deployed(family(*generations))


@pytest.mark.parametrize(
    "generations",
    [
        [f"on.http('/a', allow=anyone) + {GUARDED}"],
        [f"on.http('/a') + {OPEN}"],
        [f"{GUARDED} + on.alarm"],
        [GUARDED, OPEN],
        [GUARDED, OPEN, "on.message"],
        [GUARDED, ""],
        [EXPORT, "read.export(to=anyone)"],
    ],
)
def test_an_explicit_or_harmless_second_way_is_accepted(generations):
    assert deployed(family(*generations))


def test_a_default_of_anyone_counts_once_a_subclass_overrides_it():
    base = family("on.http('/a') + on.message(allow=may_act)").replace("(Owned):\n", "(Owned):\n    may_act = anyone\n")
    override = "@read.policy\n    def may_act(self, who: Principal) -> bool: return False"
    with pytest.raises(InvalidBundle, match="omits the policy may_act"):
        deployed(f"{base}\nclass Closed(Heir0):\n    {override}\n")
