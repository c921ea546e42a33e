"""`moot space rollback`: returns a space to its previous code."""

from __future__ import annotations

from typing import Annotated

import typer

from cluster.cli.cluster_calls import Cluster
from cluster.cli.consent import PLAN_TIMEOUT_MS, Consent, Digest, fetch_plan, obtain_consent
from cluster.cli.output import changing, if_json, say, styled
from cluster.cli.space.commands import SpaceName, checked_space
from cluster.foundation.suggestions import moot
from cluster.tools.rpc.rows import row_of


@changing("moot space show {name}")
def rollback(
    cluster: Cluster,
    name: SpaceName,
    drop_fields: Annotated[
        bool | None,
        typer.Option(
            "--drop-fields/--keep-fields",
            help="Whether to roll back if documents would lose fields that the earlier code does not have.",
            show_default="prompt in a terminal, otherwise keep",
        ),
    ] = None,
    force: Annotated[bool, typer.Option("--force", help="Roll back even if the earlier code changes who has access.")] = False,
    digest: Digest = "",
) -> None:
    """Roll back all documents of a space to the previously deployed code.

    Each document reverts on its next use, provided that the earlier code can take over its state without an upgrade hook.
    Otherwise the document keeps running the withdrawn code until a later deployment.

    A renamed field gets its old name back, with its value. Reverted documents lose the fields that exist only in withdrawn
    code, including values that a hook migrated from older fields. The command first lists the fields that it drops or resets,
    those that the earlier code shows to more viewers, and the policies that it does not share. It then asks for confirmation.
    Without a terminal, the fields require --drop-fields, and the rest requires --force.

    Exit codes: 0 success. 3 no node is reachable. 4 there is no earlier code, or no consent to the plan. 5 outcome
    unknown: check `moot space show NAME`.

    Example: moot space rollback guestbook
    """
    checked_space(name)
    consent = Consent("Roll back?", digest, drop_fields=bool(drop_fields), keep_fields=drop_fields is False, force=force)
    plan = fetch_plan(cluster, "RollbackSpace", space=name)
    obtain_consent([plan], consent)
    answer = cluster.call(
        lambda client: client.admin("RollbackSpace", space=name, consent=plan.digest), call_timeout_ms=PLAN_TIMEOUT_MS
    )

    row = {**row_of(answer.space), "returns": answer.returns, "fields_dropped": list(answer.fields_dropped)}
    if_json(row | {"fields_reset": list(answer.fields_reset), "warnings": list(answer.warnings), "advice": answer.advice})
    say(styled(name, "bold") + f" runs {row['code_hash'][:12]} again (deployment {row['deployments']})")
    if answer.returns:
        say("documents that have the withdrawn code revert on their next use")
        say(f"to recover dropped values, once the code has their fields: {moot('space restore-fields', name)}", "dim")
    else:
        say(
            "documents that have the withdrawn code stay on it: going back would need a hook. Deploy a later version.", "yellow"
        )
