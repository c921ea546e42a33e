"""The failures that a trial injects. Each returns what it has done, for the report."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from datetime import timedelta
from typing import Final

import msgspec

from chaos.privacy.narrowing.source import SLOW, club_source, source_of
from chaos.privacy.narrowing.world import World
from chaos.privacy.revocation.world import OWNER, request
from chaos.privacy.watcher import Watcher
from cluster.errors import ClusterError
from cluster.foundation.session.operations import Delta, Kind, Operation, Reply

REVOCATION_MS: Final = 1_000
"""How long after the acknowledgment of a removal the removed person may still have access."""
SLOW_VIEW_MS: Final = 300
SLOW_VIEWERS: Final = 12
_HOOKS: Final = ("", "pass", "raise ValueError('the hook fails')")


def _exception(world: World, chance: random.Random) -> str:
    part = chance.choice(("gate", "policy", "export"))
    how = f"{part} {chance.choice(('raises', 'exceeds its budget'))}"
    if part == "policy" and chance.random() < 0.5:
        for subject in world.subjects:
            subject.visitor(OWNER).send("spoil", {"how": how})
        return f"the document's {how}"
    world.club.visitor(OWNER).send("spoil", {"how": how})
    return f"the club's {how}"


def _denial(world: World, chance: random.Random) -> str:
    expelled = chance.sample([person.name for person in world.people], chance.randint(2, len(world.people)))
    world.club.visitor(OWNER).send("expel", {"people": expelled})
    return f"the club's gate denies {', '.join(expelled)}"


def _partition(world: World, chance: random.Random) -> str:
    world.club.part()
    return "the club is unreachable"


def _deletion(world: World, chance: random.Random) -> str:
    world.club.visitor(OWNER).delete()
    if chance.random() < 0.5:
        return "the club is deleted"

    stranger = world.club.visitor(chance.choice(world.people).name)
    members = [person.name for person in world.people if not person.is_member]
    with suppress(ClusterError):
        stranger.create()
        stranger.send("appoint", {"members": members, "banned": []})
    return f"the club is deleted, and {stranger.who} takes its key"


def _slow_view(world: World, chance: random.Random) -> str:
    """The club changes sides for everyone while it serves slow views. The viewers read as soon as the bound has passed."""
    node = world.club.node
    for number in range(SLOW_VIEWERS):
        Watcher(world.club, f"lead{number}@acme").open()
    world.club.settle()

    world.people = [person._replace(is_member=not person.is_member, is_banned=not person.is_banned) for person in world.people]
    waiting = [person.name for person in world.people]
    acknowledged: list[int] = []

    def take_time(line: str) -> None:
        node.now_ms += SLOW_VIEW_MS * line.startswith(SLOW)

    def read(who: str) -> None:
        def note(events: list[Reply | Delta]) -> None:
            world.received.append((who, msgspec.msgpack.encode(events)))

        node.submit(node.open_stream(note), [Operation(1, Kind.READ, *world.subjects[0].document, who)], [])

    @contextmanager
    def read_when_due() -> Iterator[None]:
        while waiting and acknowledged and node.now_ms > acknowledged[0] + REVOCATION_MS:
            read(waiting.pop())
        yield

    for who in waiting:
        request(world.subjects[0], who, Kind.READ)  # so that there are verdicts to revoke
    appoint = Operation(1, Kind.SEND, *world.club.document, OWNER, "appoint", msgspec.json.encode(world.appointments))
    appoint.session = node.entropy(16)
    node.on_print = take_time
    node.guarded = read_when_due
    node.submit(node.open_stream(lambda events: acknowledged.append(node.now_ms)), [appoint], [])
    world.club.advance(timedelta(milliseconds=2 * SLOW_VIEWERS * SLOW_VIEW_MS))
    assert not waiting, "the slow views outlast the bound"
    node.on_print = None
    node.guarded = nullcontext
    return "the club replaces its lists while it serves slow views"


def _deployment(world: World, chance: random.Random) -> str:
    world.design = world.design.narrowed(chance, chance.choice(_HOOKS))
    world.deploy("subjects", source_of(world.design), "Subject")
    return "the next version is deployed"


def _club_deployment(world: World, chance: random.Random) -> str:
    hook = chance.choice(_HOOKS)
    if chance.random() < 0.5:
        world.deploy("clubs", club_source(2, hook=hook, is_shared=False), "Club")
        return f"the club stops sharing its policies, with the hook `{hook}`"
    world.people = [person._replace(is_member=False) for person in world.people]
    world.deploy("clubs", club_source(2, hook=hook, has_members=False), "Club")
    return f"the club's next version has no members, and the hook `{hook}`"


FAILURES: Final[dict[str, Callable[[World, random.Random], str]]] = {
    "exception": _exception,
    "denial": _denial,
    "partition": _partition,
    "deletion": _deletion,
    "slow view": _slow_view,
    "deployment": _deployment,
    "deployment of the club": _club_deployment,
}
