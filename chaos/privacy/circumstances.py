"""The events that affect the viewer's watch while the owner runs a script.

Each function returns whether Moot actually took the code path that the function is named after. It may not, if a gate ends the
watch or if the class's viewers never form a watch group.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from chaos.privacy.classes import IS_MEMBER, OWNER, RULES, VIEWER, Level, Shape
from chaos.privacy.model import Script
from chaos.privacy.watcher import NOWHERE, Watcher
from chaos.privacy.world import World, make_secure
from cluster.documents.api.document import Document
from cluster.errors import HistoryTrimmed
from cluster.shard.reads.viewers import DEFAULT_GROUP_LIMITS


@dataclass(frozen=True, slots=True)
class Circumstance:
    """An event, such as a reconnect or an upgrade, that affects the viewer's watch during a privacy test's script.

    play: runs the script with the event.
    fits: whether the event applies to a given generated document class.
    only: if set, the event is paired only with the script (`Action`) of this name. An event sets this if it occurs after the
    script and needs a script that ends with a value still hidden.
    """

    play: Callable[[World, Script], bool]
    fits: Callable[[Shape], bool] = lambda shape: True
    only: str = ""

    def takes(self, action: str) -> bool:
        """Whether it is paired with an action."""
        return self.only in ("", action)


def _live(world: World, script: Script) -> bool:
    before = len(world.viewer.deltas)
    world.run_each(script)
    return len(world.viewer.deltas) >= before + len(script)


def _one_batch(world: World, script: Script) -> bool:
    index = world.viewer.position[1]
    world.run(script)
    return any(delta.from_index == index and delta.index == index + len(script) for delta in world.viewer.deltas)


def _out_of_credit(world: World, script: Script) -> bool:
    world.viewer.open(credit_bytes=1)
    world.subject.settle()
    world.run_each(script)
    starved = len(world.viewer.deltas) == 1
    world.viewer.grant()
    world.subject.settle()
    return starved and len(world.viewer.deltas) == 2


def _resumes(world: World, script: Script, *, together: bool, restart: bool = False, upgrade: bool = False) -> bool:
    """With `together`, the owner disconnects at the same position and resumes first in the same batch; otherwise it stays."""
    index = world.viewer.position[1]
    world.viewer.drop()
    if together:
        world.owner.drop()
    world.run_each(script)
    if upgrade:
        _deploy(world)
    if restart:
        world.owner.drop()
        world.subject.restart()
    world.open(*[world.owner] * together, world.viewer)
    return any(delta.index > index for delta in world.viewer.deltas)


def _guesses_a_position(world: World, script: Script) -> bool:
    """Resume a viewer at the position of a hidden value, which it never saw. The owner's watch is stalled at that position."""
    hidden = next(number for number, steps in enumerate(script, 1) if any(step.is_hidden for step in steps))
    world.run_each(script[:hidden])
    world.owner.position = NOWHERE  # forces a full view, which the leader caches
    world.owner.open(credit_bytes=1)
    world.subject.settle()
    guesser = Watcher(world.subject, VIEWER)
    guesser.position = world.owner.position
    world.run_each(script[hidden:])
    world.open(guesser)
    world.owner.grant()
    return bool(guesser.deltas)


def _in_watch_group(world: World, script: Script) -> bool:
    world.open(*(Watcher(world.subject, OWNER) for _ in range(DEFAULT_GROUP_LIMITS.viewers_min)))
    world.run([[]])
    joined = world.viewer.deltas[-1].crowd != 0
    world.run_each(script)
    return joined


def _changes_arguments(world: World, script: Script) -> bool:
    for page, command in enumerate(script, 1):
        world.viewer.show({"shown": {"page": page}} if world.shape.exit == "view" else {world.code.slot: {"latest": 2 + page}})
        world.subject.settle()
        world.run([command])
    return any(delta.arguments != delta.from_arguments for delta in world.viewer.deltas)


def _takes_arguments(shape: Shape) -> bool:
    return shape.exit == "view" or shape.place == "window"


def _upgrade(world: World, script: Script) -> bool:
    world.run_each(script[:-1])
    before = len(world.viewer.deltas)
    _deploy(world)
    world.run(script[-1:])
    return any(delta.code for delta in world.viewer.deltas[before:])


def _deploy(world: World) -> None:
    assert world.code.upgraded is not None, "only classes with versions fit"
    world.subject.deploy(world.code.upgraded())
    world.subject.visitor(OWNER).view()  # a document is upgraded on its next use


def _created_again(world: World, script: Script) -> bool:
    """The watches stay open, and the new document admits the viewer."""
    world.run_each(script)
    epoch = world.viewer.position[0]
    world.create_again()
    return world.viewer.position[0] > epoch


