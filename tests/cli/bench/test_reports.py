"""Tests how `moot bench` turns options into a run, and its result into tables and an exit code. No benchmark runs."""

from collections import defaultdict
from importlib import import_module
from itertools import count
from unittest.mock import AsyncMock, Mock

import pytest

from cluster.cli.bench.neighbours import HEAVY_COLUMNS, UPGRADE_COLUMNS
from cluster.cli.bench.scale import COUNTS, USAGE
from cluster.foundation.command_errors import Exit
from tests.cli.printed_rows import rows_in
from tests.cli.terminal import called

MACHINE = {"cores": 2, "machine": "x86"}
SPREAD = {"min_ms": 100, "p50_ms": 200, "max_ms": 3000}
RUNAWAYS = ("runaways.bench_runaways", "unmetered_runaways.bench_unmetered_runaways", "neighbours.runs.bench_neighbours")
SYNCHRONOUS = ("bench_views", "bench_steps", "bench_wasm")


def numbered(names):
    """Return figures with the values 1, 2, 3 and so on, in the order of their names."""
    return dict(zip(names.split(), count(1)))


@pytest.fixture
def bench(monkeypatch, tmp_path):
    """Run a command whose benchmark has this result. Returns the exit code, the rows below the interpreter, and the options."""

    def run(command, benchmark, result):
        if command.startswith("runaways"):  # its options select one of three benchmarks
            for other in RUNAWAYS:
                monkeypatch.setattr(f"chaos.bench.{other}", AsyncMock(side_effect=AssertionError(other)))
        fake = (Mock if benchmark.endswith(SYNCHRONOUS) else AsyncMock)(return_value=result)
        monkeypatch.setattr(f"chaos.bench.{benchmark}", fake)
        done = called("bench", *command.split(), cwd=tmp_path)
        if done.code == Exit.USAGE:
            fake.assert_not_called()
            return done.code, done.err, None
        return done.code, rows_in(done.out)[1:], fake.call_args.kwargs

    return run


STAGE = defaultdict(lambda: 2, documents=1000, rss_bytes={"n1": 1 << 20, "n2": 5 << 20})
SERVICE = numbered("per_s p50_ms p99_ms cpu_us_per_request_all")
CROWD = numbered("sockets ready_s kb new_client_ms new_nodes_ms client_us nodes_us longest_s") | {"unanswered": 0}
VIEW = numbered("size viewers command_us deltas_us us_per_viewer delta_bytes")

