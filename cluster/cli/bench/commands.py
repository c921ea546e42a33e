"""`moot bench`: measures the performance of a local cluster. The benchmarks are in chaos/bench/."""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Collection, Coroutine
from pathlib import Path
from typing import Annotated, Any, Concatenate, Final, ParamSpec, TypeVar

import typer

from cluster.cli.bench.neighbours import show_neighbours
from cluster.cli.cluster_calls import run
from cluster.cli.output import command, err, out, print_json, progress, say, table, wants_json
from cluster.foundation.command_errors import CommandFailed, Exit, WrongUsage
from cluster.foundation.config import SHARDS_MAX
from cluster.foundation.humanize import counted

P = ParamSpec("P")
T = TypeVar("T")

Nodes = Annotated[int, typer.Option("--nodes", help="Number of nodes.", min=1, max=7)]
Seconds = Annotated[float, typer.Option("--seconds", help="Duration of each measurement, in seconds.", min=0.2)]
Seed = Annotated[int | None, typer.Option("--seed", help="Random seed for the timing of faults.")]
InFolder = Annotated[
    Path | None,
    typer.Option(
        "--folder",
        help="Data directory, on the disk to measure. Default: a temporary directory.",
        exists=True,
        file_okay=False,
        writable=True,
    ),
]


@command
def send(
    workloads: Annotated[str, typer.Option("--workloads", help="Workloads, comma-separated, or all.")] = "spread,scattered",
    nodes: Nodes = 3,
    shards: Annotated[
        int, typer.Option("--shards", help="Number of shards. etcd always has one Raft group.", min=1, max=SHARDS_MAX)
    ] = 1,
    seconds: Seconds = 10.0,
    levels: Annotated[str, typer.Option("--levels", help="Concurrency levels (messages in flight), comma-separated.")] = "256",
    repeat: Annotated[int, typer.Option("--repeat", help="Number of rounds; medians are shown.", min=1)] = 3,
    documents: Annotated[
        int, typer.Option("--documents", help="Number of documents, or etcd keys, for spread and scattered.", min=1)
    ] = 1000,
    unary: Annotated[bool, typer.Option("--unary/--no-unary", help="Include the workloads that make unary calls.")] = True,
    against: Annotated[str, typer.Option("--against", help="System to compare with: etcd.")] = "",
    tls: Annotated[bool, typer.Option("--tls", help="Also measure a secure cluster, and show the ratio of CPU times.")] = False,
    folder: InFolder = None,
) -> None:
    """Measure write throughput, latency and CPU time per message.

    Each message stores a new value of 100 bytes, and fsync is enabled. A run fails unless exactly the acknowledged writes were
    applied.

    Two workloads write to many documents in turn: `spread` through a session of the Python client, and `scattered` with unary
    gRPC calls. The others write to one document: `session`, unary `calls`, `typed` calls, calls with a `deadline`, and a `lone`
    write at a time.

    With --against etcd, etcd gets the same load as unary calls, in alternating rounds. This needs the Debian package
    etcd-server.

    Exit codes: 0 success. 1 a run failed. 2 invalid usage, or a program is missing.

    Example: moot bench send --workloads all --seconds 2 --against etcd
    """
    if against not in ("", "etcd"):
        raise WrongUsage(f"--against must be etcd, not {against!r}")
    wanted = positive_numbers("--levels", levels)
    from chaos.bench.send import WORKLOADS, bench_send

    names = chosen("--workloads", workloads, WORKLOADS)
    found = run_benchmark(
        bench_send,
        folder,
        workloads=[name for name in names if unary or WORKLOADS[name].mode == "session"],
        nodes=nodes,
        shards=shards,
        seconds=seconds,
        levels=wanted,
        repeat=repeat,
        documents=documents,
        etcd=against == "etcd",
        tls=tls,
    )
    _show_send(found)


def positive_numbers(option: str, text: str) -> tuple[int, ...]:
    """Parse an option's comma-separated list of positive integers. Raises WrongUsage."""
    wanted = tuple(int(part) for part in text.split(",") if part.strip().isdecimal() and int(part))
    if not wanted or len(wanted) != len(text.split(",")):
        raise WrongUsage(f"{option} {text!r} is not a list of numbers")
    return wanted


def chosen(option: str, text: str, known: Collection[str]) -> list[str]:
    """Parse an option's comma-separated list of names, or `all`, and return them in the order of `known`. Raises WrongUsage."""
    names = known if text == "all" else text.split(",")
    if unknown := [name for name in names if name not in known]:
        raise WrongUsage(f"{option} has no {unknown[0]!r}: choose from {', '.join(known)}, or all")
    return [name for name in known if name in names]


def run_benchmark(
    bench: Callable[Concatenate[Path, Callable[[str], None], P], Coroutine[Any, Any, T]],
    folder: Path | None,
    *arguments: P.args,
    **options: P.kwargs,
) -> T:
    """Run a benchmark in a temporary directory under `folder`, and pass its result to `_report`.

    Raises CommandFailed for expected benchmark failures.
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
    _report(found)
    return found


def _report(found: object) -> None:
    """Name the interpreter, and print a benchmark's result if --json is set."""
    from chaos.bench.interpreter import describe_interpreter

    interpreter = describe_interpreter()
    if not wants_json():
        say(f"{interpreter}\n", "dim")
    elif isinstance(found, dict):
        print_json({**found, "interpreter": interpreter})
    else:  # a list has no place for a key
        _tell(interpreter)
        print_json(found)