def _has_versions(shape: Shape) -> bool:
    return shape.in_python


def _variant(world: World, name: str) -> Any:
    """The module of a variant of the class."""
    assert world.code.varied is not None, "only generated classes fit"
    return sys.modules[world.code.varied(name).__module__]


def _restart(world: World) -> None:
    world.owner.drop()
    world.viewer.drop()
    world.subject.restart()


def _deploy_while_dormant(world: World, code: type[Document]) -> None:
    _restart(world)
    world.subject.deploy(code)


def _linked_again(world: World, script: Script) -> bool:
    """Grant access through a linked team, and remove the viewer from the team while the document is not linked to it."""
    variant, owner = _variant(world, "shared with a team"), world.subject.visitor(OWNER)
    world.subject.deploy(variant.Subject)
    team = world.subject.beside(variant.Team).visitor(OWNER)
    team.send("staff", {"people": [VIEWER]})
    owner.send("share", {"shared": True})
    owner.send("share", {"shared": False})
    team.send("staff", {"people": []})
    world.run_each(script)
    owner.send("share", {"shared": True})
    return True


def _late_link(world: World, script: Script) -> bool:
    """Link to the export after a deployment has revoked access, from a document that shows the viewer all it has received."""
    variant = _variant(world, "exported to a latecomer")
    world.subject.deploy(variant.Subject)
    world.run_each(script)
    old_code = _code_hash(world)
    with world.unlinked():  # a deployment upgrades the source of an existing link at once
        _deploy_while_dormant(world, world.code.subject)
        was_outdated = _code_hash(world) == old_code
        world.subject.beside(variant.Latecomer).visitor(VIEWER).view()
    return was_outdated


def _code_hash(world: World) -> bytes:
    return world.subject.node.document(world.subject.document).code_hash


def _opened_aggregate(world: World, script: Script) -> bool:
    """Deploy a version that simultaneously masks the export, adds a measure and lets the viewer query the aggregate."""
    world.run_each(script)
    _deploy_while_dormant(world, _variant(world, "masked and opened").Subject)
    return not world.subject.aggregate("Totals", by=VIEWER).complete


def _unlisted_key(world: World, script: Script) -> bool:
    """Use hidden values as keys of documents that export nothing. The viewer, who may not list them, follows their feed."""
    diary = _variant(world, "beside a diary").Diary
    diaries = world.subject.beside(diary)
    diaries.visitor(OWNER).send("publish", {"title": "open"})
    make_secure(world.subject)
    token = diaries.feed("Diaries", by=VIEWER)[-1].after
    world.run_each(script)
    for key in (step.value for steps in script for step in steps if step.is_hidden):
        diaries.beside(diary, key=key)
    diaries.deploy(_variant(world, "beside a newer diary").Diary)  # the leader scans all documents again
    diaries.feed("Diaries", after=token, by=VIEWER)
    _restart(world)
    try:
        diaries.feed("Diaries", after=token, by=VIEWER)
    except HistoryTrimmed:  # a new leader cannot tell these documents from those that have left the index
        return True
    return False


def _asks_members(shape: Shape) -> bool:
    return shape.in_python and RULES[shape.rule].condition == IS_MEMBER


def _guards(exit: str, shape: Shape) -> bool:
    return shape.in_python and shape.exit == exit and RULES[shape.rule].level is not Level.RECORD


CIRCUMSTANCES: Final = {
    "live": Circumstance(_live),
    "one batch": Circumstance(_one_batch),
    "out of credit": Circumstance(_out_of_credit),
    "resumes alone": Circumstance(partial(_resumes, together=False)),
    "resumes together": Circumstance(partial(_resumes, together=True)),
    "restart": Circumstance(partial(_resumes, together=False, restart=True)),
    "restart together": Circumstance(partial(_resumes, together=True, restart=True)),
    "guesses a position": Circumstance(_guesses_a_position),
    "crowd": Circumstance(_in_watch_group),
    "changes arguments": Circumstance(_changes_arguments, _takes_arguments),
    "created again": Circumstance(_created_again, lambda shape: shape.exit == "presence" and shape.in_python),
    "upgrade": Circumstance(_upgrade, _has_versions),
    "resumes after upgrade": Circumstance(partial(_resumes, together=False, upgrade=True), _has_versions),
    "linked again": Circumstance(_linked_again, _asks_members, only="hidden write"),
    "late link": Circumstance(_late_link, partial(_guards, "export"), only="hidden write"),
    "opened aggregate": Circumstance(_opened_aggregate, partial(_guards, "aggregate"), only="hidden write"),
    "unlisted key": Circumstance(_unlisted_key, partial(_guards, "aggregate"), only="hidden write"),
}
