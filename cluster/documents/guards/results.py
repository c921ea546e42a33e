"""Applies the policies of stored data to what a running handler gives to one principal: its result, or an ask's request.

The policies run inside the handler's command or read, in its current state, and use its allowance first. The results of views
are screened in views/author_views.py instead, because viewers share them.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from cluster.documents.guards.screening import find_guarded, find_in_result
from cluster.documents.state import Record
from cluster.documents.state.record_redaction import redactor_of_record
from cluster.documents.state.values.annotations import JsonWithRows, json_form
from cluster.ids import Principal

if TYPE_CHECKING:
    from cluster.documents.declaration.channels import Channel
    from cluster.documents.views.evaluator import Evaluator


def screened_result(evaluator: Evaluator, channel: Channel, result: object, who: Principal, *, is_awaited: bool = True) -> Any:
    """Validate a handler's result, and return it as `who` may see it. Raises TypeError or ValueError.

    is_awaited: whether a client waits for the result. If not, a hidden result is null, so that the command still succeeds.
    """
    kind = channel.body
    assert kind is not None, "only a result that is sent as JSON can hold stored values"
    guarded = find_in_result(result, kind)
    admitted = kind.admit(result)
    form = kind.to_json(admitted) if channel.redactor is None else evaluator.redact_result(channel.redactor, admitted, who)
    if guarded is not None:
        screen = guarded.screen if is_awaited else guarded.screen_or_null
        form = screen(form, partial(evaluator.passes_in_run, who=who))
    return channel.enclose(form)


def screened_request(evaluator: Evaluator, request: object, to: Principal) -> object:
    """Return the request of an ask as its recipient may see it. Raises TypeError or ValueError."""
    redactor = redactor_of_record(request) if isinstance(request, Record) else None
    form = json_form(request) if redactor is None else evaluator.redact_result(redactor, request, to)
    guarded = find_guarded(request.with_rows if isinstance(request, JsonWithRows) else request)
    if guarded is None:
        return form
    return guarded.screen(form, partial(evaluator.passes_in_run, who=to))
