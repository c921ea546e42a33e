"""Obtains the user's consent to the plans of single documents, for the commands that fork, restore or import them.

Such a command first writes the documents that need no consent. It then asks once about the others, and writes those that the
user accepts. One erased document therefore does not keep an interrupted command from finishing.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Annotated, Any

import typer

from cluster.cli.consent import Consent, how_to_consent, obtain_consent
from cluster.cli.output import err, say
from cluster.errors import ConsentRequired
from cluster.foundation.command_errors import Refused
from cluster.foundation.consent import Effect, Plan
from cluster.foundation.humanize import some_of
from cluster.tools.transfer.calls import Consents
from cluster.tools.transfer.restoring import Result

Force = Annotated[bool, typer.Option("--force", help="Accept that users regain access, or that asks and flows are omitted.")]
Recreate = Annotated[bool, typer.Option("--recreate", help="Accept that deleted documents are created again.")]
RecreateErased = Annotated[bool, typer.Option("--recreate-erased", help="Accept that erased data comes back.")]


def summary_of(plans: Mapping[str, Plan]) -> Plan:
    """Return one plan that stands for those of all documents, in which each effect names its documents."""
    documents: dict[Effect, list[str]] = {}
    for document in sorted(plans):
        for effect in plans[document].effects:
            documents.setdefault(effect, []).append(document)
    effects = [Effect(effect.kind, f"{some_of(names)}: {effect.text}") for effect, names in documents.items()]
    return Plan.of(sorted(plan.digest for plan in plans.values()), effects)


def with_consent(write: Callable[[], Result], consents: Consents, consent: Consent) -> Result:
    """Write one document, and repeat that once the user has accepted its plan. Raises CommandFailed if the user does not."""
    try:
        return write()
    except ConsentRequired:
        if not consents.wanted:
            raise
    _accept_all(consents, consent)
    return write()


def accept_some(consents: Consents, consent: Consent, *, asks: bool = True) -> None:
    """Accept the wanted plans that the command's flags cover, and the others if the user does. asks: whether to prompt."""
    flagged = _without_missing_flags(consents.wanted, consent)
    if flagged:
        obtain_consent([summary_of(flagged)], replace(consent, digest=""))
        consents.accept(flagged)
    if consents.wanted and (asks or consent.digest):
        try:
            _accept_all(consents, consent)
        except Refused as refusal:
            err.print(f"{refusal.what}\n{refusal.next_step}".rstrip(), style="yellow", soft_wrap=True)


def say_planned(consents: Consents, consent: Consent) -> None:
    """Print the effects that a dry run has found, and how to accept them."""
    for effect in summary_of(consents.wanted).effects:
        say(effect.text, "yellow")
    if (plan := _unaccepted(consents, consent)).effects:
        say(how_to_consent(plan, consent.missing_flags(plan.effects)), "dim")


def plan_json(consents: Consents, consent: Consent) -> dict[str, Any]:
    """Return the members of a JSON result that describe the plan which still needs consent, if there is one."""
    plan = _unaccepted(consents, consent)
    if not plan.effects:
        return {}
    return {"plan": {"digest": plan.digest, "effects": [each._asdict() for each in plan.effects]}}


def _accept_all(consents: Consents, consent: Consent) -> None:
    obtain_consent([summary_of(consents.wanted)], consent)
    consents.accept(consents.wanted)


def _without_missing_flags(plans: Mapping[str, Plan], consent: Consent) -> dict[str, Plan]:
    return {document: plan for document, plan in plans.items() if not consent.missing_flags(plan.effects)}


def _unaccepted(consents: Consents, consent: Consent) -> Plan:
    flagged = _without_missing_flags(consents.wanted, consent)
    return summary_of({document: plan for document, plan in consents.wanted.items() if document not in flagged})
