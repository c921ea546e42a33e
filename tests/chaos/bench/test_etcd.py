"""Tests for the etcd benchmark: request encoding, parsing of h2load's report, and detection of rejected puts."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from chaos.bench import etcd, h2load
from chaos.bench.etcd import EtcdCluster, EtcdFailed
from chaos.bench.h2load import Concurrency, ToolMissing
from chaos.bench.load import Job, open_target
from chaos.bench.measuring import RunFailed

REPORT = """\
starting benchmark...
spawning thread #0: 4 total client(s). 200 total requests
Application protocol: h2c
progress: 100% done

finished in 53.74ms, 3721.62 req/s, 269.33KB/s
requests: 200 total, 200 started, 200 done, 200 succeeded, 0 failed, 0 errored, 0 timeout
status codes: 200 2xx, 0 3xx, 0 4xx, 0 5xx
traffic: 14.47KB (14821) total, 448B (448) headers (space savings 94.11%), 6.32KB (6475) data
                     min         max         mean         sd        +/- sd
time for request:     1.83ms      5.47ms      3.76ms       898us    67.50%
time for connect:      150us       604us       358us       192us    50.00%
time to 1st byte:     5.53ms      5.90ms      5.68ms       175us    75.00%
req/s           :     944.09      980.02      958.89       15.26    75.00%
"""

installed = pytest.mark.skipif(
    not (shutil.which("etcd") and shutil.which("h2load")), reason="needs Debian's etcd-server and nghttp2-client"
)


def test_put_body_is_what_the_wire_format_says() -> None:
    body = h2load.grpc_body(etcd.encode_put(b"key", b"v" * 200))
    message = b"\x0a\x03key\x12\xc8\x01" + b"v" * 200
    assert body == b"\x00" + bytes([0, 0, 0, len(message)]) + message


@given(st.binary(max_size=300), st.binary(max_size=300))
def test_put_message_decodes_to_its_fields(key: bytes, value: bytes) -> None:
    assert etcd.decode(etcd.encode_put(key, value)) == {1: [key], 2: [value]}


@given(st.integers(0, 2**64 - 1))
def test_numbers_survive_the_wire(value: int) -> None:
    fields = etcd.decode(b"\x20" + etcd.varint(value))
    assert etcd.number(fields, 4) == value


@pytest.mark.parametrize("broken", [b"\x80", b"\x0a\x05abc", b"\x0d1234", b"\x0a"])
def test_truncated_or_unexpected_answer_is_refused(broken: bytes) -> None:
    with pytest.raises(ValueError, match="protobuf"):
        etcd.decode(broken)


def test_absent_fields_have_protobufs_defaults() -> None:
    assert (etcd.number({}, 4), etcd.message({}, 2)) == (0, {})


def test_report_is_read_in_its_own_units() -> None:
    summary = h2load.parse_summary(REPORT)
    assert (summary.succeeded, summary.failed) == (200, 0)
    assert summary.wall_s == pytest.approx(0.05374)
    assert summary.per_s == 3721.62
    assert (summary.mean_ms, summary.max_ms) == (3.76, 5.47)
    seconds = h2load.parse_summary(REPORT.replace("3.76ms", " 376us").replace("53.74ms", "1.50s"))
    assert seconds.mean_ms == pytest.approx(0.376)
    assert seconds.wall_s == 1.5


def test_only_2xx_count_as_success() -> None:
    assert h2load.parse_summary(REPORT.replace("200 2xx, 0 3xx, 0 4xx", "150 2xx, 0 3xx, 50 4xx")).succeeded == 150


@pytest.mark.parametrize("text", ["", "h2load: connection refused", REPORT.replace("time for request", "time")])
def test_invalid_report_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="not a report"):
        h2load.parse_summary(text)


def test_the_log_yields_sorted_latencies_of_successes() -> None:
    log = "1795500004780975\t200\t4450\n1795500004780972\t-1\t9\n1795500004780973\t200\t1480\n1795500004780973\t503\t3\n"
    assert h2load.parse_log(log) == [1.48, 4.45]


@given(st.integers(1, 4000))
def test_shape_has_exactly_the_requests_in_flight(in_flight: int) -> None:
    shape = Concurrency.of(in_flight)
    assert shape.in_flight == in_flight
    assert shape.clients in (1, 4)


def test_error_for_a_missing_program_names_its_package(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(ToolMissing, match="etcd is not installed; on Debian: apt-get install etcd-server"):
        EtcdCluster(tmp_path)


def test_error_for_an_etcd_that_exits_has_the_end_of_its_log(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    programs = tmp_path / "bin"
    programs.mkdir()
    for name, text in {"etcd": "#!/bin/sh\necho no such flag\nexit 3\n", "h2load": "#!/bin/sh\n"}.items():
        (programs / name).write_text(text)
        (programs / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{programs}:/usr/bin:/bin")
    cluster = EtcdCluster(tmp_path)
    with pytest.raises(EtcdFailed, match=r"(?s)exited with 3: no such flag"):
        cluster.start()
    assert cluster.members == []


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdCluster]:
    with EtcdCluster(tmp_path_factory.mktemp("etcd")) as running:
        yield running


@installed
@pytest.mark.parametrize("deadlines", [False, True])
async def test_the_revision_rises_with_each_acknowledged_put(cluster: EtcdCluster, deadlines: bool) -> None:
    job = Job([cluster.leader().address], cluster.pids, "etcd", 100, 7, 0.2, deadlines)
    async with open_target(job) as target:
        before = await target.applied()
        latencies_s = await target.write(iter(job.keys * 150))
        assert len(latencies_s) == await target.applied() - before == 1050


@installed
def test_refused_put_looks_like_success_to_h2load(cluster: EtcdCluster) -> None:
    """An empty key is refused with HTTP 200, because grpc-status is in the trailers. Only the server's count shows it."""
    leader = cluster.leader()
    before = leader.revision()
    load = h2load.run(leader.client_port, etcd.PUT, etcd.encode_put(b"", b"x"), Concurrency(1, 1), 5)
    assert load.succeeded == 5
    assert leader.revision() == before


@installed
async def test_a_refused_call_fails_the_run(cluster: EtcdCluster) -> None:
    async with open_target(Job([cluster.leader().address], {}, "etcd", 1, 1, 0.2)) as target:
        with pytest.raises(RunFailed, match="a call failed"):
            await target.write(iter(["key", ""]))


@installed
def test_exactly_one_member_leads(cluster: EtcdCluster) -> None:
    assert [member.is_leader() for member in cluster.members].count(True) == 1
