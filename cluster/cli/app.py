"""The command `moot`: its groups, and which module of this package has each command."""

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
    "Exit codes: 0 done or yes; 1 the answer is no; 2 wrong command line, file or configuration; 3 no node answers; "
    "4 refused, nothing changed; 5 outcome unknown; 6 a node cannot go on; 130 interrupted. Commands take --json."
)

LOCAL: Final = "A cluster on this machine"
COMMANDS: Final[dict[str, Listed | Group]] = {
    "demo": Listed(
        "demo", "Start here", "Start a cluster, kill leaders while a client writes, and check that nothing is lost."
    ),
    "play": Listed(
        "play", "Start here", "Chat, write and play cards in several browsers, and kill the node that leads it all."
    ),
    "new": Listed("new", "Documents", "Make a new project with a document type that works."),
    "dev": Listed("dev", "Documents", "Try a document type in a browser while you write it."),
    "testkit": Listed("testkit", "Documents", "Answer the tests of a document that are not in Python."),
    "wasm": Group(
        "Documents",
        "Begin, build and check documents in WebAssembly.",
        {"new": "new", "wasm": "build check"},
        defaults={"new": {"lang": "c"}},  # people look for `moot new` here, too
    ),
    "space": Group(
        "Documents",
        "Deploy and show document types.",
        {
            "space": "list show errors",
            "space_aggregate": "aggregate find",
            "space_feed": "feed",
            "space_deploy": "deploy rollback retry",
            "space_restore_fields": "restore-fields",
            "space_explain": "explain",
            "space_schema": "schema",
            "space_fork": "fork",
            "space_usage": "usage fund",
            "space_settings": "settings",
        },
    ),
    "worker": Listed("worker", "Documents", "Run the functions of a project that answer what documents ask."),
    "doc": Group(
        "Documents",
        "Create, change, read, watch, inspect and repair documents.",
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
    "up": Listed("local_commands", LOCAL, "Start a cluster on this machine, with the example document types."),
    "down": Listed("local_commands", LOCAL, "Stop all nodes of the cluster on this machine."),
    "kill": Listed("local_commands", LOCAL, "Kill a node (SIGKILL), as a crash would."),
    "pause": Listed("local_commands", LOCAL, "Make a node hang (SIGSTOP): its connections stay open and it does not answer."),
    "restart": Listed("local_commands", LOCAL, "Restart a node, or start it if it is stopped, or resume it if it is paused."),
    "status": Listed("status", "Any cluster", "Show whether a cluster is healthy, and what to do about problems."),
    "top": Listed("top", "Any cluster", "Show what is busy now: nodes, shards, documents, users, handlers and workers."),
    "dashboard": Listed(
        "dashboard", "Any cluster", "Show a cluster in a browser: its problems, nodes, shards, rates and documents."
    ),
    "nodes": Listed(
        "status", "Any cluster", "List the nodes: state, address, number of leaders and replicas, release, Python, labels."
    ),
    "where": Listed("status", "Any cluster", "Show where a document is, or would be: its shard, the leader, and the replicas."),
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
    ),
    "node": Group(
        "Operating",
        "Run a node, invite one, drain it for maintenance, remove it, or shut it out.",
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
        "Show and check the archive of a cluster, and restore a lost cluster from it.",
        {"backup": "list verify restore release"},
        details="Nodes back up all the time, if they have the setting `archive`. `moot status` says what only the cluster has.",
    ),
    "config": Group("Operating", "Show a node's configuration.", {"config": "show"}),
    "secrets": Group(
        "Operating",
        "Make or replace the secrets of a secure cluster, and see which a node has.",
        {"secrets": "create status rotate"},
    ),
    "support": Group("Operating", "Collect what a bug report needs.", {"support": "bundle"}),
    "bench": Group(
        "Operating",
        "Measure throughput, latency, CPU and recovery of a local cluster.",
        {
            "bench": "send flood runaways strangers watch recover failover gossip idle aggregate query grow "
            "links services crowd tally http views steps wasm",
            "bench_peers": "peers",
        },
    ),
    "chaos": Group(
        "Operating",
        "Test clusters under faults: simulated, or with real processes.",
        {
            "chaos": "sim shrink mutants",
            "chaos_gossip": "gossip",
            "chaos_privacy": "privacy",
            "chaos_days": "days",
            "chaos_live": "live",
            "chaos_disks": "disks",
            "chaos_drill": "drill",
        },
    ),
    "authority": Group("Access", "Manage who vouches for the users of a secure cluster.", {"authority": "add remove"}),
    "token": Group("Access", "Make and revoke tokens, by which users prove who they are.", {"token": "create revoke"}),
    "access": Group("Access", "Show and change who may do what in a secure cluster.", {"access": "grant revoke list changes"}),
    "context": Group("Access", "Save the clusters that you use under names.", {"context": "add use list remove"}),
}
"""The commands in the order of the help. A test compares the summaries with the help of each command."""

OTHER_NAMES: Final = {"archive": "backup", "restore": "backup restore"}
"""What people look for who know other systems, or the name of the setting."""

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
    """Run, inspect and repair a cluster of Moot, and write document types for it.

    Start with moot demo. Then start a cluster with moot up, and try moot status and moot kill 1 in another terminal.
    """
    choose(Target(context, node_data, ca, token_command, tuple(address or ())))


def main() -> None:
    """Entry point of the installed command.

    SIGTERM and a closed terminal end a command as Ctrl-C does, so that a command stops the processes that it started.
    """
    _keep_assertions()
    standard_streams.prepare()
    os.environ.setdefault("GRPC_VERBOSITY", "ERROR")  # gRPC writes a line to stderr for each handshake that fails
    signal.signal(signal.SIGTERM, _interrupt)
    standard_streams.end_with_terminal()
    app()


def _keep_assertions() -> None:
    """Begin again without PYTHONOPTIMIZE, if it is set.

    Nodes check themselves with assertions. And the text of a refusal may be a docstring: replicas with and without docstrings
    would get different states.
    """
    if os.environ.pop("PYTHONOPTIMIZE", "") and sys.flags.optimize:
        os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])


def _interrupt(number: int, _: FrameType | None) -> None:
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:  # a shell sets this for commands that it starts in the background
        signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.raise_signal(signal.SIGINT)


if __name__ == "__main__":
    main()