def _tell(text: str) -> None:
    err.print(text, style="dim")


def _show_send(found: dict[str, Any]) -> None:
    figures = (">acked/s", ">p50 ms", ">p99 ms", ">nodes us", ">client us")
    grid = table("workload", ">documents", ">in flight", "system", *figures, ">x rate", ">x CPU", "of")
    for row in found["workloads"]:
        for system in ("moot", "moot_tls", "etcd"):
            if values := row.get(system):
                grid.add(row["workload"], f"{row['documents']:,}", row["in_flight"], system, *_send_cells(values))
    out.print(grid)

    etcd = f", etcd {found['etcd_version']}" if "etcd_version" in found else ""
    say(
        f"\nCPU times are per write. {counted(found['nodes'], 'node')}, fsync on, {found['payload_bytes']} B, medians of "
        f"{found['repeat']} x {found['seconds']:g} s, {counted(found['cores'], 'core')} {found['machine']}{etcd}",
        "dim",
    )


def _send_cells(values: dict[str, Any]) -> list[str]:
    cells = [f"{values['acked_per_s']:,}", f"{values['p50_ms']:.2f}", f"{values['p99_ms']:.2f}"]
    cells += [f"{values['nodes_cpu_us']:,.0f}", f"{values['client_cpu_us']:,.0f}"]
    if "baseline" not in values:
        return [*cells, "", "", ""]
    return [*cells, f"{values['rate_ratio']:.2f}", f"{values['cpu_ratio']:.2f}", values["baseline"]]


@command
def flood(
    others: Annotated[int, typer.Option("--others", help="Number of principals besides the flooding one.", min=1, max=500)] = 8,
    limit: Annotated[
        int,
        typer.Option(
            "--limit",
            help="Value of principal_operations_per_second. Default: found by trial.",
            min=0,
            show_default=False,
        ),
    ] = 0,
    seconds: Seconds = 3.0,
    repeat: Annotated[int, typer.Option("--repeat", help="Number of runs per variant; medians are shown.", min=1)] = 3,
    folder: InFolder = None,
) -> Exit:
    """Measure the throughput that other principals retain while one principal floods a node.

    The benchmark also finds a rate limit for this machine. It starts at a third of the node's throughput, and halves the limit
    until the others retain about two thirds of theirs.

    Exit codes: 0 the others retain at least half. 1 they retain less, or a run failed. 2 invalid usage.

    Example: moot bench flood --seconds 2
    """
    from chaos.bench.flood import bench_flood

    found = run_benchmark(bench_flood, folder, others=others, seconds=seconds, repeat=repeat, limit=limit)
    kept_percent = found["kept_percent"]
    grid = table("other principals", ">acked/s", ">retained", ">flood rate")
    grid.add("alone", f"{found['others_per_s']['alone']:,}", "", "")
    for name, text in (("limited", "during a flood"), ("unlimited", "during a flood without limits")):
        rates = f"{found['others_per_s'][name]:,}", f"{kept_percent[name]} %", f"{found['flood_per_s'][name]:,}/s"
        grid.add(text, *rates)
    out.print(grid)
    say(f"\nprincipal_operations_per_second = {found['limit']}")
    return Exit.DONE if kept_percent["limited"] >= 50 else Exit.NO


