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
from tests.operations.schemas import Author, Field, Slot, Version

SPACE = "sheets"
KEYS = ("busy", "slow", "idle")
USE_WEIGHTS = (6, 2, 1)
"""How often each key is used. A document is upgraded only when it is used, so the others lag. Forks are used like the last."""
AMBIGUOUS = re.compile("two fields (of Item )?are renamed from")
"""`deploy` also compares new code directly with older code that is still in use, and can find a reused name ambiguous."""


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
        self._values = (f"value-{number}" for number in count())

    async def run(self, steps: int) -> None:
        """Run random steps, and then check every document and its history."""
        weights = {
            self.write: 8,
            self.read: 2,
            self.deny: 2,
            self.delete: 0.5,
            self.deploy: 7,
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

    async def roll_forward(self) -> None:
        if withdrawn := [each for each in self._author.versions if each.parent is self._version]:
            await self._deploy(self._random.choice(withdrawn))

    async def roll_back(self) -> None:
        if self._version.parent is not None:
            await self._change_code(self._version.parent, f"space rollback {SPACE}", "--keep-fields")

    async def _deploy(self, version: Version) -> None:
        (self._node.folder / "sheet.py").write_text(version.source())
        await self._change_code(version, f"space deploy {SPACE} sheet.py")

    async def _change_code(self, version: Version, command: str, cautious: str = "") -> None:
        """Run a command, and let it drop fields only after it has refused to. Only the fields that it named may be lost."""
        print(f"moot {command}: {version}")
        done = await self._node.moot(f"{command} {cautious} --json")
        if done.code != Exit.DONE:
            print(f"  {done.out.strip()}")
            message = done.json["error"]["message"]
            words = re.findall(r"\w+", message)
            ending = [each for each in self._version.names if not version.holds(each, self._version)]
            named = [each for each in ending if self._version.names[each] in words]
            assert done.code == Exit.REFUSED
            if AMBIGUOUS.search(message):
                return
            for document in self._documents:
                document.may_lose(named)
                document.narrow(self._version.wide - version.wide)
            await self._node.json(f"{command} --drop-fields")
        self._timeline.append(version)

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
        if version := self._author.recovery(self._version):
            await self._deploy(version)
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
        (self._node.folder / "sheet.py").write_text(self._version.source())
        print("moot space deploy --check")
        done = await self._node.moot(f"space deploy {SPACE} sheet.py --check --json")
        assert AMBIGUOUS.search(done.out) or done.json.get("not_compared") == {}, done.out

    async def _check_history(self, document: Document) -> None:
        name, state = f"{SPACE}/{document.key}", self._random.choice(document.states)
        assert (await self._moot(f"doc replay {name}"))["chain"] == "verified", "a replay repeats every write"
        shown = await self._moot(f"doc show {name} --epoch {state.position.epoch} --at {state.position.index}")
        assert state.version.values_in(shown["value"]) == state.values, "a replay shows what the clients saw"

    # -- helpers

    @property
    def _version(self) -> Version:
        return self._timeline[-1]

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
        print(f"moot {words}")
        return await self._node.json(words)
