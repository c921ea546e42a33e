"""The `moot` command: its command groups, and the module that implements each command."""

from __future__ import annotations

import os
import signal
import sys
from types import FrameType
from typing import Annotated, Final

import typer

import cluster
from cluster.cli import standard_streams
from cluster.cli.lazy import Group, Listed, lazily
from cluster.cli.output import out
from cluster.cli.target_options import Authority, ContextName, NodeAddresses, NodeData, Target, TokenCommand, choose

EPILOG = (
    "Exit codes: 0 success; 1 negative result, such as a failed check; 2 invalid usage, file or configuration; 3 no"
    " node is reachable; 4 rejected, nothing changed; 5 outcome unknown; 6 a node needs operator intervention; 130"
    " interrupted. Commands accept --json."
)

LOCAL: Final = "Local cluster"
COMMANDS: Final[dict[str, Listed | Group]] = {
    "demo": Listed(
        "demo", "Start here", "Start a cluster, kill leaders while a client writes, and verify that no write is lost."
    ),
    "play": Listed(
        "play", "Start here", "Run a multi-user browser demo (chat, editor, cards) in which you can kill the leader."
    ),
    "new": Listed("new", "Documents", "Create a project with a working document type."),
    "dev": Listed("dev", "Documents", "Run a document type in a local development server with live reload."),
    "deploy": Listed("deploy", "Documents", "Build a project, and deploy its documents and pages."),
    "testkit": Listed("testkit", "Documents", "Run the simulator as a backend for document tests written in other languages."),
    "wasm": Group(
        "Documents",
        "Create, build and validate WebAssembly document types.",
        {"new": "new", "wasm": "build check"},
        defaults={"new": {"lang": "c"}},  # users also look for `moot new` here
    ),
    "space": Group(
        "Documents",
        "Deploy and manage document types.",
        {
            "space": "list show errors",
            "space_aggregate": "aggregate find",
            "space_feed": "feed",
            "space_deploy": "deploy rollback retry",
            "space_editions": "check",
            "space_restore": "restore",
            "space_restore_code": "restore-code",
            "space_restore_fields": "restore-fields",
            "space_explain": "explain",
            "space_schema": "schema",
            "space_transfer": "export import",
            "space_fork": "fork",
            "space_usage": "usage fund",
            "space_settings": "settings",
            "space_delete": "delete",
        },
    ),
    "worker": Listed("worker", "Documents", "Run a project's worker functions, which answer asks from documents."),
    "doc": Group(
        "Documents",
        "Create, update, read, watch, inspect and repair documents.",
        {
            "doc": "create send read blob watch list delete",
            "doc_history": "inspect log replay",
            "doc_past": "show diff why audit",
            "doc_fork": "fork",
            "doc_repair": "repair thaw",
            "doc_erase": "erase",
            "doc_divergences": "divergences",
            "doc_links": "links",
            "doc_flows": "flows",
            "doc_answer": "answer",
        },
    ),
    "up": Listed("local_commands", LOCAL, "Start a local cluster and deploy the example document types."),
    "down": Listed("local_commands", LOCAL, "Stop all nodes of the local cluster."),
    "kill": Listed("local_commands", LOCAL, "Kill a node (SIGKILL) to simulate a crash."),
    "pause": Listed(
        "local_commands",
        LOCAL,
        "Pause a node (SIGSTOP) to simulate a hang: its connections stay open, but it does not respond.",
    ),
    "restart": Listed("local_commands", LOCAL, "Restart a running node, start a stopped node, or resume a paused node."),
    "status": Listed("status", "Any cluster", "Show the health of a cluster, with a suggested action for each problem."),
    "top": Listed("top", "Any cluster", "Show the current load by node, shard, document, user, handler and worker."),
    "dashboard": Listed(
        "dashboard", "Any cluster", "Serve a web dashboard of a cluster's problems, nodes, shards, rates and documents."
    ),
    "nodes": Listed(
        "status", "Any cluster", "List the nodes with their state, address, leader and replica counts, versions and labels."
    ),
    "where": Listed("status", "Any cluster", "Show the shard, leader and replicas of a document, whether or not it exists."),
    "shards": Group(
        "Any cluster",
        "Show, move, split and repair shards.",
        {
            "shards": "list show transfer isolate",
            "shards_move": "move",
            "shards_split": "split",
            "shards_recover": "recover",
            "shards_placement": "why freeze thaw",
            "shards_time": "time",
        },
        groups={
            "retired": Group(
                "",
                "List, keep or give up the data of replicas that have left service.",
                {"shards_retired": "list keep give-up"},
            )
        },
    ),
    "node": Group(
        "Operating",
        "Start, invite, drain, decommission or fence a node.",
        {
            "node": "start",
            "node_invite": "invite",
            "node_maintenance": "maintenance",
            "node_drain": "drain decommission",
            "node_distrust": "distrust",
            "node_upgrade": "finish-upgrade",
        },
    ),
    "backup": Group(
        "Operating",
        "List and verify archives (continuous backups), and restore a cluster from one.",
        {"backup": "list verify restore release"},
        details="Nodes with the `archive` setting back up continuously. `moot status` shows how far the archive lags behind.",
    ),
    "config": Group("Operating", "Show a node's configuration.", {"config": "show"}),
    "secrets": Group(
        "Operating",
        "Create, inspect and rotate the secrets of a secure cluster.",
        {"secrets": "create router status rotate"},
    ),
    "support": Group("Operating", "Collect diagnostics for a bug report.", {"support": "bundle"}),
    "bench": Group(
        "Operating",
        "Measure throughput, latency, CPU and recovery of a local cluster.",
        {
            "bench": "send flood runaways strangers watch recover failover gossip idle aggregate query grow "
            "links services crowd tally http views steps wasm",
            "bench_peers": "peers",
            "bench_transfer": "transfer",
            "bench_rooms": "rooms",
            "bench_scale": "scale",
        },
    ),
    "chaos": Group(
        "Operating",
        "Test clusters under injected faults, in simulation or with real processes.",
        {
            "chaos": "sim shrink mutants",
            "chaos_gossip": "gossip",
            "chaos_privacy": "privacy",
            "chaos_days": "days",
            "chaos_live": "live",
            "chaos_history": "history",
            "chaos_disks": "disks",
            "chaos_routers": "routers",
            "chaos_soak": "soak",
            "chaos_drill": "drill",
        },
    ),
    "authority": Group(
        "Access", "Manage the identity providers (authorities) that a secure cluster trusts.", {"authority": "add remove"}
    ),
    "token": Group("Access", "Create and revoke authentication tokens.", {"token": "create revoke"}),
    "access": Group("Access", "Manage user roles in a secure cluster.", {"access": "grant revoke list changes"}),
    "context": Group("Access", "Manage named cluster connections (contexts).", {"context": "add use list remove"}),
}
"""The commands in help order. A test checks each summary against the command's own help."""