REPORTS = {
    "strangers": (
        "strangers.bench_strangers",
        {"kinds": {"body": numbered("begun mib visits longest_ms") | {"unanswered": 0, "first_unanswered": ""}}},
        ["body | 1 | 2 | 3 | 4 | 0"],
    ),
    "failover": (
        "failover.bench_failover",
        {"kinds": {"kill": {"etcd": SPREAD, "moot": SPREAD}}},
        ["kill | moot | 200 | 3,000 | 100", "kill | etcd | 200 | 3,000 | 100"],
    ),
    "gossip": ("gossip.bench_gossip", {"moot": SPREAD}, ["moot | 200 | 3,000 | 100"]),
    "idle": (
        "idle.bench_idle",
        {name: {"n1": value} for name, value in numbered("replicas cpu_percent cpu_percent_baseline bytes_per_group").items()}
        | {"rss_bytes": {"n1": 5 << 20}, "start_s": 6, "leaders_s": 7, "first_use_ms": []},
        ["n1 | 1 | 2.00 | 3.00 | 4 | 5", "6.0 s from start until every gateway answered"],
    ),
    "aggregate": (
        "aggregate.bench_aggregate",
        numbered("first_ms p50_ms p99_ms longest_ms"),
        ["the first time: all documents are counted | 1.0", "later, while documents change: median | 2.0", "99 % | 3.0"],
    ),
    "query": (
        "query.bench_query",
        {"list": numbered("p50_ms p99_ms node_cpu_ms"), "document": numbered("node_cpu_ms p99_ms p50_ms")}
        | numbered("cpu_ratio batch_cpu_ratio"),
        ["a list | 1.0 | 2.0 | 3.0", "a document | 3.0 | 2.0 | 1.0", "1.00 times the CPU time of a document"],
    ),
    "grow": (
        "grow.bench_grow",
        {"steps": [STAGE], "ratio": defaultdict(lambda: None, rss_bytes=1.5), **numbered("nodes shards active")},
        ["memory of a node, MiB | 3 | 1.50", "after its restart | 0", "documents in memory | 2"],
    ),
    "links": (
        "links.bench_links",
        dict.fromkeys(("one_node", "two_nodes"), numbered("writes p50_ms p99_ms cpu_us_per_update"))
        | {"ring_silent": True, "ring_updates": 9},
        ["at one node | 1 | 2 | 3 | 4", "at two nodes in turn | 1 | 2 | 3 | 4"],
    ),
    "services": (
        "services.bench_services",
        {"levels": [defaultdict(lambda: SERVICE, in_flight=32)], "lines": {"grpc": 300, "documents": 40}},
        ["documents in one process, one copy | 32 | 1 | 2.0 | 3.0 | 4 | 40"],
    ),
    "crowd": (
        "crowd.bench_crowd",
        defaultdict(lambda: CROWD),
        ["a connection for each | 1 | 2 | 3 | 4 | 5 | 6 | 7 | 8 | 0"],
    ),
    "crowd --overload": (
        "overload.bench_overload",
        [
            numbered("at_once_s at_once_refused")
            | {"at_once_lost": 0, "usual": {"good_per_s": 8}, "kept": 0.5, "normal_s": None}
            | {"crowd": numbered("per_s good_per_s overloaded longest_s") | {"outcome_unknown": 0, "other_errors": 0}}
        ],
        ["1 | 1.0 s | 2 | 0 | 8 | 1 | 2 | 50 % | 3 | 0 | 4.0 | never"],
    ),
    "http": (
        "http.bench_http",
        {"levels": [defaultdict(lambda: numbered("per_s cpu_us ratio"), in_flight=64, grpc=numbered("per_s cpu_us"))]},
        ["64 | gRPC | 1 | 2", "64 | POST, HTTP/1.1 | 1 | 2 | 3.00", "64 | POST, HTTP/2 | 1 | 2 | 3.00"],
    ),
    "views": (
        "views.bench_views",
        {"cases": [{"case": "rows", "small": VIEW, "large": VIEW, "ratio": numbered("command deltas")}]},
        ["rows | 1 | 2 | 3.0 | 4.0 | 5.00 | 6", "rows | 1 | 2 | 3.0 | 4.0 | 5.00 | 6 | 1.00, 2.00"],
    ),
    "steps": ("steps.bench_steps", {"operations": [{"operation": "pass", "seconds": 0.5}]}, ["pass | 0.50"]),
    "wasm": (
        "wasm.bench_wasm",
        {"languages": {"c": {"module_bytes": 4000, "steps": 9}}, "missing": {"rust": "rustup"}},
        ["c | 4 | 9", "no compiler for rust is installed: rustup"],
    ),
    "operations": (
        "pauses.operations.bench_operations",
        {"steps": [{"step": "split", **numbered("seconds longest_turn_ms")}], **MACHINE},
        ["split | 1.0 | 2.0", "100,000 documents, 2 cores x86"],
    ),
    "transfer": (
        "transfer.bench_transfer",
        {"steps": [{"documents": 5000, "step": "export", **numbered("per_second cpu_us command_mib node_mib")}], **MACHINE},
        ["5,000 | export | 1 | 2 | 3 | 4"],
    ),
    "typed": (
        "typed.bench_typed",
        {
            "writes": [defaultdict(lambda: {"cpu_us": 7}, in_flight=8)],
            "neighbor": dict.fromkeys(("generic", "typed", "ratio"), numbered("p50_ms p99_ms updates_per_s")),
        },
        [
            "CPU us/write, 8 in flight | 7.00 | 7.00 | 7.00",
            "write p50 ms beside the watchers | 1.00 | 1.00 | 1.00",
            "write p99 ms beside the watchers | 2.00 | 2.00 | 2.00",
            "updates/s to all watchers | 3.00 | 3.00 | 3.00",
        ],
    ),
    "scale --sizes 3,9": (
        "scale.counts.bench_scale",
        {"clusters": [dict.fromkeys(COUNTS, 1.5), dict.fromkeys(COUNTS, 1234.4)]},
        [f"{label} | 1.5 | 1,234" for label in COUNTS.values()],
    ),
    "scale --live 3": (
        "scale.live.bench_scale_live",
        dict.fromkeys(USAGE, numbered("mean max")),
        [f"{label} | 1 | 2" for label in USAGE.values()],
    ),
    "runaways": (
        "unmetered_runaways.bench_unmetered_runaways",
        {"runaways": [{"name": "loop", "place": "view", "ended": "stopped", "wait_ms": 2000}], "longest_wait_ms": 2000},
        ["loop | view | stopped | 2,000 ms", "longest wait of the neighbour: 2,000 ms"],
    ),
}
"""For each command: its benchmark, a result that passes, and the first rows below the heading."""


@pytest.mark.parametrize("command", REPORTS)
def test_each_figure_of_a_result_is_in_its_column(bench, command):
    benchmark, result, expected = REPORTS[command]
    code, (_, *rows), _ = bench(command, benchmark, result)
    assert (code, rows[: len(expected)]) == (Exit.DONE, expected)


