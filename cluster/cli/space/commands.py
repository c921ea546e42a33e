"""`moot space list`, `show`, `errors`: the deployed document types."""

from __future__ import annotations

import json
from typing import Annotated, Any

import typer
from rich.text import Text

from cluster.cli.cluster_calls import Cluster, run
from cluster.cli.output import command, if_json, out, print_failure, say, styled, suggest, table
from cluster.errors import ClusterError, InvalidName
from cluster.foundation.command_errors import Exit, WrongUsage
from cluster.foundation.humanize import counted, moment
from cluster.foundation.suggestions import moot
from cluster.ids import check_space
from cluster.tools.rpc.rows import row_of, rows_of
from cluster.tools.stubs.names import is_integer

SpaceName = Annotated[str, typer.Argument(help="Space name: chat in chat/lobby.", metavar="NAME")]


def checked_space(name: str) -> str:
    """Validate and return a space name. Raises CommandFailed."""
    try:
        check_space(name)
    except InvalidName as error:
        raise WrongUsage(error.message, state="nothing was sent", reason=error.reason) from None
    return name


@command
def list_(cluster: Cluster) -> None:
    """List the deployed document types.

    Exit codes: 0 success. 3 no node is reachable.

    Example: moot space list
    """
    rows = rows_of(cluster.ask("ListSpaces").spaces)
    if_json({"spaces": rows})
    if not rows:
        say("no space is deployed", hint="moot space deploy NAME FILE")
        return

    grid = table("space", "code", ">version", "deployed by", "=at (UTC)", ">bytes")
    for row in rows:
        grid.add(
            styled(row["space"], "bold"),
            row["code_hash"][:12],
            row["version"],
            row["deployed_by"],
            moment(row["deployed_at_ms"]),
            row["bundle_bytes"],
        )
    out.print(grid)


@command
def show(cluster: Cluster, name: SpaceName) -> None:
    """Show the versions, channels, visible fields and record types of a space.

    For each version, the command shows how many in-memory documents use it. Documents that are only on disk are not counted.
    They keep their current version until their next use.

    Exit codes: 0 success. 3 no node is reachable. 4 no such space.

    Example: moot space show chat
    """
    checked_space(name)
    answer, counts, failed = run(_fetch_space(cluster, name))
    schema = json.loads(answer.schema or b"{}")
    # A rollback deploys the same code a second time. Its documents are counted under the later deployment.
    versions = [_version_row(each, counts) for each in reversed(answer.timeline)][::-1]
    row = {**row_of(answer.space), "schema": schema, "versions": versions, "failed_upgrades": failed}
    if_json(row)

    heading = f"version {row['version']}, code {row['code_hash'][:12]}, {counted(row['bundle_bytes'], 'byte')}"
    say(styled(name, "bold") + f"  {heading}")
    _print_versions(name, versions, failed)
    if schema.get("description"):
        out.print(Text(schema["description"], style="dim"))

    grid = table("channel", "parameters", "answer")
    for channel, description in {"(create)": schema.get("construct", {}), **schema.get("channels", {})}.items():
        grid.add(styled(channel, "bold"), _parameters(description), _type(description.get("result", {})))
    out.print()
    out.print(grid)

    fields = {**schema.get("fields", {}), **schema.get("views", {})}
    if fields:
        seen = table("viewers see", "type", "who")
        for field, description in fields.items():
            who = description.get("visible") or ("per viewer" if description.get("perViewer") else "all viewers")
            seen.add(styled(field, "bold"), _type(description), "all viewers" if who == "public" else who)
        out.print()
        out.print(seen)
    if schema.get("$defs"):
        records = table("record", "fields")
        for record, description in schema["$defs"].items():
            if "properties" in description:
                records.add(styled(record, "bold"), _members(description))
            else:
                records.add(styled(record, "bold"), _type(description))
        out.print()
        out.print(records)

    for aggregate, measures in schema.get("aggregates", {}).items():
        say(f"\naggregate {aggregate}: {', '.join(measures)}", hint=moot("space aggregate", name, aggregate))
    for index, ordered_by in schema.get("indexes", {}).items():
        weights = schema.get("queries", {}).get(index, {}).get("weights", {})
        _print_index(name, index, ordered_by, schema.get("indexOptions", {}).get(index, {}), list(weights))
    for measure, scope in schema.get("scopedMeasures", {}).items():
        say(f"\nmeasure {measure}: for each {scope}", hint=moot("space aggregate", name, measure, f"{scope}=KEY"))
    for refusal, description in schema.get("refusals", {}).items():
        out.print(Text(f"refuses with {refusal}: {description['description']}", style="dim"))


def _print_index(space: str, index: str, ordered_by: list[str], options: dict[str, Any], searched: list[str]) -> None:
    """Print the fields and options of an index, and a command that queries it."""
    parts = [", ".join((*ordered_by, "key"))]
    conditions = []
    if scope := options.get("scope"):
        parts.append(f"for each {scope}")
        conditions.append(f"{scope}=KEY")
    if words := options.get("words"):
        parts.append(f"words in {', '.join(searched) or words}")
        conditions.append(f"{words}=WORDS")
    if options.get("ranked"):
        parts.append("best matches first")
    if tags := options.get("tags"):
        parts.append(f"tags in {tags}")
    say(f"\nindex {index}: {'; '.join(parts)}", hint=moot("space find", space, index, *conditions))