@command
def runaways(
    trigger: Annotated[
        list[str] | None, typer.Option("--trigger", help="What runs the code, such as alarms, or all. Repeatable.")
    ] = None,
    language: Annotated[
        list[str] | None, typer.Option("--language", help="python or javascript. Repeatable. Default: both.")
    ] = None,
    runs: Annotated[
        list[int] | None, typer.Option("--runs", help="Number of runs. Repeatable. Default: 1, 10 and 100.", min=1, max=100)
    ] = None,
    seconds: Annotated[
        float | None,
        typer.Option("--seconds", help="Duration of each measurement, in seconds. Default: 15, or 4 with --workload.", min=0.2),
    ] = None,
    count: Annotated[
        int | None,
        typer.Option("--count", help="Number of runaways without step metering. Default: 50.", min=1, max=50),
    ] = None,
    workload: Annotated[
        list[str] | None, typer.Option("--workload", help="Heavy work to measure, such as report, or all. Repeatable.")
    ] = None,
    nodes: Annotated[
        int | None, typer.Option("--nodes", help="Number of nodes for --workload. Default: 1.", min=1, max=3)
    ] = None,
    repeat: Annotated[
        int | None, typer.Option("--repeat", help="Number of runs per workload; medians are shown. Default: 1.", min=1)
    ] = None,
    compare: Annotated[bool, typer.Option("--compare", help="Run each workload with preemption on and off in turn.")] = False,
    folder: InFolder = None,
) -> Exit:
    """Measure how long runaway handlers, views and policies delay another document on the same shard.

    By default, three nodes run without step metering, so only the limits on CPU time and memory stop runaway code. Delays are
    measured in elapsed time.

    With --trigger, --language or --runs, steps are metered, and each combination of the three gets new nodes with the default
    limits. All combinations together take hours. A delay is measured in the leader's CPU time, and shown in budgets: multiples
    of one run that uses all its steps.

    With --workload, one client repeats heavy work while others write to small documents, whose p99 latency is measured but has
    no limit. The workloads are report, search, endless, migration, background-upgrade, first-view, bulk-edit, costly-view,
    row-policy, cold-load, large-message, burst, wide-burst, and ts-search and ts-report, which need esbuild. `ordinary`
    measures throughput without heavy work.

    Exit codes: 0 the longest delay was at most 2 s, or 3 budgets with metering. 1 it was longer, a node exited, or a shard
    halted. 2 invalid usage.

    Example: moot bench runaways --trigger alarms --language python --runs 10
    """
    from chaos.bench.runaways import bench_runaways
    from chaos.runaways.cells import WAIT_BUDGETS_MAX, cells

    if workload:
        from chaos.bench.neighbours.runs import Plan, bench_neighbours, select_workloads

        if trigger or language or runs or count:
            raise WrongUsage("--workload cannot be combined with --trigger, --language, --runs or --count")
        plan = Plan(nodes or 1, seconds or 4.0, repeat or 1, compare)
        show_neighbours(run_benchmark(bench_neighbours, folder, workloads=select_workloads(workload, _tell), plan=plan))
        return Exit.DONE
    if nodes or repeat or compare:
        raise WrongUsage("--nodes, --repeat and --compare require --workload")
    if not (trigger or language or runs):
        return _unmetered_runaways(folder, count or 50)
    if count is not None:
        raise WrongUsage("--count cannot be combined with --trigger, --language or --runs")
    try:
        chosen = cells(() if trigger == ["all"] else trigger or (), language or (), runs or ())
    except ValueError as error:
        raise WrongUsage(str(error)) from None
    if omitted := sorted({cell.name for cell in chosen if cell.trigger.secure}):
        _tell(f"omitted, because the nodes are not secure: {', '.join(omitted)}")
    if not (chosen := [cell for cell in chosen if not cell.trigger.secure]):
        raise WrongUsage("none of these combinations can be measured")
    found = run_benchmark(bench_runaways, folder, cells=chosen, seconds=seconds or 15.0)
    grid = table("trigger", "language", ">runs", ">budget ms", ">budgets spent", ">budgets waited")
    for row in found["runaways"]:
        budgets = f"{row['spent_budgets']:.1f}", f"{row['wait_budgets']:.2f}"
        grid.add(row["place"], row["language"], str(row["runs"]), f"{row['budget_ms']:,}", *budgets)
    out.print(grid)
    say(f"\nlongest wait of a neighbour: {found['longest_wait_budgets']:.2f} budgets")
    return Exit.DONE if found["longest_wait_budgets"] <= WAIT_BUDGETS_MAX else Exit.NO


def _unmetered_runaways(folder: Path | None, count: int) -> Exit:
    from chaos.bench.unmetered_runaways import bench_unmetered_runaways

    found = run_benchmark(bench_unmetered_runaways, folder, count=count)
    grid = table("runaway", "in", "ended", ">the neighbour waited")
    for row in found["runaways"]:
        grid.add(row["name"], row["place"], row["ended"], f"{row['wait_ms']:,} ms")
    out.print(grid)
    say(f"\nlongest wait of the neighbour: {found['longest_wait_ms']:,} ms")
    return Exit.DONE if found["longest_wait_ms"] <= 2_000 else Exit.NO


@command
def strangers(
    connections: Annotated[
        int, typer.Option("--connections", help="Number of unauthenticated connections.", min=1, max=1_000)
    ] = 10,
    seconds: Seconds = 5.0,
    folder: InFolder = None,
) -> Exit:
    """Measure the memory that unauthenticated clients cost a node, and whether other clients are still served.

    For each kind of request in turn, the unauthenticated clients start requests and never finish them or never read the
    responses. Well-behaved visitors connect from the same address.

    Exit codes: 0 the node grew by at most 32 MiB, and every visitor got a response. 1 otherwise, or a run failed.

    Example: moot bench strangers --connections 10
    """
    from chaos.bench.strangers import GROWTH_MIB_MAX, bench_strangers

    found = run_benchmark(bench_strangers, folder, connections=connections, seconds=seconds)
    kinds = found["kinds"]
    grid = table("left unfinished", ">begun", ">node grew by MiB", ">visits", ">longest ms", ">unanswered", "first unanswered")
    for name, row in kinds.items():
        figures = (f"{row[each]:,}" for each in ("begun", "mib", "visits", "longest_ms", "unanswered"))
        grid.add(name, *figures, row["first_unanswered"])
    out.print(grid)
    is_fine = all(row["mib"] <= GROWTH_MIB_MAX and not row["unanswered"] for row in kinds.values())
    return Exit.DONE if is_fine else Exit.NO