@pytest.mark.parametrize(("percent", "code"), [(50, Exit.DONE), (49, Exit.NO)])
def test_a_flood_must_leave_others_half_of_their_throughput(bench, percent, code):
    result = {
        "others_per_s": numbered("alone limited unlimited"),
        "kept_percent": {"limited": percent, "unlimited": 9},
        "flood_per_s": {"limited": 700, "unlimited": 8000},
        "limit": 700,
    }
    assert bench("flood", "flood.bench_flood", result)[:2] == (
        code,
        [
            "other principals | acked/s | retained | flood rate",
            "alone | 1",
            f"during a flood | 2 | {percent} % | 700/s",
            "during a flood without limits | 3 | 9 % | 8,000/s",
            "principal_operations_per_second = 700",
        ],
    )


@pytest.mark.parametrize(("problems", "code"), [([], Exit.DONE), (["n1 grew"], Exit.NO)])
def test_memory_is_compared_from_the_end_of_the_warm_up(bench, problems, code):
    server = {"server": "n1", "mib": list(range(1, 11)), "full_collections": 0}
    result = {"servers": [server], "transient_errors": 3, "problems": problems}
    ended, (_, *rows), _ = bench("failures", "failures.bench_failures", result)
    assert ended == code
    assert rows == ["n1 | 5 | 10 | 0", "200,000 failures, of which 3 ended in a transient error instead", *problems]


def test_metered_runaways_are_shown_in_budgets(bench):
    row = {"place": "alarms", "language": "python", **numbered("runs budget_ms spent_budgets wait_budgets")}
    result = {"runaways": [row], "longest_wait_budgets": 4}
    code, rows, options = bench("runaways --trigger alarms", "runaways.bench_runaways", result)
    assert (code, rows[1], options["seconds"]) == (Exit.NO, "alarms | python | 1 | 2 | 3.0 | 4.00", 15)


def test_a_background_upgrade_is_shown_with_its_rates(bench):
    row = {"workload": "background-upgrade", "on": numbered(" ".join(UPGRADE_COLUMNS | HEAVY_COLUMNS))}
    result = {"workloads": [row], "ordinary": [], "repeat": 1, "seconds": 4.0, "nodes": 1} | MACHINE
    _, rows, _ = bench("runaways --workload background-upgrade", "neighbours.runs.bench_neighbours", result)
    assert rows[3:5] == [
        "workload | preemption | upgrades/s alone | beside the neighbours",
        "background-upgrade | on | 1.0 | 2.0",
    ]


def test_workloads_are_shown_with_and_without_preemption(bench):
    heavy = numbered("p99_alone_ms p99_same_shard_ms p99_other_shard_ms longest_turn_ms idle_duration_ms")
    ordinary = numbered("acked_per_s nodes_cpu_us")
    result = {
        "workloads": [{"workload": "report", "on": heavy}],
        "ordinary": [{"in_flight": 64, "on": ordinary, "off": numbered("nodes_cpu_us acked_per_s"), "ratio": ordinary}],
        **{"repeat": 1, "seconds": 4.0, "nodes": 1} | MACHINE,
    }
    _, rows, options = bench("runaways --workload report", "neighbours.runs.bench_neighbours", result)
    plan = options["plan"]
    assert (options["workloads"], plan.nodes, plan.seconds, plan.repeat, plan.compare) == (["report"], 1, 4, 1, False)
    assert rows == [
        "workload | preemption | p99 alone | same shard | other shard | longest turn | duration",
        "report | on | 1.0 | 2.0 | 3.0 | 4.0 | 5.0",
        "Times are in ms. The longest turn is CPU time, and the duration is that of one operation on an idle node.",
        "in flight | preemption | acked/s | nodes' CPU us/msg",
        "64 | on | 1.0 | 2.0",
        "off | 2.0 | 1.0",
        "on/off | 1.00 | 2.00",
        "1 node, medians of 1 x 4 s, 2 cores x86",
    ]


def test_each_workload_of_pauses_runs_at_its_own_sizes(bench):
    run = {"workload": "etcd", "size": 10_000, **numbered("p50_ms p99_ms p999_ms max_ms")}
    result = {"runs": [run], **numbered("nodes rate seconds"), **MACHINE}
    _, rows, options = bench("pauses --workloads etcd,rooms", "pauses.runs.bench_pauses", result)
    assert options["runs"] == [("etcd", 10_000), ("etcd", 100_000), ("rooms", 250), ("rooms", 2500)]
    assert rows[1] == "etcd | 10,000 | 1.0 | 2.0 | 3.0 | 4.0"


