"""`moot bench`: measures the speed and the cost of a local cluster. The benchmarks are in chaos/bench/."""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Annotated, Any, Concatenate, Final, ParamSpec, TypeVar

import typer

from cluster.cli.output import command, err, if_json, out, progress, say, styled, table
from cluster.cli.reach import run
from cluster.command_errors import CommandFailed, Exit, WrongUsage
from cluster.config import SHARDS_MAX
from cluster.overview.words import counted

P = ParamSpec("P")
T = TypeVar("T")

WAYS: Final = ("session", "session_tls", "unary", "unary_tls", "calls", "echo", "etcd")
"""How `moot bench send` sends, in the order in which it shows the results."""

Nodes = Annotated[int, typer.Option("--nodes", help="Nodes of the cluster.", min=1, max=7)]
Seconds = Annotated[float, typer.Option("--seconds", help="Length of each measurement.", min=0.2)]
Seed = Annotated[int | None, typer.Option("--seed", help="Seed of the random moments.")]
InFolder = Annotated[
    Path | None,
    typer.Option(
        "--folder",
        help="Folder for the data, on the disk to measure. Default: a temporary directory.",
        exists=True,
        file_okay=False,
        writable=True,
    ),
]


@command
def send(
    nodes: Nodes = 3,
    shards: Annotated[int, typer.Option("--shards", help="Shards. etcd is one Raft group.", min=1, max=SHARDS_MAX)] = 1,
    seconds: Seconds = 10.0,
    levels: Annotated[str, typer.Option("--levels", help="Messages in flight, comma-separated.")] = "1,256,1000",
    repeat: Annotated[int, typer.Option("--repeat", help="Runs of each level; medians are shown.", min=1)] = 3,
    documents: Annotated[int, typer.Option("--documents", help="Documents to spread over. etcd gets one key.", min=1)] = 1,
    unary: Annotated[
        bool, typer.Option("--unary/--no-unary", help="Also send each message with a unary call of its own.")
    ] = True,
    against: Annotated[str, typer.Option("--against", help="etcd: measure it too, in turn, and show the ratio.")] = "",
    tls: Annotated[
        bool, typer.Option("--tls", help="Measure a secure cluster too, in turn, and show the ratio of the CPU time.")
    ] = False,
    folder: InFolder = None,
) -> None:
    """Measure the rate and latency of acknowledged messages, and the CPU time for each.

    fsync is on, and messages have 100 bytes. `session` is the pipelined stream, which sends batches; `unary` is one call for
    each message, from the Python client. h2load sends to etcd through its gRPC API, and the same way to Moot (`calls`) and to
    a bare server of grpc.aio (`echo`), which does nothing else. Debian packages: etcd-server, nghttp2-client.

    Exit codes: 0 measured. 1 a run failed. 2 wrong command line, or a program is missing.

    Example: moot bench send --seconds 5 --levels 1,256 --against etcd
    """
    if against not in ("", "etcd"):
        raise WrongUsage(f"--against knows etcd, not {against!r}")
    wanted = _levels(levels)
    from chaos.bench.send import bench_send

    found = measured(
        bench_send,
        folder,
        nodes=nodes,
        shards=shards,
        seconds=seconds,
        levels=wanted,
        repeat=repeat,
        documents=documents,
        unary=unary,
        etcd=against == "etcd",
        tls=tls,
    )
    _show_send(found)


def _levels(text: str) -> tuple[int, ...]:
    """The value of --levels. Raises WrongUsage."""
    wanted = tuple(int(part) for part in text.split(",") if part.strip().isdecimal() and int(part))
    if not wanted or len(wanted) != len(text.split(",")):
        raise WrongUsage(f"--levels {text!r} is not a list of numbers")
    return wanted


def measured(
    bench: Callable[Concatenate[Path, Callable[[str], None], P], Coroutine[Any, Any, T]],
    folder: Path | None,
    *arguments: P.args,
    **options: P.kwargs,
) -> T:
    """Run a benchmark in a new folder below this one. With --json, print its result. Raises CommandFailed for the failures that
    benchmarks expect.
    """
    from chaos.bench.h2load import ToolMissing
    from chaos.bench.measuring import RunFailed
    from chaos.live.processes import NotReached

    try:
        with tempfile.TemporaryDirectory(prefix="moot-bench-", dir=folder) as below:
            found = run(bench(Path(below).absolute(), _tell, *arguments, **options))
    except ToolMissing as error:
        raise WrongUsage(str(error), state="nothing was measured", reason="PROGRAM_MISSING") from None
    except (RunFailed, NotReached) as error:
        raise CommandFailed(str(error), state="nothing is left running", reason="RUN_FAILED") from None
    if_json(found)
    return found


def _tell(text: str) -> None:
    err.print(text, style="dim")


