"""Adds the responses of the typed gRPC services to a world's recording."""

from __future__ import annotations

import asyncio
from contextlib import closing
from typing import Any

from chaos.checkers.violation import Violation
from chaos.privacy.typed_gateway import InlineLoop, TypedGateway
from chaos.privacy.typed_probes import TypedClient, probe_all
from chaos.privacy.watcher import Watcher
from cluster.foundation.session.operations import Delta, Kind, Operation, Reply
from cluster.ids import Principal
from cluster.router.grpc.typed.translator import Translator
from cluster.simulate import Simulation
from cluster.simulate.recording import ACTIVE


def record_typed_calls(subject: Simulation, owner: Watcher, viewer: Watcher, guesses: list[str]) -> None:
    """Use one gateway as the owner and then as the viewer. guesses: the contents of files to try. Raises Violation."""

    async def call_all() -> None:
        with closing(TypedGateway(subject.node)) as gateway:
            translator = gateway.translator_of(subject.document)
            _record_watches(subject, translator, owner, viewer)
            await probe_all(*(TypedClient(gateway, subject.document, each.who, guesses) for each in (owner, viewer)))

    with asyncio.Runner(loop_factory=InlineLoop) as runner:
        runner.run(call_all())


def _record_watches(subject: Simulation, translator: Translator, *watchers: Watcher) -> None:
    """Translate all past deltas of each watcher, and a read. Raises Violation if they disagree."""
    recording = ACTIVE.get()
    presence = subject.node.core.programs.schema(subject.node.core.metadata.code_for(*subject.document))["presence"]

    def record(who: str, method: str, response: bytes) -> Any:
        if recording is not None:
            recording.note(Principal.parse(who), f"typed {method}", subject.document, 0, repr(response))
        view = translator.classes[translator.api.methods[method].response.name].FromString(response).view
        for name in presence:  # only a watch receives presence
            view.ClearField(name)
        return view

    for watcher in watchers:
        view, watched = b"", None
        for delta in watcher.history:
            if view or delta.reset:
                view, response = translator.change(view, [delta])
                watched = record(watcher.who, "Watch", response)

        reply = _read(subject, watcher)
        if reply.failure is None:
            read = record(watcher.who, "Read", translator.response(translator.api.methods["Read"], reply))
            if watcher.is_open and watched != read:
                raise Violation("patched views", f"the typed watch of {watcher.who} differs from a read\n{watched}\n{read}")


def _read(subject: Simulation, watcher: Watcher) -> Reply:
    replies: list[Reply | Delta] = []
    stream = subject.node.open_stream(replies.extend)
    subject.node.submit(stream, [Operation(1, Kind.READ, *subject.document, watcher.who, payload=watcher.arguments)], [])
    subject.settle()
    subject.node.close_stream(stream)
    (reply,) = replies
    assert isinstance(reply, Reply), "the stream has no watch"
    return reply
