"""Adds the responses of the typed gRPC service to a world's recording."""

from __future__ import annotations

from typing import Any

from chaos.checkers.violation import Violation
from chaos.privacy.watcher import Watcher
from cluster.foundation.session.operations import Delta, Kind, Operation, Reply
from cluster.ids import Principal
from cluster.router.grpc.typed.translator import Translator
from cluster.simulate import Simulation
from cluster.simulate.recording import ACTIVE


def record_typed_calls(subject: Simulation, *watchers: Watcher) -> None:
    """Translate each watcher's deltas and a read with one translator, as a gateway does. Raises Violation if they disagree."""
    core, recording = subject.node.core, ACTIVE.get()
    schema = core.programs.schema(core.metadata.code_for(*subject.document))
    translator = Translator(schema, subject.space)

    def record(who: str, method: str, response: bytes) -> Any:
        if recording is not None:
            recording.note(Principal.parse(who), f"typed {method}", subject.document, 0, repr(response))
        view = translator.classes[translator.api.methods[method].response.name].FromString(response).view
        for name in schema["presence"]:  # only a watch receives presence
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