def _show_send(found: dict[str, Any]) -> None:
    with_etcd = any("etcd" in level for level in found["levels"])
    with_tls = any("session_tls" in level for level in found["levels"])
    columns = (">in flight", "by", ">acked/s", ">p50 ms", ">p99 ms", ">CPU us/msg", ">client", ">nodes")
    shown = table(*columns, *((">x etcd",) if with_etcd else ()), *((">x plain",) if with_tls else ()))
    for level in found["levels"]:
        for name in [name for name in WAYS if name in level]:
            values = level[name]
            ratio, cpu_ratio = (values.get(which) for which in ("ratio", "cpu_ratio"))
            shown.add(
                level["in_flight"],
                name.replace("_", " "),
                f"{values['acked_per_s']:,}",
                f"{values['p50_ms']:.2f}",
                f"{values['p99_ms']:.2f}",
                *_cpu_cells(values),
                *(("" if ratio is None else styled(f"{ratio:.2f}", "green" if ratio >= 1 else "yellow"),) if with_etcd else ()),
                *(("" if cpu_ratio is None else f"{cpu_ratio:.2f}",) if with_tls else ()),
            )
    out.print(shown)
    etcd = f", etcd {found['etcd_version']}" if with_etcd else ""
    say(
        f"\n{counted(found['nodes'], 'node')}, fsync on, {found['payload_bytes']} B to "
        f"{counted(found['documents'], 'document')}, medians of "
        f"{found['repeat']} x {found['seconds']:g} s, {counted(found['cores'], 'core')} "
        f"{found['machine']}, Python {found['python']}{etcd}",
        "dim",
    )


def _cpu_cells(values: dict[str, Any]) -> tuple[str, str, str]:
    """The CPU time for a message: of all processes, of the client, and of each node."""
    if "cpu_us_per_message" not in values:  # h2load has sent, and only the servers were measured
        servers = values.get("servers_cpu_us_per_message")
        return "", "", "" if servers is None else f"{servers:.0f}"
    cpu = {name: f"{value:.0f}" for name, value in values["cpu_us_per_message"].items()}
    return f"{values['cpu_us_per_message_all']:.0f}", cpu.pop("client"), " ".join(cpu.values())


@command
def flood(
    others: Annotated[int, typer.Option("--others", help="Principals beside the one that floods.", min=1, max=500)] = 8,
    limit: Annotated[
        int,
        typer.Option(
            "--limit",
            help="principal_operations_per_second. Default: a third of what a flood gets alone.",
            min=0,
            show_default=False,
        ),
    ] = 0,
    seconds: Seconds = 3.0,
    repeat: Annotated[int, typer.Option("--repeat", help="Runs of each kind, in turn; medians are shown.", min=1)] = 3,
    folder: InFolder = None,
) -> Exit:
    """Measure what others keep of a node while one principal sends as much as it can.

    It also finds a limit for your machine, which keeps a flood from taking more than a third.

    Exit codes: 0 measured, and the others keep at least half. 1 they keep less, or a run failed. 2 wrong command line.

    Example: moot bench flood --seconds 2
    """
    from chaos.bench.flood import bench_flood

    found = measured(bench_flood, folder, others=others, seconds=seconds, repeat=repeat, limit=limit)
    kept = found["kept_percent"]
    shown = table("the others", ">acked/s", ">they keep", ">the flood gets")
    shown.add("alone", f"{found['others_per_s']['alone']:,}", "", "")
    for name, text in (("limited", "beside a flood"), ("unlimited", "beside a flood without limits")):
        rates = f"{found['others_per_s'][name]:,}", f"{kept[name]} %", f"{found['flood_per_s'][name]:,}/s"
        shown.add(text, *rates)
    out.print(shown)
    say(f"\nprincipal_operations_per_second = {found['limit']}")
    return Exit.DONE if kept["limited"] >= 50 else Exit.NO


@command
def runaways(
    count: Annotated[int, typer.Option("--count", help="How many of the runaways to run.", min=1, max=50)] = 50,
    folder: InFolder = None,
) -> Exit:
    """Measure how long a document waits while handlers, views and policies on its shard run away.

    Three nodes run with the default limits, and charge no steps, so only their guard ends a runaway.

    Exit codes: 0 the longest wait was at most 2 s. 1 it was longer, a node ended, or a shard halted. 2 wrong command line.

    Example: moot bench runaways --count 10
    """
    from chaos.bench.runaways import bench_runaways

    found = measured(bench_runaways, folder, count=count)
    shown = table("runaway", "in", "ended", ">the neighbour waited")
    for row in found["runaways"]:
        shown.add(row["name"], row["place"], row["ended"], f"{row['wait_ms']:,} ms")
    out.print(shown)
    say(f"\nlongest wait of the neighbour: {found['longest_wait_ms']:,} ms")
    return Exit.DONE if found["longest_wait_ms"] <= 2_000 else Exit.NO


