"""`Declaration`: everything that a document class declares, as class_reader.py has read it.

Invariant: it does not change after `read_class` has returned it.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from cluster.documents.declaration.aggregates import AggregateDeclaration
from cluster.documents.declaration.channels import Answering, Channel, Export, Guarded, View
from cluster.documents.declaration.document import Document
from cluster.documents.declaration.links import Linked
from cluster.documents.declaration.presence import PresenceField
from cluster.documents.declaration.stateless_gate import StatelessGate
from cluster.documents.execution.blobs import BlobFields
from cluster.documents.handlers.connections import do_nothing
from cluster.documents.http.routes import Routes
from cluster.documents.runtime import CONSTRUCT_CHANNEL
from cluster.documents.state import Event, FieldSpec, Record, Refused
from cluster.documents.views.parts import Source

if TYPE_CHECKING:
    from cluster.documents.handlers.flows import FlowDeclaration, StepDeclaration

NO_CONSTRUCT: Final = Channel(CONSTRUCT_CHANNEL, do_nothing, (), None)
"""The constructor of classes without one: it takes no parameters."""


class InvalidDeclaration(Exception):
    """A class cannot be a document.

    findings: (function or class, code, reason, replacement) of each reason.
    """

    def __init__(self, findings: list[tuple[object, str, str, str]]) -> None:
        super().__init__("; ".join(finding[2] for finding in findings))
        self.findings = findings


@dataclass(slots=True, frozen=True)
class Hook:
    """An `@on.upgrade` hook. takes_before: it is given the old fields."""

    function: Callable[..., None]
    takes_before: bool


@dataclass(slots=True, eq=False, repr=False)
class Declaration:
    """Everything that a document class declares."""

    cls: type[Document]
    version: int
    semantics: int
    """The rules of its code (see meter.py)."""
    engine: str = ""
    """See runtime.Program."""
    fields: dict[str, FieldSpec] = field(default_factory=dict)
    channels: dict[str, Channel] = field(default_factory=dict)
    alarms: dict[str, Channel] = field(default_factory=dict)
    answers: dict[str, Answering] = field(default_factory=dict)
    after_sends: frozenset[str] = frozenset()
    """Those of them that only hear what came of a `ctx.send`. No worker answers them."""
    blobs: BlobFields = field(default_factory=lambda: BlobFields({}))
    construct: Channel | None = None
    missing: Channel | None = None
    """Construction without parameters, if whoever comes first creates the document."""
    delete: Channel | None = None
    connect: Channel | None = None
    disconnect: Channel | None = None
    """Both or none: what a class lacks of the two does nothing."""
    gate: Callable[..., bool] | None = None
    command_gate: Callable[..., bool] | None = None
    """The gate that commands ask. It differs from `gate` only in code of formats 1 to 3, where it ignores overrides."""
    listing: StatelessGate | None = None
    """Says who may list all documents, besides owners and operators."""
    public: tuple[str, ...] = ()
    guarded: tuple[Guarded, ...] = ()
    views: tuple[View, ...] = ()
    exports: tuple[Export, ...] = ()
    aggregates: dict[str, AggregateDeclaration] = field(default_factory=dict)
    counted: tuple[Export, ...] = ()
    """The exports that aggregates add up."""
    links: tuple[Linked, ...] = ()
    sources: tuple[Source, ...] = ()
    class_policies: tuple[Callable[..., bool], ...] = ()
    refusals: tuple[type[Refused], ...] = ()
    """Those of the whole bundle, and so are events."""
    foreign: frozenset[str] = frozenset()
    """Names of refusals and events that only other documents of the bundle use."""
    documents: tuple[type[Document], ...] = ()
    """The document classes of the bundle, each of which can have its own space. Bases and dependencies are left out."""
    routes: Routes = field(default_factory=Routes)
    events: tuple[type[Event], ...] = ()
    presence: PresenceField | None = None
    flows: dict[str, FlowDeclaration] = field(default_factory=dict)
    classes: dict[str, type] = field(default_factory=dict)
    """Those of the code by name, if it has flows: their variables may be of them."""
    upgrades: dict[int, Hook] = field(default_factory=dict)
    """By the version that they start from."""
    record_upgrades: dict[tuple[int, type[Record]], Callable[..., Record]] = field(default_factory=dict)
    """Hooks for records, by the version that they start from and the class that they return."""
    warnings: list[tuple[str, str]] = field(default_factory=list)
    """What can never work or is probably a mistake, each with the name of its member. The rest of the class works."""
    exposures: list[str] = field(default_factory=list)
    """What code of formats 1 to 3 may expose, because it must replay unchanged. Only a new deployment ends that."""

    @property
    def handlers(self) -> frozenset[str]:
        """Names that something pending may name."""
        return frozenset(self.alarms) | frozenset(self.answers) | self.steps.keys()

    @property
    def steps(self) -> dict[str, StepDeclaration]:
        """The awaits of all flows: "checkout.receipt"."""
        return {f"{flow.name}.{step.name}": step for flow in self.flows.values() for step in flow.steps.values()}