OTHER_NAMES: Final = {"archive": "backup", "restore": "backup restore"}
"""Aliases for users who come from other systems or search by the name of the setting."""

app = typer.Typer(
    name="moot",
    cls=lazily(COMMANDS, OTHER_NAMES),
    no_args_is_help=True,
    rich_markup_mode="rich",
    pretty_exceptions_enable=False,
    epilog=EPILOG,
    context_settings={"help_option_names": ["-h", "--help"]},
)


def _print_version(wanted: bool) -> None:
    if wanted:
        out.print(f"moot {cluster.__version__}")
        raise typer.Exit


@app.callback()
def root(
    version: Annotated[
        bool, typer.Option("--version", help="Print the version.", callback=_print_version, is_eager=True)
    ] = False,
    context: ContextName = "",
    node_data: NodeData = "",
    address: NodeAddresses = None,
    ca: Authority = "",
    token_command: TokenCommand = "",
) -> None:
    """Run, inspect and repair Moot clusters, and develop document types for them.

    To get started, run `moot demo`. Then start a cluster with `moot up`, and try `moot status` and `moot kill 1` in another
    terminal.
    """
    choose(Target(context, node_data, ca, token_command, tuple(address or ())))


def main() -> None:
    """Entry point of the installed command.

    SIGTERM and a terminal hangup are handled like Ctrl-C, so that a command always stops the processes that it started.
    """
    _keep_assertions()
    standard_streams.prepare()
    os.environ.setdefault("GRPC_VERBOSITY", "ERROR")  # gRPC logs every failed handshake to stderr
    signal.signal(signal.SIGTERM, _interrupt)
    standard_streams.end_with_terminal()
    app()


def _keep_assertions() -> None:
    """Re-execute without PYTHONOPTIMIZE if it is set.

    Nodes check their invariants with assertions. Also, the message of a refusal can be a docstring, so replicas with and
    without docstrings would diverge.
    """
    if os.environ.pop("PYTHONOPTIMIZE", "") and sys.flags.optimize:
        os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])


def _interrupt(number: int, _: FrameType | None) -> None:
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:  # shells ignore SIGINT in background jobs
        signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.raise_signal(signal.SIGINT)


if __name__ == "__main__":
    main()
