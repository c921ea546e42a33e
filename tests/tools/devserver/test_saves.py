"""Tests that the saves of `moot dev` follow the rules of a deployment, mostly by comparing random sequences with a model."""

from __future__ import annotations

import json
import random
import re
from collections import Counter
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from cluster.foundation.session.operations import Kind
from cluster.tools.devserver.development_node import DevelopmentNode
from tests.tools.devserver.projects import HEAD, add, document

ADDED = 1000
"""What a hook adds to the value, which shows how often it has run."""


@dataclass(frozen=True)
class Hook:
    since: int
    reads: str
    raises: bool = False


@dataclass(frozen=True)
class Source:
    """A class with one field."""

    name: str = "highest"
    kind: str = "int"
    was: str = ""
    version: int = 1
    hook: Hook | None = None
    has_typo: bool = False

    def text(self) -> str:
        was = f', was="{self.was}"' if self.was else ""
        text = f"""from moot import Before, Command, Document, anyone, field, on

class Auction(Document, version={self.version}, on_missing="create"){"" if self.has_typo else ":"}
    gate = anyone
    {self.name}: {self.kind} = field.public({self.kind}(0){was})

    @on.message
    def bid(self, ctx: Command, cents: int) -> None:
        self.{self.name} = {self.kind}(cents)
"""
        if self.hook is not None:
            text += f"""
    @on.upgrade(since={self.hook.since})
    def convert(self, ctx: Command, before: Before) -> None:
        self.{self.name} = {self.kind}(before.{self.hook.reads}) + {ADDED} // {int(not self.hook.raises)}
"""
        return text


class Author:
    """Edits a file, and keeps the model: the running code, each document's value, and the state of the latest save."""

    def __init__(self, path: Path, seed: int) -> None:
        self.path = path
        self.random = random.Random(seed)
        self.node = DevelopmentNode(path, lambda: 1_800_000_000_000, seed)
        self.edits = [Source()]
        self.running: Source | None = None
        self.values: dict[str, int] = {}
        self.state = "no_code"
        self.old_plans = ["0123456789abcdef"]
        self.save()

    @property
    def base(self) -> Source:
        return self.running or Source()

    def save(self, source: Source | None = None) -> None:
        if source is not None:
            self.edits.append(source)
        self.old_plans.append(self.node.code()["pending_plan"])
        self.path.write_text(f"{self.edits[-1].text()}# save {len(self.old_plans)}\n")
        self.node.look_at_files()
        self.state = self.deploy()

    def deploy(self, *, consents: bool = False) -> str:
        """The model of a deployment."""
        old = self.running
        new = self.edits[-1]
        if new.has_typo or (new.hook is not None and new.hook.since >= new.version):
            return "no_code" if old is None else "invalid"
        if old is not None and self.values:
            continues = old.name in (new.name, new.was)
            hook = new.hook if new.hook is not None and new.hook.since >= old.version else None
            lacks_hook = continues and old.kind != new.kind and (hook is None or hook.since != old.version)
            if lacks_hook or new.version < old.version or (hook is not None and (hook.raises or hook.reads != old.name)):
                return "incompatible"
            if hook is not None:
                self.values = {key: value + ADDED for key, value in self.values.items()}
            elif not continues:
                if any(self.values.values()) and not consents:
                    return "needs_consent"
                self.values = dict.fromkeys(self.values, 0)
        self.running = new
        return "deployed"

    def check(self) -> None:
        code = self.node.code()
        assert code["state"] == self.state, code["findings"]
        assert bool(code["findings"]) == bool(code["summary"]) == (self.state != "deployed")
        assert bool(code["pending_plan"]) == (self.state == "needs_consent")
        assert ("still running" in code["summary"]) == (self.state != "deployed" and self.running is not None)
        if self.running is None:
            assert code["schema"] is None
            return
        assert (code["schema"]["version"], list(code["schema"]["fields"])) == (self.running.version, [self.running.name])
        for key, value in self.values.items():  # without a read, which would upgrade the document
            stored = self.node.simulated.document(self.node.document("", key)).instance.state()[self.running.name]
            assert (stored, type(stored).__name__) == (value, self.running.kind)

    # actions

    def bid(self) -> None:
        if self.running is None:
            return
        key = self.random.choice("ab")
        cents = self.random.choice([0, 5, 7, 9])
        payload = json.dumps({"cents": cents}).encode()
        self.node.reply(*self.node.submit("ann", self.node.document("", key), Kind.SEND, "bid", payload))
        self.values[key] = cents
        self.node.look_at_files()
        if self.state != "deployed":
            self.state = self.deploy()

    def rename(self) -> None:
        name = "best" if self.base.name == "highest" else "highest"
        self.save(replace(self.base, name=name, was=self.random.choice(["", "", self.base.name])))

    def change_type(self) -> None:
        self.save(replace(self.base, kind="float" if self.base.kind == "int" else "int"))

    def follow_advice(self) -> None:
        self.change_type()
        if self.state == "incompatible":
            since, version = re.search(r"since=(\d+).*write version=(\d+)", self.node.findings, re.DOTALL).groups()
            self.save(replace(self.edits[-1], version=int(version), hook=Hook(int(since), self.base.name)))
        assert self.state == "deployed"

    def write_raising_hook(self) -> None:
        self.save(replace(self.base, version=self.base.version + 1, hook=Hook(self.base.version, self.base.name, raises=True)))
        if self.values:
            assert re.search(r"upgrade of auction/[ab] failed.*in convert.*ZeroDivisionError", self.node.findings, re.DOTALL)

    def write_hook_without_version(self) -> None:
        self.save(replace(self.base, hook=Hook(self.base.version, self.base.name)))
        assert f"write version={self.base.version + 1}" in self.node.findings

    def make_typo(self) -> None:
        self.save(replace(self.edits[-1], has_typo=True))

    def undo(self) -> None:
        self.edits = self.edits[:-1] or self.edits
        self.save()

    def restore_running_code(self) -> None:
        self.save(self.base)
        assert self.state == "deployed"

    def start_over(self) -> None:
        self.node.start_over()
        self.running = None
        self.values = {}
        self.save()

    def consent(self) -> None:
        self.node.accept(self.node.code()["pending_plan"])
        if self.state == "needs_consent":
            self.state = self.deploy(consents=True)

    def consent_to_another_plan(self) -> None:
        self.node.accept([plan for plan in self.old_plans if plan][-1])