@command
def strangers(
    connections: Annotated[int, typer.Option("--connections", help="Connections of strangers.", min=1, max=1_000)] = 10,
    seconds: Seconds = 5.0,
    folder: InFolder = None,
) -> Exit:
    """Measure what callers without an account cost a node, and whether visitors beside them get their answers.

    The strangers begin requests of one kind after the other, and finish none or read no answers. The visitors come from the
    same address.

    Exit codes: 0 the node grew by at most 32 MiB, and each visitor had an answer. 1 not so, or a run failed.

    Example: moot bench strangers --connections 10
    """
    from chaos.bench.strangers import GROWTH_MIB_MAX, bench_strangers

    found = measured(bench_strangers, folder, connections=connections, seconds=seconds)
    kinds = found["kinds"]
    shown = table(
        "left unfinished", ">begun", ">node grew by MiB", ">visits", ">longest ms", ">unanswered", "the first of them"
    )
    for name, row in kinds.items():
        figures = (f"{row[each]:,}" for each in ("begun", "mib", "visits", "longest_ms", "unanswered"))
        shown.add(name, *figures, row["first_unanswered"])
    out.print(shown)
    is_fine = all(row["mib"] <= GROWTH_MIB_MAX and not row["unanswered"] for row in kinds.values())
    return Exit.DONE if is_fine else Exit.NO


@command
def watch(
    viewers: Annotated[int, typer.Option("--viewers", help="Pages, each with its own WebSocket.", min=1, max=15_000)] = 1_000,
    documents: Annotated[int, typer.Option("--documents", help="Documents that they share.", min=1)] = 1,
    rate: Annotated[int, typer.Option("--rate", help="Deltas a second, for all pages together.", min=1)] = 10_000,
    nodes: Nodes = 1,
    seconds: Seconds = 10.0,
    repeat: Annotated[int, typer.Option("--repeat", help="Runs, each with a new cluster; medians are shown.", min=1)] = 3,
    stuck: Annotated[
        int, typer.Option("--stuck", help="Further pages that never read. They add a minute; 0 for none.", min=0, max=1_000)
    ] = 100,
    away: Annotated[bool, typer.Option("--away", help="Open no page at the node that leads the documents.")] = False,
    folder: InFolder = None,
) -> None:
    """Measure what pages cost that watch documents while these change.

    A delta is one change for one page. Its time goes from the call that sends the change to the page's socket. On a busy
    machine much of it is spent waiting for a processor, so it is shown without that too. Pages that never read get large
    changes, and ask for more all the time.

    Exit codes: 0 measured. 1 a run failed. 2 wrong command line.

    Example: moot bench watch --viewers 1000 --rate 10000
    """
    from chaos.bench.watch import bench_watch

    if away and nodes == 1:
        raise WrongUsage("--away needs a second node: add --nodes 3")
    found = measured(
        bench_watch,
        folder,
        viewers=viewers,
        documents=documents,
        deltas_per_s=rate,
        nodes=nodes,
        seconds=seconds,
        repeat=repeat,
        stuck=stuck,
        away=away,
    )
    cost = f"{found['node_cpu_us_per_delta']:8.1f} µs of CPU of {counted(nodes, 'node')}"
    say(f"{cost} for a delta, at {found['deltas_per_s']:,} a second")
    say(f"{found['leader_cpu_us_per_change']:8,} µs of CPU of the leader for a change")
    say(f"{found['p50_ms']:8.1f} ms from the sender to the page (median); {found['p99_ms']:.1f} ms for 99 %")
    waited = max(percent for name, percent in found["waited_percent"].items() if name != "client")
    say(f"{found['own_p50_ms']:8.1f} ms without the node's wait for a processor; {found['own_p99_ms']:.1f} ms for 99 %")
    say(f"{waited:8} % of the time a node waited for a processor, because other programs had it")
    say(f"{found['viewer_bytes'] / 1024:8.1f} KiB of memory for a page")
    if stuck:
        lived = f"ended after {found['stuck_ended_s']:.0f} s" if found["stuck_ended_s"] >= 0 else "not ended"
        say(f"{found['stuck_bytes'] / 1024:8.1f} KiB for a page that never reads, at most; {lived}")


@command
def recover(
    messages: Annotated[int, typer.Option("--messages", help="Messages to replay.", min=1)] = 100_000,
    nodes: Nodes = 3,
    folder: InFolder = None,
) -> None:
    """Measure how fast nodes recover from their logs.

    It sends messages to one document with checkpoints off, kills all nodes at once, and starts them again.

    Exit codes: 0 measured, and everything came back. 1 it did not.

    Example: moot bench recover --messages 20000
    """
    from chaos.bench.recover import bench_recover

    found = measured(bench_recover, folder, messages=messages, nodes=nodes)
    sent = f"{counted(found['messages'], 'message')} to one document, sent at {found['sent_per_s']:,}/s"
    say(f"{sent}; {counted(nodes, 'node')} killed at once")
    say(f"{found['restart_to_gateway_s']:8.2f} s from start to the first answer of a gateway")
    say(f"{found['restart_to_read_s']:8.2f} s from start to a linearizable read of the last state")
    say(f"{found['restart_to_all_replicas_s']:8.2f} s until all replicas had it")
    say(f"{found['replayed_per_s']:8,} commands replayed for each second in between")