@command
def watch(
    viewers: Annotated[
        int, typer.Option("--viewers", help="Number of pages, each with its own WebSocket.", min=1, max=15_000)
    ] = 1_000,
    documents: Annotated[int, typer.Option("--documents", help="Number of documents that the pages watch.", min=1)] = 1,
    rate: Annotated[int, typer.Option("--rate", help="Total deltas per second across all pages.", min=1)] = 10_000,
    nodes: Nodes = 1,
    seconds: Seconds = 10.0,
    repeat: Annotated[
        int, typer.Option("--repeat", help="Number of runs, each on a new cluster; medians are shown.", min=1)
    ] = 3,
    stuck: Annotated[
        int, typer.Option("--stuck", help="Number of extra pages that never read. Adds a minute unless 0.", min=0, max=1_000)
    ] = 100,
    away: Annotated[bool, typer.Option("--away", help="Connect no page to the node that leads the documents.")] = False,
    folder: InFolder = None,
) -> None:
    """Measure the cost and latency of streaming changes to pages that watch documents.

    A delta is one change sent to one page. Its latency runs from the write call to the page's socket. On a busy machine much of
    that is run-queue delay, so latency is also shown without it. The benchmark also adds stuck pages (--stuck), which keep
    requesting large changes but never read from their sockets.

    Exit codes: 0 success. 1 a run failed. 2 invalid usage.

    Example: moot bench watch --viewers 1000 --rate 10000
    """
    from chaos.bench.watch import bench_watch

    if away and nodes == 1:
        raise WrongUsage("--away requires a second node: add --nodes 3")
    found = run_benchmark(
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
    messages: Annotated[int, typer.Option("--messages", help="Number of batched messages to replay.", min=1)] = 100_000,
    single_messages: Annotated[
        int, typer.Option("--single-messages", help="Number of single messages to replay, up to --messages.", min=1)
    ] = 3_000,
    nodes: Nodes = 3,
    folder: InFolder = None,
) -> None:
    """Measure how fast nodes recover by replaying their logs.

    The benchmark sends messages to one document with checkpoints disabled, kills all nodes simultaneously, and restarts them.
    It does so twice: with batched messages, which share log entries, and with single messages, which have an entry each.

    Exit codes: 0 all data was recovered. 1 it was not.

    Example: moot bench recover --messages 20000
    """
    from chaos.bench.recover import bench_recover

    found = run_benchmark(bench_recover, folder, messages=messages, single_messages=min(single_messages, messages), nodes=nodes)
    for noun, result in (("batched message", found), ("single message", found["single"])):
        sent = f"{counted(result['messages'], noun)} to one document, sent at {result['sent_per_s']:,}/s"
        say(f"{sent}; {counted(nodes, 'node')} killed simultaneously")
        say(f"{result['restart_to_gateway_s']:8.2f} s from start to the first answer of a gateway")
        say(f"{result['restart_to_read_s']:8.2f} s from start to a linearizable read of the last state")
        say(f"{result['restart_to_all_replicas_s']:8.2f} s until all replicas had it")
        say(f"{result['replayed_per_s']:8,} commands replayed per second")


@command
def failover(
    kills: Annotated[int, typer.Option("--kills", help="Number of failovers of each kind.", min=1)] = 20,
    kinds: Annotated[str, typer.Option("--kinds", help="Kinds of leader loss, comma-separated.")] = "kill,pause,transfer",
    against: Annotated[str, typer.Option("--against", help="System to compare with: etcd.")] = "",
    seed: Seed = None,
    folder: InFolder = None,
) -> None:
    """Measure how long writes are unavailable after a leader is lost.

    The leader is killed (kill -9) or paused, or transfers its leadership. Writes go to the two followers at a fixed rate,
    without retries and without waiting for earlier writes. The result is the longest gap between acknowledgements, starting
    with the last one before the signal. fsync is enabled. At the end, every acknowledged write must be present.

    Exit codes: 0 success, nothing lost. 1 a run failed. 2 invalid usage, or a program is missing.

    Example: moot bench failover --kills 5 --kinds kill --against etcd
    """
    from chaos.bench.failover import KINDS, bench_failover

    wanted = tuple(kinds.split(","))
    if against not in ("", "etcd") or not set(wanted) <= set(KINDS):
        why = f"--against must be etcd, and --kinds must be among {', '.join(KINDS)}"
        raise WrongUsage(why)
    found = run_benchmark(bench_failover, folder, kills=kills, kinds=wanted, etcd=against == "etcd", seed=seed)
    grid = table("the leader", "of", ">median ms", ">longest ms", ">shortest ms")
    for kind, systems in found["kinds"].items():
        for name in [name for name in ("moot", "etcd") if name in systems]:
            values = systems[name]
            grid.add(kind, name, *(f"{values[which]:,.0f}" for which in ("p50_ms", "max_ms", "min_ms")))
    out.print(grid)


