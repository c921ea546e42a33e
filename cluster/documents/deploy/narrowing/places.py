"""Finds the places of a class whose results are narrower than in release 0.8. It may name too many, as it goes by types."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from cluster.documents.declaration.channels import Channel
from cluster.documents.declaration.compatibility import names_in
from cluster.documents.declaration.declaration import Declaration
from cluster.documents.declaration.link_uses import policy_links, remote_policy_readers
from cluster.documents.deploy.checks.input_check import input_types
from cluster.documents.deploy.narrowing.in_source import places_in_source
from cluster.documents.deploy.narrowing.kinds import Change, Place
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.handlers.refusals import constructor_of
from cluster.documents.runtime import WEBHOOK_PATH
from cluster.documents.state.record_redaction import redactor_of
from cluster.documents.state.values.input_hooks import has_own_constructor
from cluster.documents.state.values.record import RecordType, record_type_of

_REPEATABLE: Final = frozenset({"query", "form", "files"})
"""The members of a request that can have several values for one name."""


def narrowed_places(program: DocumentProgram) -> list[Place]:
    """Return the places in the order of the source."""
    declaration = program.declaration
    members = [
        *_guarded_results(declaration),
        *_opaque_asks(declaration),
        *_other_documents(declaration),
        *_requests(declaration),
    ]
    places = {Place(*program.place_of(name), name, change) for name, change in members}
    places |= {Place(*program.places(cls, ""), cls.__name__, change) for cls, change in _classes(program)}
    places.update(_feeds(program))
    if not declaration.engine:
        places.update(places_in_source(program))
    return sorted(places, key=lambda place: (place.file, place.line, place.name, place.change.name))


def _handlers(declaration: Declaration) -> list[Channel]:
    special = (declaration.construct, declaration.delete, declaration.adopt, declaration.identify, declaration.connect)
    return [*declaration.channels.values(), *declaration.answers.values(), *declaration.routes.all, *filter(None, special)]


def _guarded_results(declaration: Declaration) -> Iterator[tuple[str, Change]]:
    guards = declaration.guards
    if guards is None:
        return
    for view in declaration.views:
        if not view.discloses and guards.screen_of(view.type):
            yield view.name, Change.READ

    reads = [route for route in declaration.routes.all if route.method == "GET"]
    for handler in _handlers(declaration):
        if handler.screen is not None:
            yield handler.function.__name__, Change.READ if handler in reads else Change.RESULT


def _opaque_asks(declaration: Declaration) -> Iterator[tuple[str, Change]]:
    if not declaration.engine:
        return
    if declaration.guards is not None or any(redactor_of(spec.type) is not None for spec in declaration.fields.values()):
        yield from ((name, Change.OPAQUE_ASK) for name in declaration.answers.keys() - declaration.after_sends)


def _other_documents(declaration: Declaration) -> Iterator[tuple[str, Change]]:
    yield from ((remote.name, Change.ROLE) for remote in declaration.remote_policies)
    functions = [each.function for each in _handlers(declaration)] + [view.function for view in declaration.views]
    yield from ((function.__name__, Change.ROLE_IN_HANDLER) for function in remote_policy_readers(declaration, functions))

    deciding = policy_links(declaration)
    yield from ((link.name, Change.DECIDING_LINK) for link in declaration.links if link.prefix in deciding)
    yield from ((link.name, Change.LINKED_RECORD) for link in declaration.guarded_links)


def _feeds(program: DocumentProgram) -> Iterator[Place]:
    declaration = program.declaration
    for name, aggregate in declaration.aggregates.items():
        if declaration.listing is not None and aggregate.feed is None:
            place = program.place_of(name) if declaration.engine else program.places(program.classes[name], "")
            yield Place(*place, name, Change.FEED)


def _requests(declaration: Declaration) -> Iterator[tuple[str, Change]]:
    for route in declaration.routes.all:
        name = route.function.__name__
        used = _REPEATABLE if declaration.engine else names_in([route.function], declaration.cls)
        if route.query or not _REPEATABLE.isdisjoint(used):
            yield name, Change.REPEATED_NAME
        if route.method == "GET" and route.body is None and declaration.blobs.fields:
            yield name, Change.UPLOAD
        if route.path.startswith(WEBHOOK_PATH):
            yield name, Change.WEBHOOK


def _classes(program: DocumentProgram) -> Iterator[tuple[type, Change]]:
    for kind in input_types(program):
        if isinstance(kind, RecordType) and (kind.finishes or has_own_constructor(kind)):
            yield kind.record, Change.HOOK

    declaration = program.declaration
    guards = declaration.guards
    if guards is None:
        return
    yield from ((event, Change.EVENT) for event in declaration.events if guards.screen_of(record_type_of(event)))
    for refusal in declaration.refusals:
        constructor = constructor_of(refusal)
        if constructor and any(each.type and guards.screen_of(each.type) for each in constructor.parameters):
            yield refusal, Change.REFUSAL