@command
def failover(
    kills: Annotated[int, typer.Option("--kills", help="How often each kind is done.", min=1)] = 20,
    kinds: Annotated[str, typer.Option("--kinds", help="What happens to the leader, comma-separated.")] = "kill,pause,transfer",
    against: Annotated[str, typer.Option("--against", help="etcd: measure it too, and show the ratio.")] = "",
    seed: Seed = None,
    folder: InFolder = None,
) -> None:
    """Measure how long writes are not acknowledged after a leader is lost.

    The leader is killed (kill -9), paused, or transfers its leadership. Writes go at a fixed rate to the two nodes that do not
    lead; each is sent once and does not wait for earlier ones. fsync is on. At the end every acknowledged write must be there.

    Exit codes: 0 measured, nothing lost. 1 a run failed. 2 wrong command line, or a program is missing.

    Example: moot bench failover --kills 5 --kinds kill --against etcd
    """
    from chaos.bench.failover import KINDS, bench_failover

    wanted = tuple(kinds.split(","))
    if against not in ("", "etcd") or not set(wanted) <= set(KINDS):
        why = f"--against knows etcd, --kinds knows {', '.join(KINDS)}"
        raise WrongUsage(why)
    found = measured(bench_failover, folder, kills=kills, kinds=wanted, etcd=against == "etcd", seed=seed)
    shown = table("the leader", "of", ">median ms", ">longest ms", ">shortest ms")
    for kind, systems in found["kinds"].items():
        for name in [name for name in ("moot", "etcd") if name in systems]:
            values = systems[name]
            shown.add(kind, name, *(f"{values[which]:,.0f}" for which in ("p50_ms", "max_ms", "min_ms")))
    out.print(shown)


@command
def gossip(
    rounds: Annotated[int, typer.Option("--rounds", help="How often a member is killed.", min=1)] = 10,
    against: Annotated[str, typer.Option("--against", help="serf: measure it too, and show the ratio.")] = "",
    seed: Seed = None,
    folder: InFolder = None,
) -> None:
    """Measure how soon the other nodes notice that a node was killed (kill -9).

    The time ends when both of them believe that it is dead. serf runs as three agents with its defaults for a local network
    (Debian package: serf).

    Exit codes: 0 measured. 1 a run failed. 2 wrong command line, or a program is missing.

    Example: moot bench gossip --rounds 5 --against serf
    """
    from chaos.bench.gossip import bench_gossip

    if against not in ("", "serf"):
        raise WrongUsage(f"--against knows serf, not {against!r}")
    found = measured(bench_gossip, folder, rounds=rounds, serf=against == "serf", seed=seed)
    shown = table("held dead by both others", ">median ms", ">longest ms", ">shortest ms")
    for name in [name for name in ("moot", "serf") if name in found]:
        shown.add(name, *(f"{found[name][which]:,.0f}" for which in ("p50_ms", "max_ms", "min_ms")))
    out.print(shown)


@command
def idle(
    groups: Annotated[int, typer.Option("--groups", help="Raft groups of documents.", min=1, max=SHARDS_MAX)] = 10_000,
    nodes: Nodes = 3,
    seconds: Seconds = 30.0,
    wakes: Annotated[
        int, typer.Option("--wakes", help="How many sleeping groups to use once afterwards.", min=0, max=1000)
    ] = 5,
    folder: InFolder = None,
) -> None:
    """Measure the CPU and memory that unused Raft groups cost.

    A cluster with only three groups is measured first, in the same way, to show the cost of the nodes themselves.

    Exit codes: 0 measured. 1 groups stayed without a leader, or a node ended.

    Example: moot bench idle --groups 1000 --seconds 10
    """
    from chaos.bench.idle import bench_idle

    found = measured(bench_idle, folder, groups=groups, nodes=nodes, seconds=seconds, wakes=wakes)
    shown = table("node", ">replicas", ">CPU % of a core", ">with few groups", ">bytes/group", ">memory MiB")
    for name, percent in found["cpu_percent"].items():
        few, memory = found["cpu_percent_baseline"][name], found["rss_bytes"][name] / (1 << 20)
        replicas, size = f"{found['replicas'][name]:,}", f"{found['bytes_per_group'][name]:,}"
        shown.add(name, replicas, f"{percent:.2f}", f"{few:.2f}", size, f"{memory:.0f}")
    out.print(shown)
    say(f"{found['start_s']:8.1f} s from start until every gateway answered")
    say(f"{found['leaders_s']:8.1f} s until every node knew a leader of each of {counted(groups, 'group')}")
    if found["first_use_ms"]:
        say(f"{max(found['first_use_ms']):8.1f} ms at most for the first operation of {len(found['first_use_ms'])} of them")