@command
def gossip(
    rounds: Annotated[int, typer.Option("--rounds", help="Number of times to kill a node.", min=1)] = 10,
    against: Annotated[str, typer.Option("--against", help="System to compare with: serf.")] = "",
    seed: Seed = None,
    folder: InFolder = None,
) -> None:
    """Measure how long nodes take to detect that a node was killed (kill -9).

    The measurement ends when both remaining nodes consider it dead. serf runs as three agents with its LAN defaults (Debian
    package: serf).

    Exit codes: 0 success. 1 a run failed. 2 invalid usage, or a program is missing.

    Example: moot bench gossip --rounds 5 --against serf
    """
    from chaos.bench.gossip import bench_gossip

    if against not in ("", "serf"):
        raise WrongUsage(f"--against must be serf, not {against!r}")
    found = run_benchmark(bench_gossip, folder, rounds=rounds, serf=against == "serf", seed=seed)
    grid = table("detected by both peers", ">median ms", ">longest ms", ">shortest ms")
    for name in [name for name in ("moot", "serf") if name in found]:
        grid.add(name, *(f"{found[name][which]:,.0f}" for which in ("p50_ms", "max_ms", "min_ms")))
    out.print(grid)


@command
def idle(
    groups: Annotated[int, typer.Option("--groups", help="Number of Raft groups.", min=1, max=SHARDS_MAX)] = 10_000,
    nodes: Nodes = 3,
    seconds: Seconds = 30.0,
    wakes: Annotated[
        int, typer.Option("--wakes", help="Number of idle groups to wake after the measurement.", min=0, max=1000)
    ] = 5,
    folder: InFolder = None,
) -> None:
    """Measure the CPU and memory cost of idle Raft groups.

    A cluster with only three groups is measured first as a baseline.

    Exit codes: 0 success. 1 some groups elected no leader, or a node exited.

    Example: moot bench idle --groups 1000 --seconds 10
    """
    from chaos.bench.idle import bench_idle

    found = run_benchmark(bench_idle, folder, groups=groups, nodes=nodes, seconds=seconds, wakes=wakes)
    grid = table("node", ">replicas", ">CPU % of a core", ">with few groups", ">bytes/group", ">memory MiB")
    for name, percent in found["cpu_percent"].items():
        few = found["cpu_percent_baseline"][name]
        memory = found["rss_bytes"][name] / (1 << 20)
        replicas = f"{found['replicas'][name]:,}"
        size = f"{found['bytes_per_group'][name]:,}"
        grid.add(name, replicas, f"{percent:.2f}", f"{few:.2f}", size, f"{memory:.0f}")
    out.print(grid)
    say(f"{found['start_s']:8.1f} s from start until every gateway answered")
    say(f"{found['leaders_s']:8.1f} s until every node knew a leader of each of {counted(groups, 'group')}")
    if found["first_use_ms"]:
        say(f"{max(found['first_use_ms']):8.1f} ms at most for the first operation of {len(found['first_use_ms'])} of them")


@command
def aggregate(
    documents: Annotated[int, typer.Option("--documents", help="Number of documents to aggregate.", min=100)] = 10_000,
    shards: Annotated[int, typer.Option("--shards", help="Number of shards.", min=1, max=SHARDS_MAX)] = 8,
    seconds: Seconds = 3.0,
    folder: InFolder = None,
) -> None:
    """Measure the latency of an aggregate query over many documents, and verify its result.

    During the run, documents change, a shard is split, and one of three nodes is killed (kill -9). At the end, every document
    is read individually, and the aggregate must match.

    Exit codes: 0 the result was correct. 1 it was not, or a run failed.

    Example: moot bench aggregate --documents 10000
    """
    from chaos.bench.aggregate import bench_aggregate

    found = run_benchmark(bench_aggregate, folder, documents=documents, shards=shards, seconds=seconds)
    grid = table("an aggregate", ">ms")
    for name, label in (
        ("first_ms", "the first time: all documents are counted"),
        ("p50_ms", "later, while documents change: median"),
        ("p99_ms", "99 %"),
        ("longest_ms", "longest, with a shard split and a node killed"),
    ):
        grid.add(label, f"{found[name]:,.1f}")
    out.print(grid)
    say(f"matches the result of reading {counted(documents, 'document')} individually", "dim")


@command
def query(
    pages: Annotated[int, typer.Option("--pages", help="Number of pages that watch the list.", min=1, max=100_000)] = 1_000,
    watches: Annotated[int, typer.Option("--watches", help="Number of pages per connection.", min=1, max=128)] = 1,
    nodes: Nodes = 3,
    pause: Annotated[float, typer.Option("--pause", help="Interval between changes, in seconds.", min=0.0)] = 0.4,
    seconds: Seconds = 10.0,
    repeat: Annotated[int, typer.Option("--repeat", help="Number of runs; medians are shown.", min=1)] = 3,
    folder: InFolder = None,
) -> None:
    """Measure the update latency and CPU cost of a live query that many pages watch.

    The query returns a list of 20 documents, and each change moves one to the top. For comparison, the same pages also watch a
    single document. Finally, batches of 500 writes are sent with and without a watcher on the list.

    Exit codes: 0 success. 1 a run failed.

    Example: moot bench query --pages 1000
    """
    from chaos.bench.query import bench_query

    found = run_benchmark(
        bench_query, folder, pages=pages, watches=watches, nodes=nodes, pause_s=pause, seconds=seconds, repeat=repeat
    )
    grid = table(f"{pages:,} pages watch", ">median ms", ">99 % ms", ">CPU ms of all nodes for a change")
    for subject in ("list", "document"):
        times = (f"{found[subject][name]:,.1f}" for name in ("p50_ms", "p99_ms", "node_cpu_ms"))
        grid.add(f"a {subject}", *times)
    out.print(grid)
    say(f"{found['cpu_ratio']:8.2f} times the CPU time of a document")
    say(f"{found['batch_cpu_ratio']:8.2f} times the CPU time for a batch of writes while the list is watched")


