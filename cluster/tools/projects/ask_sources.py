"""Finds the document classes whose asks a worker function may receive, so that `moot worker` polls no other spaces.

The recipient of an ask is a run-time value, so only its request can rule a class out. A request without a known record counts
as a match, because an ask that no worker requests is never answered.
"""

from __future__ import annotations

from cluster.documents.execution.program import DocumentProgram
from cluster.documents.state.values.record import record_type_of
from cluster.workers.requests import RequestType


def may_ask(program: DocumentProgram, takes: RequestType | None = None) -> bool:
    """Whether a class may send a request of a type, or by default of any type."""
    declaration = program.declaration
    requests = [declaration.requests.get(handler) for handler in declaration.answers.keys() - declaration.after_sends]
    return any(takes is None or sent is None or takes.may_accept(record_type_of(sent)) for sent in requests)
