"""Resolves the cluster that a command targets, and its credentials.

The first of these that is present selects the cluster:

    --node-data DIR            a node on this machine: the command acts as that node
    --context NAME             a saved context or a context file; --address selects some of its nodes
    --address host:port        a node; repeatable, or comma-separated in MOOT_ADDRESS
    --data DIR                 the directory of a local cluster; also MOOT_CLUSTER
    MOOT_CONTEXT               same as --context
    .moot                      a local cluster in the working directory
    moot context use NAME      the default context

With this order, a command run next to a local cluster cannot reach another cluster by accident.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from cluster.cli.target_options import DEFAULT_FOLDER, Target
from cluster.client.context_file import Context, check_address
from cluster.client.contexts import Contexts
from cluster.client.credentials import Token, certificate_of, from_command
from cluster.errors import ConfigurationInvalid
from cluster.foundation.command_errors import Unreachable, WrongUsage
from cluster.tools.local.connections import NamedCluster, access_to_local, access_to_node, by_name, principal_of


def resolve_cluster(target: Target) -> NamedCluster:
    """Return the cluster that the options select. Raises CommandFailed."""
    listed = [part.strip() for each in target.address for part in each.split(",") if part.strip()]
    for address in listed:
        try:
            check_address(address)
        except ConfigurationInvalid as error:
            raise WrongUsage(error.message, state="nothing was tried") from None

    if target.node_data:
        return access_to_node(Path(os.path.expanduser(target.node_data)), listed, target.ca)
    variable = os.environ.get("MOOT_CONTEXT", "") if listed or target.folder == DEFAULT_FOLDER else ""
    if target.context or variable:
        return _access_from_context(Contexts.of_user(os.environ).find(target.context or variable), listed, target.ca)
    if listed:
        return _access_from_options(listed, target)
    return _access_by_default(target)


def _access_by_default(target: Target) -> NamedCluster:
    """Return the local cluster, or else the default context."""
    from cluster.tools.local.local_cluster import LocalCluster, NoCluster

    saved = Contexts.of_user(os.environ)
    try:
        return access_to_local(LocalCluster.open(target.folder))
    except NoCluster as error:
        if target.folder == DEFAULT_FOLDER and saved.used:
            return _access_from_context(saved.load(saved.used), (), target.ca)
        raise Unreachable(error.message, f"{error.next_step}; or a node: --address host:port") from None


def _access_from_context(context: Context, listed: Sequence[str], ca: str) -> NamedCluster:
    if not context.secure:
        return NamedCluster(
            listed or context.addresses, lambda who: {"principal": who or context.principal or principal_of("")}
        )
    token = from_command(context.token_command) if context.token_command else context.token
    trusted = certificate_of(ca) if ca else context.ca
    return NamedCluster(listed or context.addresses, _by_token(token, trusted))


def _access_from_options(listed: Sequence[str], target: Target) -> NamedCluster:
    if not target.token_command:
        if target.ca:
            raise WrongUsage("--ca is for a secure cluster, which also requires a token", next_step="add --token-command")
        return NamedCluster(listed, by_name)
    return NamedCluster(listed, _by_token(from_command(target.token_command), certificate_of(target.ca) if target.ca else ""))


def _by_token(token: Token, ca: str) -> Callable[[str], Mapping[str, Any]]:
    def proof(who: str) -> Mapping[str, Any]:
        if who:
            raise WrongUsage(
                "cannot specify a principal together with a token, because the token determines the principal",
                state="nothing was sent",
                next_step="omit --as and unset MOOT_PRINCIPAL",
            )
        return {"token": token, "ca": ca}

    return proof
