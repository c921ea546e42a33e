"""Tests for stacked decorators: each takes effect, and invalid combinations are rejected with their line."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest

from cluster.documents.runtime import UPGRADE_CHANNEL, Code, Invocation
from cluster.errors import InvalidBundle
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import loaded

TOP = """from functools import wraps
from datetime import timedelta
from cluster import Before, Command, Document, Maybe, Principal, Record, Request, anyone, field, on, read
def plain(handler):
    def inner(self, ctx: Command) -> None:
        handler(self, ctx)
    return inner
def wrapped(handler):
    @wraps(handler)
    def inner(self, *given, **named):
        return handler(self, *given, **named)
    return inner
"""


def document(body: str, version: int = 1) -> str:
    lines = body.strip().splitlines()
    head = f"class Stage(Document, version={version}):\n    gate = anyone\n    calls: int = field.public(0)\n"
    return TOP + head + "".join(f"    {line}\n" for line in lines)


def test_a_handler_may_be_a_message_an_alarm_and_an_http_request(stage: Callable[..., Any]) -> None:
    game = stage(
        document("""
@on.message
@wrapped
@on.alarm
@on.http("/next")
@on.http("/next/{by}", method="PUT")
def next(self, ctx: Command, by: int | None = None) -> int:
    self.calls += by or 1
    return self.calls
@on.message
def wait(self, ctx: Command) -> None:
    ctx.after(timedelta(seconds=1), self.next, 5)
""")
    )
    assert game.answer("next") == 1
    game.answer("wait")
    (due,) = game.instance.pending.due(1_700_000_001_000, 9)
    fired = game.instance.fire(Invocation(due.channel, due.payload, Principal("a", "b"), due.due_ms, bytes(32), 9))
    assert (fired.code, fired.answer) == (Code.OK, b"6")
    answers = [
        json.loads(game.answer("-http", method=method, path=path)["text"])
        for method, path in [("POST", "/next"), ("PUT", "/next/3")]
    ]
    assert answers == [7, 10]


def test_a_view_may_be_a_policy_and_a_page(stage: Callable[..., Any]) -> None:
    game = stage(
        document("""
@read.view
@read.policy
@read.http("/plays")
def plays(self, who: Principal) -> bool:
    return who.agent == "alice"
secret: int = field.visible(plays, 7)
""")
    )
    assert game.view("alice") == {"calls": 0, "plays": True, "secret": 7}
    assert game.view("ben") == {"calls": 0, "plays": False}


@pytest.mark.parametrize("since", [1, 2])
def test_an_upgrade_hook_takes_several_versions_and_runs_once(since: int) -> None:
    hook = "@on.upgrade(since=1)\n@on.upgrade(since=2)\ndef up(self, ctx: Command) -> None:\n    self.calls += 1"
    old = loaded(document("", since))
    new = loaded(document(hook, 3))
    place, order = DocumentId("stage", "one"), Invocation(UPGRADE_CHANNEL, b"{}", Principal("a", "b"), 1, bytes(32), 2)
    instance, outcome = new.upgrade(place, old.new(place).dump(), old, order)
    assert instance is not None, outcome
    assert json.loads(instance.view(Principal("a", "b"))) == {"calls": 1}


GO = "def go(self, ctx: Command) -> None: ..."


@pytest.mark.parametrize(
    ("body", "told"),
    [
        (f"@on.message\n@on.message\n{GO}", "decorators: @on.message is applied twice"),
        (f"@on.http('/a')\n@on.http('/a')\n{GO}", "http-route: POST /a is already handled by go"),
        (f"@on.upgrade(since=1)\n@on.upgrade(since=1)\n{GO}", "upgrade: there are two upgrade hooks with since=1"),
        (f"@read.http('/a')\n@on.http('/a')\n{GO}", "decorators: @on.http and @read.http cannot decorate the same function"),
        (f"@plain\n@on.message\n{GO}", "decorators: another decorator of go hides"),
        (f"@on.message\n@plain\n@on.alarm\n{GO}", "decorators: another decorator of go hides"),
        ("@property\n@read.view\ndef go(self) -> int: return 1", "decorators: another decorator of go hides"),
        ("@read.view\n@property\ndef go(self) -> int: return 1", "load: TypeError: @read.view can only decorate a function"),
    ],
)
def test_decorators_that_contradict_or_hide_each_other_are_refused_with_their_line(body: str, told: str) -> None:
    with pytest.raises(InvalidBundle, match=rf"^document.py:1[6-9]: {told}"):
        loaded(document(body, 2))


def test_in_code_of_0_1_0_only_the_outermost_decorator_counts() -> None:
    source = document(f"@on.message\n@on.alarm\n{GO}").partition("\n")[2]  # functools.wraps is newer
    declaration = loaded(source, format=1).declaration
    assert (list(declaration.channels), list(declaration.alarms)) == (["go"], [])
