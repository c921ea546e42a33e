"""The record of a live chaos run, which the HTML report displays and `--json` prints.

All times are in seconds since the start of the run.
"""

from __future__ import annotations

from typing import Any

import msgspec


class Fault(msgspec.Struct, frozen=True, kw_only=True):
    """A fault that was injected into nodes or into the network between them.

    what: the fault in schedule notation, such as "cut n1 > n2".
    ended_s: when the fault was healed, or None if the run ended first.
    """

    what: str
    nodes: list[str]
    began_s: float
    ended_s: float | None = None


class LeaderChange(msgspec.Struct, frozen=True, kw_only=True):
    """An observed change of leader in the shard of the document under test. `node` is empty if no leader was visible."""

    node: str
    term: int
    began_s: float


class LiveCall(msgspec.Struct, frozen=True, kw_only=True):
    """One message that an actor (a simulated user) sent in a live chaos run, with its outcome.

    actor: an index into `LiveRecord.actors`.
    outcome: "done", the name of the refusal or error, or "unknown" if the actor never learned the outcome.
    applied: whether the message took effect, according to the document's history.
    """

    actor: int
    channel: str
    parameters: dict[str, Any]
    began_s: float
    ended_s: float
    outcome: str
    applied: bool
    answer: Any = None


class HandlerRun(msgspec.Struct, frozen=True, kw_only=True):
    """One execution of an alarm handler or answer handler in a live chaos run, formatted like a function call."""

    what: str
    at_s: float


class FailedCheck(msgspec.Struct, frozen=True, kw_only=True):
    """A check that failed during a live chaos run.

    at_s: when the command that failed the check ran, if known.
    position: the document's position, such as "1.17", or "parcels/p1 1.17" in a `World`; empty for a check of a view.
    state: the document's state at that position, or the actor's view. In a `World`, one line for each recent document.
    before: the commands that preceded the failure, one per line.
    """

    check: str
    what: str
    at_s: float | None
    position: str
    state: Any
    before: list[str]


class LiveRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The complete record of one live chaos run.

    test, context: as given on the command line.
    began: the start time, in RFC 3339 format.
    schedule: the faults as a schedule file, for repeating the run.
    faults: the faults that affected a node or link.
    warnings: what the run was meant to do, but did not.
    positions: the number of document states checked.
    missed: the test's `reached()` labels that the run did not reach.
    topology: the command-line options that placed the nodes in regions, if any.
    marks: the run's coverage (see `ChaosCoverage`), except for the outcomes of `calls`.
    """

    test: str
    version: str
    seed: int
    seconds: float
    began: str
    schedule: str
    nodes: list[str]
    actors: list[str]
    faults: list[Fault]
    leads: list[LeaderChange]
    calls: list[LiveCall]
    positions: int
    violations: list[FailedCheck]
    ran: list[HandlerRun] = []
    missed: list[str] = []
    warnings: list[str] = []
    context: str = ""
    topology: str = ""
    marks: dict[str, int] = {}