@command
def aggregate(
    documents: Annotated[int, typer.Option("--documents", help="Documents that are counted.", min=100)] = 10_000,
    shards: Annotated[int, typer.Option("--shards", help="Shards of documents.", min=1, max=SHARDS_MAX)] = 8,
    seconds: Seconds = 3.0,
    folder: InFolder = None,
) -> None:
    """Measure how long it takes to ask for an aggregate over many documents, and check the answer.

    Documents change meanwhile, a shard is split, and one of three nodes is killed (kill -9). In the end every document is read
    by itself: the aggregate must be what they have together.

    Exit codes: 0 measured, and the answer was right. 1 it was not, or a run failed.

    Example: moot bench aggregate --documents 10000
    """
    from chaos.bench.aggregate import bench_aggregate

    found = measured(bench_aggregate, folder, documents=documents, shards=shards, seconds=seconds)
    shown = table("an aggregate", ">ms")
    for name, what in (
        ("first_ms", "the first time: all documents are counted"),
        ("p50_ms", "later, while documents change: median"),
        ("p99_ms", "99 %"),
        ("longest_ms", "longest, with a shard split and a node killed"),
    ):
        shown.add(what, f"{found[name]:,.1f}")
    out.print(shown)
    say(f"equal to what {counted(documents, 'document')} have, read one by one", "dim")


@command
def query(
    pages: Annotated[int, typer.Option("--pages", help="Pages that watch the same list.", min=1, max=100_000)] = 1_000,
    watches: Annotated[int, typer.Option("--watches", help="Pages that share one connection.", min=1, max=128)] = 1,
    nodes: Nodes = 3,
    pause: Annotated[float, typer.Option("--pause", help="Seconds between two changes.", min=0.0)] = 0.4,
    seconds: Seconds = 10.0,
    repeat: Annotated[int, typer.Option("--repeat", help="Runs; medians are shown.", min=1)] = 3,
    folder: InFolder = None,
) -> None:
    """Measure how soon pages with a live list follow a change, and what that costs.

    The list has 20 documents, and each change moves one to its top. In turn the same pages watch a single document. Then
    batches of 500 writes are sent, while nobody watches the list and while somebody does.

    Exit codes: 0 measured. 1 a run failed.

    Example: moot bench query --pages 1000
    """
    from chaos.bench.query import bench_query

    found = measured(
        bench_query, folder, pages=pages, watches=watches, nodes=nodes, pause_s=pause, seconds=seconds, repeat=repeat
    )
    shown = table(f"{pages:,} pages watch", ">median ms", ">99 % ms", ">CPU ms of all nodes for a change")
    for what in ("list", "document"):
        times = (f"{found[what][name]:,.1f}" for name in ("p50_ms", "p99_ms", "node_cpu_ms"))
        shown.add(f"a {what}", *times)
    out.print(shown)
    say(f"{found['cpu_ratio']:8.2f} times the CPU time of a document")
    say(f"{found['batch_cpu_ratio']:8.2f} times the CPU time of a batch of writes, if somebody watches the list")


@command
def grow(
    documents: Annotated[
        int,
        typer.Option("--documents", help="Documents at the end. The first steps have a hundredth and a tenth of them.", min=1),
    ] = 1_000_000,
    shards: Annotated[int, typer.Option("--shards", help="Shards of documents.", min=1, max=SHARDS_MAX)] = 64,
    active: Annotated[
        int, typer.Option("--active", help="Documents that are written to after each step.", min=1, max=10_000)
    ] = 1_000,
    seconds: Seconds = 5.0,
    create_seconds: Annotated[
        float,
        typer.Option(
            "--create-seconds", help="The longest time to create documents. The last step has fewer if it is reached.", min=1
        ),
    ] = 900.0,
    folder: InFolder = None,
) -> None:
    """Measure how costs grow with the number of documents when only a few are in use.

    It measures memory, disk, the time to restart and to join, and the speed of the used documents, on three nodes. After each
    step it writes to the same documents, kills a node (kill -9) and starts it again, and lets a new node join, get one replica
    and leave. Shards are not split during the measurement.

    Exit codes: 0 measured. 1 a run failed. 2 wrong command line, or the disk is too small.

    Example: moot bench grow --documents 20000 --active 200
    """
    from chaos.bench.grow import bench_grow

    if active > documents:
        why = f"--active {active} are more than --documents {documents}"
        raise WrongUsage(why, state="nothing was started")
    with progress("documents", documents) as created:
        found = measured(
            bench_grow,
            folder,
            documents=documents,
            shards=shards,
            active=active,
            seconds=seconds,
            create_s=create_seconds,
            created=created,
        )
    _show_grow(found)


