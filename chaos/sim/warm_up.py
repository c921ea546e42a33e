"""The first phase of a run: processes start, leaders are elected, and code is deployed, without faults."""

from __future__ import annotations

import base64

import msgspec

from chaos.checkers import erasures
from chaos.checkers.verdicts import ORGS, TICKETS
from chaos.checkers.violation import Violation
from chaos.plans import journal
from chaos.plans.operations import RANDOM_SPACE, WASM_SPACES
from chaos.sim import (
    counted_work,
    hidden_fields,
    overload,
    random_documents,
    renames,
    restamps,
    transfers,
    uploading,
    wasm_residue,
)
from chaos.sim.disasters import traffic
from chaos.sim.privacy import spaces as privacy_spaces
from chaos.sim.world import SPACES, World
from cluster.foundation.session.operations import Kind, Reply
from cluster.node.transport.peer_wire import PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN
from cluster.shard.model.usage import ACCOUNTS

OPTIONAL_SPACES = (
    *("club", "hands", "notes", "lobby", "mirror", "echo", "purse", "article", "score"),
    *("till", "work", "dear", "errand", "kiosk", "album", ACCOUNTS, ORGS, TICKETS),
    *transfers.SPACES,
    renames.SPACE,
    restamps.SPACE,
    hidden_fields.SPACE,
    hidden_fields.LINKING_SPACE,
)
"""Deployed only if the scenario uses them. A focused run treats all spaces that way."""
WARM_UP_MS = 30_000.0


def warm_up(world: World) -> None:
    """Start the cluster and deploy all code everywhere."""
    for node in world.nodes.values():
        node.boot()
    shard_map = base64.b64encode(next(iter(world.nodes.values())).core.routing.map.encode()).decode()
    protocol = PROTOCOL_VERSION_MIN if world.scenario.restamps else PROTOCOL_VERSION_MAX
    steps = [("", Kind.CREATE, {"shard_map": shard_map, "protocol": protocol, **world.placement.registry()})]
    spaces = world.spaces = _spaces(world)
    steps += [
        ("deploy", Kind.SEND, {"space": name, "bundle": base64.b64encode(bundle).decode()}) for name, bundle in spaces.items()
    ]
    replies: list[Reply] = []
    for place, (channel, kind, payload) in enumerate(steps):
        world.operate(channel, kind, msgspec.json.encode(payload), replies.append)
        if not world.run_until(world.now_ms + WARM_UP_MS, lambda place=place: len(replies) > place, 1.0):  # type: ignore[misc]
            raise Violation("liveness", f"a new cluster did not respond to its operator within {WARM_UP_MS:.0f} ms")
    # The operator sends no idempotency key, so a repeated creation finds the document that the first attempt created.
    failed = [reply.failure for reply in replies if reply.failure is not None and reply.failure.reason != "DOCUMENT_EXISTS"]
    assert not failed, failed

    def ready() -> bool:
        return all(
            spaces.keys() <= {space.name for space in node.core.metadata.current.spaces}
            and all(replica.leader_node is not None for replica in node.core.replicas.values())
            for node in world.nodes.values()
            if not node.lost
        )

    if not world.run_until(world.now_ms + WARM_UP_MS, ready, 5.0):
        raise Violation("liveness", f"a new cluster did not converge within {WARM_UP_MS:.0f} ms")
    world.routers.start()
    for client in world.clients:
        client.start()
    if world.authored is not None:
        world.authored.create()
    if world.scenario.help_desk:
        world.help_desk.open()
    world.began_ms = world.now_ms
    world.marks.clear()


def _spaces(world: World) -> dict[str, bytes]:
    """The code that is deployed during warm-up: space and bundle."""
    if world.scenario.authored is not None:
        return world.scenario.authored.spaces
    if world.scenario.disasters is not None:
        return {journal.SPACE: traffic.BUNDLE.encode()}
    if world.scenario.privacy is not None:
        return privacy_spaces.SPACES
    asked = {work.space for work in world.scenario.work}
    asked |= {ACCOUNTS} if world.payments.needed else set()
    asked |= {uploading.SPACE} if world.scenario.uploads else set()
    asked |= {counted_work.SPACE} if world.scenario.work_counted else set()
    asked |= set(transfers.SPACES) if world.scenario.transfers else set()
    asked |= {restamps.SPACE} if world.scenario.restamps else set()
    asked |= {hidden_fields.SPACE, hidden_fields.LINKING_SPACE} if world.scenario.hides_fields else set()
    asked |= {renames.SPACE} if world.scenario.renames else set()
    asked |= {ORGS, TICKETS} if world.scenario.help_desk else set()
    asked |= {overload.SPACE} if world.scenario.overload else set()
    asked |= {erasures.SPACE} if world.scenario.erasures else set()
    asked |= SPACES.keys() - OPTIONAL_SPACES if world.scenario.focus is None else set()
    spaces = {name: bundle for name, bundle in SPACES.items() if name in asked}
    if RANDOM_SPACE in asked:
        spaces[RANDOM_SPACE] = random_documents.bundle(world.streams.named("drawn/class"))
    if WASM_SPACES[0] in asked:
        spaces |= wasm_residue.spaces()
    return spaces | world.divergences.spaces()
