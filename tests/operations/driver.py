"""Runs random steps against a real node with the `moot` commands, and tells the model what they have said."""

from __future__ import annotations

import re
from collections.abc import Collection
from itertools import count, pairwise
from random import Random

import pytest

from cluster.errors import ClusterError
from cluster.foundation.command_errors import Exit
from cluster.ids import Position
from tests.cli.operated_node import OperatedNode
from tests.operations.model import EMPTY, Document, State
from tests.operations.prompts import confirmed
from tests.operations.schemas import Author, Field, Slot, Version

SPACE = "sheets"
KEYS = ("busy", "slow", "idle")
USE_WEIGHTS = (6, 2, 1)
"""How often each key is used. A document is upgraded only when it is used, so the others lag. Forks are used like the last."""
MISREAD = re.compile(r"grpc-(name|stubs): .*")
"""An effect on typed clients. It names fields, but announces no loss."""
AMBIGUOUS = re.compile("two fields (of Item )?are renamed from")
"""`deploy` also compares new code directly with older code that is still in use, and can find a reused name ambiguous."""
KEPT = re.compile("documents (may|that) have kept version")
"""After a rollback over a widened type, `deploy` also compares new code with the withdrawn version."""
NEEDS_FORCE = re.compile(f"may have converted|cannot revert|{MISREAD.pattern}")

LEFT_BEHIND = "documents that have the withdrawn code stay on it"