_GROWTH_ROWS: Final = {
    "rss_bytes": ("memory of a node, MiB", 1 / (1 << 20), 0),
    "restarted_rss_bytes": ("  after its restart", 1 / (1 << 20), 0),
    "in_memory": ("documents in memory", 1, 0),
    "disk_bytes": ("disk of a node, MiB", 1 / (1 << 20), 0),
    "restart_s": ("kill -9 until it serves, s", 1, 1),
    "current_s": ("  and has all it lacked, s", 1, 1),
    "join_s": ("a new node joins and serves, s", 1, 1),
    "replica_s": ("  and has the replica of a shard, s", 1, 1),
    "created_per_s": ("documents created/s", 1, 0),
    "acked_per_s": ("messages/s to the active ones", 1, 0),
    "p50_ms": ("  p50 ms", 1, 1),
    "p99_ms": ("  p99 ms", 1, 1),
    "cpu_us_per_message": ("  CPU us each, nodes and client", 1, 0),
}
"""Name of a figure in the result -> its label, the factor to its unit, the number of decimals."""


def _show_grow(found: dict[str, Any]) -> None:
    from chaos.bench.grow import mean_of

    shown = table("documents", *(f">{step['documents']:,}" for step in found["steps"]), ">ratio")
    for name, (text, factor, decimals) in _GROWTH_ROWS.items():
        values = [mean_of(step[name]) * factor for step in found["steps"]]
        ratio = found["ratio"][name]
        shown.add(text, *(f"{value:,.{decimals}f}" for value in values), "" if ratio is None else f"{ratio:.2f}")
    out.print(shown)
    say(
        f"\n{counted(found['nodes'], 'node')}, {counted(found['shards'], 'shard')}; "
        f"{counted(found['active'], 'document')} in use, one message in flight to each; "
        "the mean of the nodes where each has a figure",
        "dim",
    )


@command
def links(
    chain: Annotated[
        int, typer.Option("--chain", help="Documents, each of which links to the one before.", min=2, max=100)
    ] = 10,
    seconds: Seconds = 5.0,
    folder: InFolder = None,
) -> Exit:
    """Measure how soon a change passes through a chain of documents that link to each other, and what it costs.

    All of them are at one node first, and then at two nodes in turn. At the end the chain is closed to a ring.

    Exit codes: 0 measured. 1 a run failed, or the ring did not fall silent.

    Example: moot bench links --chain 10
    """
    from chaos.bench.links import bench_links

    found = measured(bench_links, folder, chain=chain, seconds=seconds)
    shown = table("documents", ">writes", ">p50 ms", ">p99 ms", ">CPU us/update")
    for name, where in (("one_node", "at one node"), ("two_nodes", "at two nodes in turn")):
        row = found[name]
        shown.add(where, f"{row['writes']:,}", row["p50_ms"], row["p99_ms"], row["cpu_us_per_update"])
    out.print(shown)
    then = "is silent then" if found["ring_silent"] else "does not fall silent"
    say(f"in a ring one write causes {counted(found['ring_updates'], 'command')}, and it {then}")
    return Exit.DONE if found["ring_silent"] else Exit.NO


@command
def services(
    levels: Annotated[str, typer.Option("--levels", help="Orders in flight, comma-separated.")] = "1,32",
    seconds: Seconds = 5.0,
    repeat: Annotated[int, typer.Option("--repeat", help="Runs of each kind, in turn; medians are shown.", min=1)] = 3,
    folder: InFolder = None,
) -> None:
    """Measure three small services as documents of one process, as documents on three nodes, and as processes with gRPC.

    Each request is an order, which takes something from the stock and then appears on the page of its customer. The documents
    are those of cluster/examples/shop.py, wherever they run. fsync is on everywhere.

    Exit codes: 0 measured, and the stock lacks exactly what was ordered. 1 it does not, or a run failed. 2 wrong command line.

    Example: moot bench services --seconds 3
    """
    from chaos.bench.services import FORMS, bench_services

    wanted = _levels(levels)
    found = measured(bench_services, folder, levels=wanted, seconds=seconds, repeat=repeat)
    shown = table("the services", ">in flight", ">requests/s", ">p50 ms", ">p99 ms", ">CPU us/request", ">lines of code")
    for level in found["levels"]:
        for name, text in FORMS.items():
            row = level[name]
            figures = (
                f"{row['per_s']:,.0f}",
                f"{row['p50_ms']:.1f}",
                f"{row['p99_ms']:.1f}",
                f"{row['cpu_us_per_request_all']:,}",
            )
            shown.add(text, level["in_flight"], *figures, found["lines"]["grpc" if name == "grpc" else "documents"])
    out.print(shown)