async def _fetch_space(cluster: Cluster, name: str) -> tuple[Any, dict[str, int], list[dict[str, Any]]]:
    """Return the space, the number of in-memory documents by code hash, and the documents whose upgrade failed.

    Documents are counted across all nodes that respond.
    """
    async with cluster.client() as client:
        answer: Any = await client.admin("GetSpace", space=name)
    answers = (await cluster.ask_all("GetSpace", space=name)).values()
    counts: dict[str, int] = {}
    failed: list[dict[str, Any]] = []
    for each in answers:
        if isinstance(each, ClusterError):
            continue
        for code in each.documents:
            counts[code.code_hash.hex()] = counts.get(code.code_hash.hex(), 0) + code.documents
        failed += rows_of(each.failed_upgrades)
    return answer, counts, sorted(failed, key=lambda row: str(row["document"]))


def plan_text(plan: Any) -> str:
    """Format the rollout plan of a deployment."""
    if plan.keys:
        return f"keys {','.join(plan.keys)}"
    parts = [f"prefix {plan.prefix}"] if plan.prefix else []
    percent = plan.percent if plan.HasField("percent") else 100
    if percent < 100:
        parts.append(f"percent {percent}")
    return ", ".join(parts) or "all"


def _version_row(deployment: Any, counts: dict[str, int]) -> dict[str, Any]:
    """Describe a deployment for --json, and remove its entry from `counts`."""
    documents = counts.pop(deployment.code_hash.hex(), 0)
    return row_of(deployment) | {"plan": plan_text(deployment.plan), "documents_in_memory": documents}


def _print_versions(name: str, versions: list[dict[str, Any]], failed: list[dict[str, Any]]) -> None:
    grid = table(">version", "code", "for", "=at (UTC)", ">documents in memory", "")
    for row in versions:
        note = "withdrawn" if row["withdrawn"] else ""
        grid.add(
            row["version"], row["code_hash"][:12], row["plan"], moment(row["deployed_at_ms"]), row["documents_in_memory"], note
        )
    out.print(grid)
    for failure in failed:
        out.print(Text(f"{failure['document']} kept its code {failure['code_hash'][:12]}: its upgrade failed", style="yellow"))
    if failed:
        suggest(f"why      {moot('space errors', name)}; again: {moot('space retry', name)}", "dim")


def _parameters(description: dict[str, Any]) -> str:
    return _members(description.get("parameters", {}))


def _members(described: dict[str, Any]) -> str:
    """Format the members of an object with their types, marking optional members with "?" and noting restricted visibility."""
    required = set(described.get("required", ()))
    parts = []
    for name, kind in described.get("properties", {}).items():
        who = f" ({kind['visible']})" if "visible" in kind else ""
        parts.append(f"{name}{'' if name in required else '?'}: {_type(kind)}{who}")
    return ", ".join(parts)


def _type(kind: dict[str, Any]) -> str:
    """Format a JSON Schema type compactly."""
    if "$ref" in kind:
        return str(kind["$ref"]).rpartition("/")[2]
    if "enum" in kind:
        return " | ".join(json.dumps(value, ensure_ascii=False) for value in kind["enum"])
    if is_integer(kind):
        return "integer"
    if "anyOf" in kind:
        return " | ".join(_type(each) for each in kind["anyOf"])

    name = kind.get("type", "any")
    if "prefixItems" in kind:
        return f"({', '.join(_type(each) for each in kind['prefixItems'])})"
    if name == "array" and isinstance(kind.get("items"), dict):
        return f"[{_type(kind['items'])}]"
    if name == "object" and isinstance(kind.get("additionalProperties"), dict):
        return f"{{string: {_type(kind['additionalProperties'])}}}"
    if isinstance(name, list):
        return " | ".join(name)
    return {"null": "nothing"}.get(name, str(name))


@command
def errors(
    cluster: Cluster,
    name: SpaceName,
    error_id: Annotated[str, typer.Option("--id", help="Error ID to look up.")] = "",
    limit: Annotated[int, typer.Option("--limit", help="Maximum number of errors, newest first.", min=1, max=1000)] = 20,
) -> Exit:
    """Show recent errors in a space's code, including commands that exceeded their budget, with the failing line.

    The command queries all nodes. Nodes lose these errors on restart, but `moot doc replay` can reproduce them. A node keeps
    up to 1,000 errors or 4 MB, of which each space has an equal share. Clients see only the error ID or the name of the
    exceeded limit.

    Exit codes: 0 success. 1 no node knows the given --id. 3 no node is reachable.

    Example: moot space errors guestbook --limit 1
    """
    checked_space(name)
    rows = _errors(cluster, name, error_id, limit)
    if_json({"errors": rows})
    if not rows:
        say(f"no node knows the error id {error_id}" if error_id else "nothing has failed since the nodes were started")
    for row in rows:
        heading = f"{row['document']} at {row['position']}, {row['channel'] or 'create'} by {row['sender']}"
        print_failure(row["error_id"], row["time_ms"], heading, row["traceback"])
    if len(rows) < limit:
        suggest(f"earlier failures: {moot('doc replay', f'{name}/KEY')}", "dim")
    return Exit.NO if error_id and not rows else Exit.DONE


def _errors(cluster: Cluster, name: str, error_id: str, limit: int) -> list[dict[str, Any]]:
    found: dict[str, dict[str, Any]] = {}
    for listed in cluster.answers("ListSpaceErrors", space=name, error_id=error_id, limit=limit):
        for each in listed.errors:
            found.setdefault(each.error_id, row_of(each))
    return sorted(found.values(), key=lambda row: -int(row["time_ms"]))[:limit]