@command
def grow(
    documents: Annotated[
        int,
        typer.Option("--documents", help="Final number of documents. Earlier stages use 1% and 10% of it.", min=1),
    ] = 1_000_000,
    shards: Annotated[int, typer.Option("--shards", help="Number of shards.", min=1, max=SHARDS_MAX)] = 64,
    active: Annotated[
        int, typer.Option("--active", help="Number of documents to write to after each stage.", min=1, max=10_000)
    ] = 1_000,
    seconds: Seconds = 5.0,
    create_seconds: Annotated[
        float,
        typer.Option(
            "--create-seconds",
            help="Time limit for creating documents, in seconds. If it is reached, the last stage has fewer documents.",
            min=1,
        ),
    ] = 900.0,
    folder: InFolder = None,
) -> None:
    """Measure how costs scale with the number of documents when only a few are active.

    The benchmark measures memory, disk usage, restart time, join time and write performance on three nodes. It creates the
    documents in three stages. After each stage, it writes to the same active documents, kills (kill -9) and restarts a node,
    and has a new node join, receive one replica and leave. Shards are not split during the run.

    Exit codes: 0 success. 1 a run failed. 2 invalid usage, or the disk is too small.

    Example: moot bench grow --documents 20000 --active 200
    """
    from chaos.bench.grow import bench_grow

    if active > documents:
        why = f"--active {active} exceeds --documents {documents}"
        raise WrongUsage(why, state="nothing was started")
    with progress("documents", documents) as created:
        found = run_benchmark(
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
    "current_s": ("  and has caught up, s", 1, 1),
    "join_s": ("a new node joins and serves, s", 1, 1),
    "replica_s": ("  and has the replica of a shard, s", 1, 1),
    "created_per_s": ("documents created/s", 1, 0),
    "acked_per_s": ("messages/s to the active ones", 1, 0),
    "p50_ms": ("  p50 ms", 1, 1),
    "p99_ms": ("  p99 ms", 1, 1),
    "cpu_us_per_message": ("  CPU us each, nodes and client", 1, 0),
}
"""For each metric in the result: its label, the factor that converts it to the label's unit, and the number of decimals."""


def _show_grow(found: dict[str, Any]) -> None:
    from chaos.bench.grow import mean_of

    grid = table("documents", *(f">{step['documents']:,}" for step in found["steps"]), ">ratio")
    for name, (text, factor, decimals) in _GROWTH_ROWS.items():
        values = [mean_of(step[name]) * factor for step in found["steps"]]
        ratio = found["ratio"][name]
        grid.add(text, *(f"{value:,.{decimals}f}" for value in values), "" if ratio is None else f"{ratio:.2f}")
    out.print(grid)
    say(
        f"\n{counted(found['nodes'], 'node')}, {counted(found['shards'], 'shard')}; "
        f"{counted(found['active'], 'document')} in use, one message in flight to each; "
        "the mean of the nodes where each has a figure",
        "dim",
    )


@command
def links(
    chain: Annotated[int, typer.Option("--chain", help="Number of documents in the chain.", min=2, max=100)] = 10,
    seconds: Seconds = 5.0,
    folder: InFolder = None,
) -> Exit:
    """Measure the latency and cost of propagating a change through a chain of linked documents.

    The documents are first all on one node, then alternate between two nodes. Finally, the chain is closed into a ring.

    Exit codes: 0 success. 1 a run failed, or the ring did not quiesce.

    Example: moot bench links --chain 10
    """
    from chaos.bench.links import bench_links

    found = run_benchmark(bench_links, folder, chain=chain, seconds=seconds)
    grid = table("documents", ">writes", ">p50 ms", ">p99 ms", ">CPU us/update")
    for name, where in (("one_node", "at one node"), ("two_nodes", "at two nodes in turn")):
        row = found[name]
        grid.add(where, f"{row['writes']:,}", row["p50_ms"], row["p99_ms"], row["cpu_us_per_update"])
    out.print(grid)
    then = "then quiesces" if found["ring_silent"] else "does not quiesce"
    say(f"in a ring one write causes {counted(found['ring_updates'], 'command')}, and it {then}")
    return Exit.DONE if found["ring_silent"] else Exit.NO