@command
def crowd(
    users: Annotated[
        int | None, typer.Option("--users", help="Users of one process. Default: 2000, or 5000 with --overload.", min=1)
    ] = None,
    rounds: Annotated[
        int | None,
        typer.Option(
            "--rounds",
            help="Messages that each of them sends, at least 2. Default: 5. With --overload: clusters to measure. Default: 1.",
            min=1,
        ),
    ] = None,
    overload: Annotated[
        bool, typer.Option("--overload", help="Measure what is left of a cluster that is asked for more than it can do.")
    ] = False,
    folder: InFolder = None,
) -> Exit:
    """Measure what many users of one process cost.

    They have a connection each, then a stream each of one client, and then one stream for all. All users send at the same
    moment, again and again. An open connection is a file, so `ulimit -n` has to be higher than the number of users.

    With --overload they share one stream and send once. Then 200 users send messages that take 10 ms: first as many as the
    cluster can do, then three times as many. A round takes about a minute.

    Exit codes: 0 measured, and each message was answered. 1 a run failed, some messages were not answered, or it is unknown
    whether they have run.

    Example: moot bench crowd --users 2000
    """
    if overload:
        return _overload(users or 5_000, rounds or 1, folder)
    from chaos.bench.crowd import WAYS, bench_crowd

    users, rounds = users or 2_000, max(2, rounds or 5)
    found = measured(bench_crowd, folder, users=users, rounds=rounds)
    lost = sum(found[way]["unanswered"] for way in WAYS)
    columns = (">sockets", ">ready s", ">kB", ">CPU ms", ">of nodes", ">CPU µs/message", ">of nodes", ">longest s", ">lost")
    shown = table(f"{users:,} users", *columns)
    for way, text in WAYS.items():
        row = found[way]
        names = (
            "sockets",
            "ready_s",
            "kb",
            "new_client_ms",
            "new_nodes_ms",
            "client_us",
            "nodes_us",
            "longest_s",
            "unanswered",
        )
        shown.add(text, *(f"{row[name]:,}" for name in names))
    out.print(shown)
    return Exit.NO if lost else Exit.DONE


def _overload(users: int, rounds: int, folder: Path | None) -> Exit:
    from chaos.bench.overload import bench_overload

    found = measured(bench_overload, folder, at_once=users, rounds=rounds)
    lost = sum(each["at_once_lost"] + each["crowd"]["outcome_unknown"] + each["crowd"]["other_errors"] for each in found)
    columns = (
        f">{users:,} at once",
        ">refused",
        ">lost",
        ">best/s",
        ">offered/s",
        ">good/s",
        ">kept",
        ">refused",
        ">unknown",
        ">longest s",
    )
    shown = table("round", *columns, ">normal after s")
    for number, each in enumerate(found, 1):
        crowd, normal_s = each["crowd"], each["normal_s"]
        figures = (f"{each['usual']['good_per_s']:.0f}", f"{crowd['per_s']:.0f}", f"{crowd['good_per_s']:.0f}")
        counts = (f"{100 * each['kept']:.0f} %", f"{crowd['overloaded']:,}", f"{crowd['outcome_unknown']:,}")
        times = (f"{crowd['longest_s']:.1f}", "never" if normal_s is None else f"{normal_s:.1f}")
        shown.add(
            str(number),
            f"{each['at_once_s']:.1f} s",
            f"{each['at_once_refused']:,}",
            f"{each['at_once_lost']:,}",
            *figures,
            *counts,
            *times,
        )
    out.print(shown)
    return Exit.NO if lost else Exit.DONE


@command
def tally(
    rate: Annotated[int, typer.Option("--rate", help="Additions a second, of all clients together.", min=1)] = 100_000,
    clients: Annotated[int, typer.Option("--clients", help="Clients that add.", min=1, max=1_000)] = 6,
    seconds: Seconds = 10.0,
    kill_gateway: Annotated[
        bool, typer.Option("--kill-gateway", help="Kill (kill -9) the node of half of the clients meanwhile.")
    ] = False,
    folder: InFolder = None,
) -> None:
    """Measure additions to one tally of one document.

    At the end the tally must have exactly what was added.

    Exit codes: 0 measured, and the sum is right. 1 a run failed, or the sum is wrong.

    Example: moot bench tally --rate 100000 --kill-gateway
    """
    from chaos.bench.tally import bench_tally

    found = measured(bench_tally, folder, rate=rate, seconds=seconds, clients=clients, kill_gateway=kill_gateway)
    say(f"{found['added']:>12,} were added by {counted(clients, 'client')}, and the tally has exactly that")
    say(f"{found['added_per_s']:>12,} additions a second, in {counted(found['commands_per_s'], 'message')}")
    say(f"{found['cpu_us_per_add']:>12.2f} µs of CPU of the nodes for an addition")
    say(f"{found['p50_ms']:>12.1f} ms until the answer (median); {found['p99_ms']:.1f} ms for 99 %")