def test_searches_are_shown_beside_those_of_sqlite(bench):
    run = {"documents": 1000, "moot": {"failover_ms": 1}, "sqlite": {"failover_ms": 2}}
    _, rows, options = bench("search", "search.runs.bench_search", {"runs": [run]})
    assert rows == ["1,000 notes | Moot | SQLite", "election and first search (ms) | 1.00 | 2.00"]
    assert options["sizes"] == (10_000, 100_000)


def test_each_part_of_regions_has_a_table_with_ratios_only_where_etcd_ran(bench):
    times = numbered("p50_ms p99_ms")
    stay = {"gateway": "A", **numbered("limit_ms best_ms"), "samples_ms": [9, 8, 7]}
    parts = {
        "latency": {"limit_ms": 30, "write": {"moot": times, "etcd": times, "ratio_p50": 0.5}, "read": {"moot": times}},
        "move": numbered("round_trip_ms documents_mib carried_mib move_mib_per_s stream_mib_per_s ratio relay_cpu_percent"),
        "leaders": {"stays": [stay | {"seconds": 40}, stay | {"seconds": None}]},
        "files": {"round_trip_ms": 100, "gateways": {"far": {"upload_ms": 1500, "download_ms": 300}}},
        "failover": {"moot": SPREAD},
    }
    _, rows, options = bench("regions --against etcd", "regions.run.bench_regions", {"parts": parts})
    assert (options["parts"], options["plan"].etcd) == (list(parts), True)
    assert rows == [
        "latency | system | limit ms | p50 ms | p99 ms | x etcd",
        "write | moot | 30.0 | 1.0 | 2.0 | 0.50",
        "write | etcd | 30.0 | 1.0 | 2.0",
        "read | moot | 30.0 | 1.0 | 2.0",
        "round trip ms | documents MiB | sent MiB | move MiB/s | TCP MiB/s | x TCP | relay CPU %",
        "1 | 2 | 3 | 4 | 5 | 6 | 7",
        "clients at | limit ms | best ms | first ms | last ms | within 1.2 x best after s",
        "A | 1 | 2 | 9 | 7 | 40",
        "A | 1 | 2 | 9 | 7 | not reached",
        "file through | upload ms | round trips | download ms | round trips",
        "far node | 1,500 | 15.0 | 300 | 3.0",
        "failover | min ms | p50 ms | max ms | x etcd",
        "moot | 100 | 200 | 3,000",
    ]


@pytest.mark.parametrize(
    ("command", "benchmark", "summaries"),
    [
        ("editors", "editors.rounds.bench_editors", ["editors.rounds.cells"]),
        ("peers", "peers.rounds.bench_peers", ["peers.summary.cells"]),
        ("rooms", "rooms.rounds.bench_rooms", [f"rooms.summary.{name}_cells" for name in ("sustained", "peak", "rate")]),
    ],
)
def test_a_comparison_prints_each_of_its_summaries(bench, monkeypatch, command, benchmark, summaries):
    import_module(f"chaos.bench.{benchmark.rpartition('.')[0]}")  # otherwise it would import the fakes, and keep them
    for name in summaries:
        module, _, _ = name.rpartition(".")
        heads = "HEADS" if name.endswith(".cells") else name.split(".")[-1].replace("cells", "heads").upper()
        monkeypatch.setattr(f"chaos.bench.{module}.{heads}", ("summary",))
        monkeypatch.setattr(f"chaos.bench.{name}", Mock(return_value=[(name,)]))
    monkeypatch.setattr("chaos.bench.peers.summary.sentences", lambda found: [])
    result = {"warnings": [], "versions": {}, "systems": {}, "failed": [], "rows": [{}]}
    code, rows, _ = bench(command, benchmark, result | numbered("rooms members rounds seconds") | MACHINE)
    assert (code, rows[1:-1:2]) == (Exit.DONE, summaries)


@pytest.mark.parametrize(
    ("command", "benchmark", "cause"),
    [
        ("runaways --workload report --count 1", "neighbours.runs.bench_neighbours", "--workload cannot be combined"),
        ("runaways --compare", "unmetered_runaways.bench_unmetered_runaways", "require --workload"),
        ("peers --ways abacus", "peers.rounds.bench_peers", "not 'abacus'"),
        ("search --nodes 2", "search.runs.bench_search", "--nodes must be 1 or 3"),
        ("regions --parts move,speed", "regions.run.bench_regions", "--parts must be among"),
        ("regions --against serf", "regions.run.bench_regions", "--against must be etcd"),
        ("regions --regions 30,70", "regions.run.bench_regions", "--regions has 2 numbers"),
    ],
)
def test_invalid_options_start_nothing(bench, command, benchmark, cause):
    code, error, _ = bench(command, benchmark, None)
    assert (code, cause in error) == (Exit.USAGE, True)