@command
def services(
    levels: Annotated[str, typer.Option("--levels", help="Concurrency levels (orders in flight), comma-separated.")] = "1,32",
    seconds: Seconds = 5.0,
    repeat: Annotated[int, typer.Option("--repeat", help="Number of runs per variant; medians are shown.", min=1)] = 3,
    folder: InFolder = None,
) -> None:
    """Compare three small services run as documents in one process, as documents on three nodes, and as gRPC processes.

    Each request is an order that decrements the stock and then appears on the customer's page. The documents are defined in
    cluster/examples/shop.py. fsync is enabled in all variants.

    Exit codes: 0 the stock decreased by exactly what was ordered. 1 it did not, or a run failed. 2 invalid usage.

    Example: moot bench services --seconds 3
    """
    from chaos.bench.services import FORMS, bench_services

    wanted = positive_numbers("--levels", levels)
    found = run_benchmark(bench_services, folder, levels=wanted, seconds=seconds, repeat=repeat)
    grid = table("the services", ">in flight", ">requests/s", ">p50 ms", ">p99 ms", ">CPU us/request", ">lines of code")
    for level in found["levels"]:
        for name, text in FORMS.items():
            row = level[name]
            figures = (
                f"{row['per_s']:,.0f}",
                f"{row['p50_ms']:.1f}",
                f"{row['p99_ms']:.1f}",
                f"{row['cpu_us_per_request_all']:,}",
            )
            grid.add(text, level["in_flight"], *figures, found["lines"]["grpc" if name == "grpc" else "documents"])
    out.print(grid)


@command
def crowd(
    users: Annotated[
        int | None, typer.Option("--users", help="Number of users. Default: 2000, or 5000 with --overload.", min=1)
    ] = None,
    rounds: Annotated[
        int | None,
        typer.Option(
            "--rounds",
            help="Messages per user, at least 2 (default: 5). With --overload, the number of clusters to measure (default: 1).",
            min=1,
        ),
    ] = None,
    overload: Annotated[bool, typer.Option("--overload", help="Measure the goodput of an overloaded cluster.")] = False,
    folder: InFolder = None,
) -> Exit:
    """Measure the cost of serving many users from one client process.

    The benchmark compares three setups: one connection per user, one stream per user on a shared connection, and one stream
    that all users share. In each round, all users send simultaneously. `ulimit -n` must exceed the number of users.

    With --overload, the users share one stream, and each sends one message. Then 200 users send messages that take 10 ms each,
    first at the cluster's capacity and then at three times that rate. A round takes about a minute.

    Exit codes: 0 every message got a response. 1 a run failed, or some messages got no response or had an unknown outcome.

    Example: moot bench crowd --users 2000
    """
    if overload:
        return _overload(users or 5_000, rounds or 1, folder)
    from chaos.bench.crowd import WAYS, bench_crowd

    users = users or 2_000
    rounds = max(2, rounds or 5)
    found = run_benchmark(bench_crowd, folder, users=users, rounds=rounds)
    lost = sum(found[variant]["unanswered"] for variant in WAYS)
    columns = (">sockets", ">ready s", ">kB", ">CPU ms", ">of nodes", ">CPU µs/message", ">of nodes", ">longest s", ">lost")
    grid = table(f"{users:,} users", *columns)
    for variant, text in WAYS.items():
        row = found[variant]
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
        grid.add(text, *(f"{row[name]:,}" for name in names))
    out.print(grid)
    return Exit.NO if lost else Exit.DONE


def _overload(users: int, rounds: int, folder: Path | None) -> Exit:
    from chaos.bench.overload import bench_overload

    found = run_benchmark(bench_overload, folder, at_once=users, rounds=rounds)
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
    grid = table("round", *columns, ">normal after s")
    for number, each in enumerate(found, 1):
        crowd = each["crowd"]
        normal_s = each["normal_s"]
        figures = (f"{each['usual']['good_per_s']:.0f}", f"{crowd['per_s']:.0f}", f"{crowd['good_per_s']:.0f}")
        counts = (f"{100 * each['kept']:.0f} %", f"{crowd['overloaded']:,}", f"{crowd['outcome_unknown']:,}")
        times = (f"{crowd['longest_s']:.1f}", "never" if normal_s is None else f"{normal_s:.1f}")
        grid.add(
            str(number),
            f"{each['at_once_s']:.1f} s",
            f"{each['at_once_refused']:,}",
            f"{each['at_once_lost']:,}",
            *figures,
            *counts,
            *times,
        )
    out.print(grid)
    return Exit.NO if lost else Exit.DONE


@command
def tally(
    rate: Annotated[int, typer.Option("--rate", help="Total increments per second across all clients.", min=1)] = 100_000,
    clients: Annotated[int, typer.Option("--clients", help="Number of clients.", min=1, max=1_000)] = 6,
    seconds: Seconds = 10.0,
    kill_gateway: Annotated[
        bool, typer.Option("--kill-gateway", help="During the run, kill (kill -9) the node that serves half of the clients.")
    ] = False,
    folder: InFolder = None,
) -> None:
    """Measure the throughput of increments to a single tally.

    At the end, the tally must equal the sum of all increments.

    Exit codes: 0 the sum is correct. 1 a run failed, or the sum is wrong.

    Example: moot bench tally --rate 100000 --kill-gateway
    """
    from chaos.bench.tally import bench_tally

    found = run_benchmark(bench_tally, folder, rate=rate, seconds=seconds, clients=clients, kill_gateway=kill_gateway)
    say(f"{found['added']:>12,} were added by {counted(clients, 'client')}, and the tally has exactly that")
    say(f"{found['added_per_s']:>12,} additions a second, in {counted(found['commands_per_s'], 'message')}")
    say(f"{found['cpu_us_per_add']:>12.2f} µs of CPU of the nodes for an addition")
    say(f"{found['p50_ms']:>12.1f} ms until the answer (median); {found['p99_ms']:.1f} ms for 99 %")