@command
def http(
    seconds: Seconds = 2.0,
    levels: Annotated[str, typer.Option("--levels", help="Messages in flight, comma-separated.")] = "1,64",
    repeat: Annotated[int, typer.Option("--repeat", help="Runs of each level; medians are shown.", min=1)] = 5,
    folder: InFolder = None,
) -> None:
    """Measure what a message costs a node that comes as a POST, beside the same one by gRPC.

    Each message in flight has a connection of its own, which stays open. h2load sends; its Debian package is nghttp2-client.

    Exit codes: 0 measured. 1 a run failed. 2 wrong command line, or a program is missing.

    Example: moot bench http --levels 64
    """
    wanted = _levels(levels)
    from chaos.bench.http import WAYS, bench_http

    found = measured(bench_http, folder, levels=wanted, seconds=seconds, repeat=repeat)
    shown = table(">in flight", "by", ">answered/s", ">CPU us of the node", ">x gRPC")
    for level in found["levels"]:
        for way, name in WAYS.items():
            figures = level[way]
            ratio = f"{figures['ratio']:.2f}" if "ratio" in figures else ""
            shown.add(f"{level['in_flight']}", name, f"{figures['per_s']:,}", f"{figures['cpu_us']:,}", ratio)
    out.print(shown)


@command
def views(commands: Annotated[int, typer.Option("--commands", help="Commands of each measurement.", min=10)] = 300) -> None:
    """Measure the cost of one change in large documents and with many viewers.

    It compares them with small documents and few viewers, all in one process.

    Exit codes: 0 measured.

    Example: moot bench views --json
    """
    from chaos.bench.views import bench_views

    found = bench_views(_tell, commands=commands)
    if_json(found)
    shown = table("case", ">size", ">viewers", ">command us", ">deltas us", ">us/viewer", ">delta bytes", ">x small")
    for case in found["cases"]:
        for which in ("small", "large"):
            values = case[which]
            ratio = f"{case['ratio']['command']:.2f}, {case['ratio']['deltas']:.2f}" if which == "large" else ""
            shown.add(
                case["case"],
                f"{values['size']:,}",
                f"{values['viewers']:,}",
                f"{values['command_us']:.1f}",
                f"{values['deltas_us']:.1f}",
                f"{values['us_per_viewer']:.2f}",
                f"{values['delta_bytes']:,}",
                ratio,
            )
    out.print(shown)


@command
def steps(
    budget: Annotated[
        int, typer.Option("--steps", help="Steps to run of each operation. Times are scaled to a million.", min=10_000)
    ] = 1_000_000,
    only: Annotated[str, typer.Option("--only", help="Measure only the operations that contain this text.")] = "",
) -> None:
    """Measure how long a handler that never ends holds its node, for each kind of operation.

    Each handler repeats one operation until the default budget is used up. Times are CPU time of one process, with the
    rollback.

    Exit codes: 0 measured. 2 no operation contains the text.

    Example: moot bench steps --only self.rows
    """
    from chaos.bench.steps import OPERATIONS, bench_steps

    if not any(only in operation for operation in OPERATIONS):
        raise WrongUsage(f"no operation contains {only!r}")
    found = bench_steps(_tell, steps=budget, only=only)
    if_json(found)
    shown = table("operation", ">seconds")
    for row in found["operations"]:
        shown.add(row["operation"], f"{row['seconds']:.2f}")
    out.print(shown)


@command
def wasm(commands: Annotated[int, typer.Option("--commands", help="Commands to each counter.", min=10)] = 300) -> None:
    """Measure the counter of moot new in each language: in Python, and compiled to WebAssembly.

    Also a command that calculates. Times are CPU time of one process, in which the languages take turns. TypeScript,
    JavaScript and Python in WebAssembly need their compilers: others come with their module.

    Exit codes: 0 measured. 1 a compiler failed. 4 the package wasmtime is missing.

    Example: moot bench wasm
    """
    from chaos.bench.wasm import bench_wasm

    found = bench_wasm(_tell, commands=commands)
    if_json(found)
    shown = table(
        "counter in", ">module KB", ">compile ms", ">native KB", ">call us", ">command us", ">steps", ">100 operations us"
    )
    for lang, row in found["languages"].items():
        cells = (f"{row[name] / factor:,.0f}" if name in row else "" for name, factor in _WASM_COLUMNS.items())
        shown.add(lang, *cells)
    out.print(shown)
    for lang, install in found["missing"].items():
        say(f"{lang} has no compiler here: {install}", "dim")


_WASM_COLUMNS: Final = {
    "module_bytes": 1000,
    "compile_ms": 1,
    "native_bytes": 1000,
    "call_us": 1,
    "command_us": 1,
    "steps": 1,
    "work_us": 1,
}
"""Name of a figure in the result -> what it is divided by."""