ACTIONS = {
    Author.bid: 6,
    Author.rename: 4,
    Author.change_type: 1,
    Author.follow_advice: 2,
    Author.write_raising_hook: 1,
    Author.write_hook_without_version: 1,
    Author.make_typo: 2,
    Author.undo: 4,
    Author.restore_running_code: 1,
    Author.start_over: 1,
    Author.consent: 4,
    Author.consent_to_another_plan: 2,
}


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.extended) for seed in range(2, 12))])
@pytest.mark.slow
def test_no_sequence_of_saves_loses_a_value_without_consent_or_reports_a_false_state(tmp_path: Path, seed: int) -> None:
    author = Author(tmp_path / "auction.py", seed)
    states: Counter[str] = Counter()
    for action in author.random.choices(list(ACTIONS), list(ACTIONS.values()), k=150):
        action(author)
        author.check()
        states[author.state] += 1
    author.restore_running_code()
    author.check()
    assert states.keys() >= {"deployed", "invalid", "incompatible", "needs_consent"}


ALARM = """
    @on.construct
    def begin(self, ctx: Command) -> None:
        ctx.after(timedelta(days=1), self.ring)

    @on.alarm
    def ring(self, ctx: Command) -> None:
        self.count += 100
"""
COUNTER = f"from datetime import timedelta\n{HEAD}{document('Counter')}"


def node_after(path: Path, first: str, second: str) -> DevelopmentNode:
    """A node whose document was created under the first source, when the second has been saved."""
    node = DevelopmentNode(path, lambda: 1_800_000_000_000, seed=1, on_print=lambda line: None)
    path.write_text(first)
    node.look_at_files()
    add(node, "")
    path.write_text(second)
    node.look_at_files()
    return node


def test_a_save_cannot_remove_the_handler_of_a_pending_alarm(tmp_path: Path) -> None:
    code = node_after(tmp_path / "counter.py", COUNTER + ALARM, COUNTER).code()
    assert (code["state"], "ring" in code["findings"]) == ("incompatible", True)


def test_a_save_that_lets_documents_expire_waits_for_consent(tmp_path: Path) -> None:
    expiring = COUNTER.replace("(Document)", "(Document, delete_after=timedelta(hours=1))")
    code = node_after(tmp_path / "counter.py", COUNTER, expiring).code()
    assert (code["state"], "are deleted after" in code["findings"]) == ("needs_consent", True)


def test_an_upgrade_that_fails_after_its_trial_is_reported_until_a_save_fixes_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cluster.tools.devserver.save_check._try_upgrade", lambda *_: None)
    hook = "\n    @on.upgrade(since=1)\n    def convert(self, ctx: Command) -> None:\n        self.count = 10 // 0\n"
    failing = COUNTER.replace("(Document)", "(Document, version=2)") + hook
    node = node_after(tmp_path / "counter.py", COUNTER, failing)
    assert (node.code()["state"], "ZeroDivisionError" in node.findings) == ("upgrade_failed", True)
    node.path.write_text(failing.replace("// 0", "// 1"))
    node.look_at_files()
    assert (node.code()["state"], add(node, "")) == ("deployed", 11)


def test_a_file_that_was_missing_for_a_moment_is_deployed_again(tmp_path: Path) -> None:
    node = node_after(tmp_path / "counter.py", COUNTER, COUNTER)
    node.path.unlink()
    assert node.look_at_files()
    node.path.write_text(COUNTER)
    assert node.look_at_files()
    assert (node.findings, add(node, "")) == ("", 2)