@command
def http(
    seconds: Seconds = 2.0,
    levels: Annotated[str, typer.Option("--levels", help="Concurrency levels (messages in flight), comma-separated.")] = "1,64",
    repeat: Annotated[int, typer.Option("--repeat", help="Number of runs per level; medians are shown.", min=1)] = 5,
    folder: InFolder = None,
) -> None:
    """Compare the CPU cost of a message sent as an HTTP POST with the same message sent over gRPC.

    Each concurrent message uses its own persistent connection. The client is h2load (Debian package: nghttp2-client).

    Exit codes: 0 success. 1 a run failed. 2 invalid usage, or a program is missing.

    Example: moot bench http --levels 64
    """
    wanted = positive_numbers("--levels", levels)
    from chaos.bench.http import WAYS, bench_http

    found = run_benchmark(bench_http, folder, levels=wanted, seconds=seconds, repeat=repeat)
    grid = table(">in flight", "by", ">answered/s", ">CPU us of the node", ">x gRPC")
    for level in found["levels"]:
        for variant, name in WAYS.items():
            figures = level[variant]
            ratio = f"{figures['ratio']:.2f}" if "ratio" in figures else ""
            grid.add(f"{level['in_flight']}", name, f"{figures['per_s']:,}", f"{figures['cpu_us']:,}", ratio)
    out.print(grid)


@command
def views(
    commands: Annotated[int, typer.Option("--commands", help="Number of commands per measurement.", min=10)] = 300,
) -> None:
    """Measure the cost of one change to a large document, or to a document with many viewers.

    The baseline is a small document with few viewers. Everything runs in one process.

    Exit codes: 0 success.

    Example: moot bench views --json
    """
    from chaos.bench.views import bench_views

    found = bench_views(_tell, commands=commands)
    _report(found)
    grid = table("case", ">size", ">viewers", ">command us", ">deltas us", ">us/viewer", ">delta bytes", ">x small")
    for case in found["cases"]:
        for which in ("small", "large"):
            values = case[which]
            ratio = f"{case['ratio']['command']:.2f}, {case['ratio']['deltas']:.2f}" if which == "large" else ""
            grid.add(
                case["case"],
                f"{values['size']:,}",
                f"{values['viewers']:,}",
                f"{values['command_us']:.1f}",
                f"{values['deltas_us']:.1f}",
                f"{values['us_per_viewer']:.2f}",
                f"{values['delta_bytes']:,}",
                ratio,
            )
    out.print(grid)


@command
def steps(
    budget: Annotated[
        int, typer.Option("--steps", help="Number of steps per operation. Times are scaled to one million steps.", min=10_000)
    ] = 1_000_000,
    only: Annotated[str, typer.Option("--only", help="Measure only the operations that contain this text.")] = "",
) -> None:
    """Measure how long a non-terminating handler runs, for each kind of operation.

    Each handler repeats one operation until it exhausts the default step budget. Times are process CPU time and include the
    rollback.

    Exit codes: 0 success. 2 no operation matches --only.

    Example: moot bench steps --only self.rows
    """
    from chaos.bench.steps import OPERATIONS, bench_steps

    if not any(only in operation for operation in OPERATIONS):
        raise WrongUsage(f"no benchmark operation has {only!r} in its name")
    found = bench_steps(_tell, steps=budget, only=only)
    _report(found)
    grid = table("operation", ">seconds")
    for row in found["operations"]:
        grid.add(row["operation"], f"{row['seconds']:.2f}")
    out.print(grid)


@command
def wasm(commands: Annotated[int, typer.Option("--commands", help="Number of commands per counter.", min=10)] = 300) -> None:
    """Measure the counter template of `moot new` in Python and in each language that compiles to WebAssembly.

    A compute-heavy command is also measured. The languages run in turn in one process, and times are CPU time. TypeScript,
    JavaScript and Python in WebAssembly need their compilers; the other languages ship with a prebuilt module.

    Exit codes: 0 success. 1 a compiler failed. 4 the package wasmtime is missing.

    Example: moot bench wasm
    """
    from chaos.bench.wasm import bench_wasm

    found = bench_wasm(_tell, commands=commands)
    _report(found)
    grid = table(
        "counter in", ">module KB", ">compile ms", ">native KB", ">call us", ">command us", ">steps", ">100 operations us"
    )
    for lang, row in found["languages"].items():
        cells = (f"{row[name] / factor:,.0f}" if name in row else "" for name, factor in _WASM_COLUMNS.items())
        grid.add(lang, *cells)
    out.print(grid)
    for lang, install in found["missing"].items():
        say(f"no compiler for {lang} is installed: {install}", "dim")


_WASM_COLUMNS: Final = {
    "module_bytes": 1000,
    "compile_ms": 1,
    "native_bytes": 1000,
    "call_us": 1,
    "command_us": 1,
    "steps": 1,
    "work_us": 1,
}
"""The divisor that converts each metric in the result to its display unit."""