class Driver:
    """One space on a node, and its model."""

    def __init__(self, node: OperatedNode, random: Random) -> None:
        self._node = node
        self._random = random
        self._author = Author(random)
        self._documents = [Document(key) for key in KEYS]
        self._timeline: list[Version] = []
        """The code after each deployment and rollback."""
        self._moments: list[tuple[str, dict[str, State]]] = []
        """Times for `space restore`, each with the states of the documents that existed."""
        self._is_prompting = False
        """Whether the first operator's command waits for confirmation."""
        self._values = (f"value-{number}" for number in count())

    async def run(self, steps: int) -> None:
        """Run random steps, and then check every document and its history."""
        weights = {
            self.write: 8,
            self.read: 2,
            self.deny: 2,
            self.delete: 0.5,
            self.deploy: 7,
            self.convert: 2,
            self.roll_back: 5,
            self.roll_forward: 2,
            self.restore_fields: 2,
            self.recover_renamed: 2,
            self.repair: 2,
            self.restore_space: 1,
            self.fork: 1.5,
            self.replay: 1,
            self.check_code: 0.5,
        }
        await self._deploy(self._author.versions[0])
        for document in self._documents:
            if self._random.random() < 0.2:
                await self._deny(document)
            await self._write(document)
        for step in self._random.choices(list(weights), list(weights.values()), k=steps):
            await step()

        await self.restore_fields()
        for document in self._documents:
            await self._check_history(document)

    # -- clients

    async def write(self) -> None:
        await self._write(self._pick())

    async def read(self) -> None:
        await self._see(self._pick())

    async def deny(self) -> None:
        await self._deny(self._pick())

    async def delete(self) -> None:
        if (document := self._pick()).exists:
            await self._see(document)
            print(f"delete {document.key}")
            await self._node.member.delete(SPACE, document.key)
            document.exists = False

    async def _write(self, document: Document) -> None:
        if not document.exists:
            await self._node.member.create(SPACE, document.key)
            document.create()
        for slot in self._version.slots:
            if self._random.random() < 0.6:
                await self._put(document, slot, next(self._values))
                if self._random.random() < 0.2:
                    await self._put(document, slot, EMPTY)
        await self._see(document)
        if self._random.random() < 0.4:
            existing = {each.key: each.states[-1] for each in self._documents if each.exists}
            self._moments.append((await self._node.moment(), existing))
            print(f"the time is {self._moments[-1][0]}")

    async def _put(self, document: Document, slot: Slot, value: str) -> None:
        message = {"name": self._version.names[slot[0]], "row": slot[1], "value": value}
        await self._node.member.send(SPACE, document.key, "put", message)
        document.write(slot, value)

    async def _deny(self, document: Document) -> None:
        print(f"deny a message and refuse a creation of {document.key}")
        with pytest.raises(ClusterError):
            await self._node.stranger.send(SPACE, document.key, "put", {"name": "alpha", "row": "", "value": "forged"})
        with pytest.raises(ClusterError):
            await self._node.member.create(SPACE, document.key, {"refuse": True})
        await self._see(document)

    async def _see(self, document: Document) -> None:
        if document.exists:
            answer = await self._node.member.read(SPACE, document.key)
            print(f"{document.key} at {answer.position} is {answer.value}")
            document.see(State(answer.position, self._version, self._version.values_in(answer.value), len(self._timeline)))

    # -- code

    async def deploy(self) -> None:
        await self._deploy(self._author.successor(self._version))

    async def convert(self) -> None:
        if await self._deploy(self._author.conversion(self._version)) and self._random.random() < 0.5:
            await self.write()
            await self.roll_back()

    async def roll_forward(self) -> None:
        if withdrawn := [each for each in dict.fromkeys(self._timeline) if each.parent is self._version]:
            await self._deploy(self._random.choice(withdrawn))

    async def roll_back(self) -> None:
        withdrawn = self._version
        if withdrawn.converted and self._renames_after(withdrawn):
            return  # the fix would need a hook for each later version, which the author does not write
        if withdrawn.parent is not None and LEFT_BEHIND in await self._change_code(withdrawn.parent, f"space rollback {SPACE}"):
            assert withdrawn.converted, "only a conversion keeps documents from reverting"
            await self._continue_from(withdrawn)

    async def _continue_from(self, withdrawn: Version) -> None:
        """Follow a rollback that has left documents behind: create one with the earlier code, and deploy a fix."""
        self._documents.append(Document(f"new{len(self._documents)}"))
        await self._write(self._documents[-1])

        self._save(self._author.unchanged(self._version))
        done = await self._node.moot(f"space deploy {SPACE} sheet.py --drop-fields --force --json")
        assert "keep that hook" in done.out, f"code without the hook would read converted values: {done.out}"

        fix = self._author.fix(withdrawn)
        self._save(fix)
        assert await self._as_script(fix, f"space deploy {SPACE} sheet.py")

    async def _deploy(self, version: Version) -> str:
        self._save(version)
        return await self._change_code(version, f"space deploy {SPACE} sheet.py")

    async def _change_code(self, version: Version, command: str) -> str:
        """Run a command that leads to a version. Returns its output, or the empty string if it has changed nothing."""
        if self._timeline and not self._is_prompting and self._random.random() < 0.5:
            return await self._in_terminal(version, command)
        return await self._as_script(version, command)

    async def _as_script(self, version: Version, command: str) -> str:
        """Run a command, and give it the flags for losses only after it has refused to run without."""
        print(f"moot {command}: {version}")
        cautious = "--keep-fields" if "rollback" in command else ""
        done = await self._node.moot(f"{command} {cautious}")
        plan = ""
        if done.code != Exit.DONE:
            plan = done.out + done.err
            print(f"  {plan.strip()}")
            assert done.code == Exit.REFUSED
            if self._rejects_code(plan):
                return ""
            flags = "--drop-fields --force" if NEEDS_FORCE.search(plan) else "--drop-fields"
            done = await self._node.moot(f"{command} {flags}")
            assert done.code == Exit.DONE, done.err
        self._note_change(version, plan, done.out)
        return done.out

    async def _in_terminal(self, version: Version, command: str) -> str:
        """Run a command, and confirm its plan. A second operator may change the code in between."""
        print(f"moot {command}, in a terminal: {version}")
        changes = len(self._timeline)
        done, plan = await confirmed(self._node, command, self._second_operator)
        print(f"  {done.out.strip()} {done.err.strip()}")
        if len(self._timeline) > changes:
            assert done.code == Exit.REFUSED, f"`moot {command}` has executed another plan than the confirmed one"
            return ""
        if done.code == Exit.REFUSED and (self._rejects_code(done.err) or "the plan has changed" in done.err):
            return ""  # a write in between may have filled a field that the plan did not name
        assert done.code == Exit.DONE
        self._note_change(version, plan, done.out)
        return done.out

    async def _second_operator(self) -> None:
        step = self._random.choices([self.roll_back, self.deploy, self.write], [2, 1, 3])[0]
        print(f"while the prompt waits: {step.__name__}")
        self._is_prompting = True
        await step()
        self._is_prompting = False

    def _note_change(self, version: Version, plan: str, output: str) -> None:
        """Tell the model of new code. Only the fields that the plan has named may be lost."""
        if plan and LEFT_BEHIND not in output:
            words = re.findall(r"\w+", MISREAD.sub("", plan))
            ending = [each for each in self._version.names if not version.holds(each, self._version)]
            for document in self._documents:
                document.may_lose([each for each in ending if self._version.names[each] in words])
                document.narrow(self._version.wide - version.wide)
        self._timeline.append(version)

    def _save(self, version: Version) -> None:
        (self._node.folder / "sheet.py").write_text(version.source())

    # -- recovery

    async def restore_fields(self, declared: Collection[Field] = ()) -> None:
        """Run `restore-fields`. `declared` has the fields whose `was=` names a removed field, and so lets it be recovered."""
        # The model learns that a value was dropped when it reads the document.
        for document in self._documents:
            await self._see(document)
        done = await self._node.moot(f"space restore-fields {SPACE} --json")
        print(f"moot space restore-fields: {done.out.strip()}")
        left_out = done.json["left_out"]
        assert self._version.container == "list" or not left_out, "only a list that has changed may be skipped"
        untraceable = [each for each in self._version.names if each.is_recovered and each not in declared]
        for document in self._documents:
            in_lists = self._version.of_kind("Item") if document.key in left_out else []
            document.restore_fields(self._version, [*untraceable, *in_lists])
            await self._see(document)

    async def recover_renamed(self) -> None:
        if (version := self._author.recovery(self._version)) and await self._deploy(version):
            await self.restore_fields(version.was)

    async def repair(self) -> None:
        document = self._pick()
        state = self._random.choice(document.states)
        await self._moot(f"doc repair {SPACE}/{document.key} --back-to {state.position} --reason test")
        await self._put_back(document, state)

    async def restore_space(self) -> None:
        if self._moments:
            moment, states = self._random.choice(self._moments)
            await self._moot(f"space restore {SPACE} --at {moment} --reason test")
            for document in self._documents:
                if document.exists and document.key in states:
                    await self._put_back(document, states[document.key])

    async def fork(self) -> None:
        source, copy = self._pick(), Document(f"fork{len(self._documents)}")
        state = self._random.choice(source.states)
        at = f"--epoch {state.position.epoch} --at {state.position.index}"
        made = (await self._moot(f"doc fork {SPACE}/{source.key} {at} --to {SPACE}/{copy.key}"))["made"]
        copy.create(state)
        copy.see(State(Position(**made), state.version, state.values, state.deployments))
        self._catch_up(copy, state)
        self._documents.append(copy)

    async def _put_back(self, document: Document, state: State) -> None:
        if document.exists:
            document.restore(state, self._version, self._interrupted_since(state))
        else:
            document.create(state)
            self._catch_up(document, state)
        await self._see(document)

    def _catch_up(self, document: Document, state: State) -> None:
        """Tell the model of the code changes that a new copy of an earlier state has missed."""
        document.may_lose(self._interrupted_since(state))
        for before, after in self._changes_since(state):
            document.narrow(before.wide - after.wide)

    # -- histories

    async def replay(self) -> None:
        await self._check_history(self._pick())

    async def check_code(self) -> None:
        self._save(self._version)
        print("moot space deploy --check")
        done = await self._node.moot(f"space deploy {SPACE} sheet.py --check --json")
        assert self._rejects_code(done.out) or done.json.get("not_compared") == {}, done.out

    async def _check_history(self, document: Document) -> None:
        name, state = f"{SPACE}/{document.key}", self._random.choice(document.states)
        assert (await self._moot(f"doc replay {name}"))["chain"] == "verified", "a replay repeats every write"
        shown = await self._moot(f"doc show {name} --epoch {state.position.epoch} --at {state.position.index}")
        assert state.version.values_in(shown["value"]) == state.values, "a replay shows what the clients saw"

    # -- helpers

    @property
    def _version(self) -> Version:
        return self._timeline[-1]

    def _rejects_code(self, output: str) -> bool:
        """Whether `deploy` asks for a hook that the author does not write."""
        has_narrowed = any(before.wide - after.wide for before, after in pairwise(self._timeline))
        return bool(AMBIGUOUS.search(output) or (has_narrowed and KEPT.search(output)))

    def _renames_after(self, version: Version) -> bool:
        """Whether a successor of this version was deployed, and it or this version renames a field."""
        line = {version}
        for each in self._timeline:
            if each.parent in line:
                line.add(each)
        return len(line) > 1 and any(each.was for each in line)

    def _interrupted_since(self, state: State) -> set[Field]:
        """Return the fields of a state that a later version has lacked or narrowed."""
        changes = self._changes_since(state)
        return {each for each in state.version.names for before, after in changes if not after.holds(each, before)}

    def _changes_since(self, state: State) -> list[tuple[Version, Version]]:
        """Return the code before and after each deployment and rollback since a state."""
        return list(pairwise([state.version, *self._timeline[state.deployments :]]))

    def _pick(self) -> Document:
        weights = [*USE_WEIGHTS, *[USE_WEIGHTS[-1]] * (len(self._documents) - len(KEYS))]
        return self._random.choices(self._documents, weights)[0]

    async def _moot(self, words: str):
        """Run a command that must succeed, and let it bring back deleted data only after it has refused to."""
        print(f"moot {words}")
        done = await self._node.moot(f"{words} --json")
        if done.code == Exit.REFUSED and "--recreate" in done.out:
            return await self._node.json(f"{words} --recreate")
        assert done.code == Exit.DONE, done.out
        return done.json
