"""Tests that nodes follow the conventions of Kubernetes and OpenTelemetry. Spans go only to a collector on loopback."""

from __future__ import annotations

import os
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

from cluster.errors import ConfigurationInvalid
from cluster.foundation.config import NodeConfig, load, settings
from cluster.foundation.environment import export_timeout_ms
from cluster.health import default_address
from cluster.node.assembly.services import build_span_export
from cluster.shard.accounting.traces import CALL, Span

BASE, COMPLETE = "OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"


def loaded(environment, path: Path | None = None) -> NodeConfig:
    return load(path, environment, {"node_id": "n1", "data_dir": "d"})


@pytest.mark.parametrize("protocol", ["tcp", "udp", "sctp"])
def test_service_links_never_change_settings(protocol, tmp_path, monkeypatch):
    link, file = f"{protocol}://10.96.0.7:80", tmp_path / "moot.toml"
    file.write_text("metrics_port = 9100")
    links = {f"MOOT_{each.name.upper()}": link for each in settings() if each.name.endswith("_port")}
    assert loaded(links, file) == loaded({}, file)
    monkeypatch.setenv("MOOT_CLIENT_PORT", link)
    assert default_address() == "127.0.0.1:7400"


@pytest.mark.parametrize(("written", "meant"), [("true", "on"), ("false", "off"), ("1", "on"), ('"No"', "off"), ('"ON"', "on")])
def test_switches_accept_booleans(written, meant, tmp_path):
    file = tmp_path / "moot.toml"
    file.write_text(f"insecure = {written}")
    assert loaded({}, file).insecure == loaded({"MOOT_INSECURE": written.strip('"')}).insecure == meant


def test_true_does_not_choose_among_several_modes():
    with pytest.raises(ConfigurationInvalid, match=r"off \| network"):
        loaded({"MOOT_CHAOS": "true"})


@pytest.mark.parametrize(
    ("sampler", "argument", "permille"),
    [
        ("always_on", "", 1000),
        ("ALWAYS_OFF", "", 0),
        ("parentbased_traceidratio", "0.25", 250),
        ("traceidratio", "1e-6", 1),
        ("traceidratio", "nan", 1000),
        ("xray", "", 10),
    ],
)
def test_the_sampler_is_the_default_rate(sampler, argument, permille):
    variables = {"OTEL_TRACES_SAMPLER": sampler, "OTEL_TRACES_SAMPLER_ARG": argument}
    assert loaded(variables).traces_permille == permille
    assert loaded(variables | {"MOOT_TRACES_PERMILLE": "7"}).traces_permille == 7


def test_the_timeout_is_in_milliseconds():
    given = ("2500", "10", "soon")
    assert [export_timeout_ms({"OTEL_EXPORTER_OTLP_TIMEOUT": each}, 5000) for each in given] == [2500, 1000, 5000]


@pytest.fixture
def collector():
    """A collector that serves one request for each call of `handle_request`."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["content-length"]))
            (spans,) = ExportTraceServiceRequest.FromString(body).resource_spans
            server.received = {"path": self.path} | {each.key: each.value.string_value for each in spans.resource.attributes}
            self.send_response_only(200)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.timeout = 60
        yield server


@pytest.fixture
def configured(collector, monkeypatch):
    """A function that sets variables, with the collector's address in place of `HOST`, and loads the configuration."""

    def configure(variables) -> NodeConfig:
        for name, value in (variables | {"no_proxy": "127.0.0.1"}).items():
            monkeypatch.setenv(name, value.replace("HOST", f"127.0.0.1:{collector.server_port}"))
        return loaded(os.environ)

    return configure


@pytest.mark.parametrize(
    ("variables", "expected"),
    [
        ({"MOOT_TRACES": "http://HOST/"}, {"path": "/v1/traces", "service.name": "moot", "service.instance.id": "n1"}),
        ({"MOOT_TRACES": "http://HOST/own", COMPLETE: "http://HOST/other"}, {"path": "/own"}),
        ({BASE: "http://HOST/otlp/", COMPLETE: ""}, {"path": "/otlp/v1/traces"}),
        ({BASE: "http://HOST/other", COMPLETE: "http://HOST/"}, {"path": "/"}),
        ({BASE: "http://HOST", "OTEL_SERVICE_NAME": "shop"}, {"path": "/v1/traces", "service.name": "shop"}),
        ({BASE: "http://HOST", "OTEL_RESOURCE_ATTRIBUTES": "service.name=a,team=b"}, {"service.name": "a", "team": "b"}),
    ],
)
async def test_spans_arrive_as_configured(variables, expected, configured, collector):
    export = build_span_export(configured(variables))
    assert export is not None
    serving = threading.Thread(target=collector.handle_request)
    serving.start()
    export.send([Span(CALL, bytes(range(24)), b"12345678", 1, 2, {}, "")])
    await export.stop()
    serving.join()
    assert collector.received.items() >= expected.items()


@pytest.mark.parametrize(
    "variables",
    [
        {"OTEL_TRACES_EXPORTER": "otlp"},
        {BASE: "http://HOST", "MOOT_TRACES": ""},
        {BASE: "http://HOST", "OTEL_TRACES_EXPORTER": "none"},
        {"MOOT_TRACES": "http://HOST", "OTEL_SDK_DISABLED": "TRUE"},
    ],
)
def test_tracing_stays_off(variables, configured):
    assert configured(variables).traces == ""


@pytest.mark.parametrize(
    "variables",
    [{BASE: "HOST"}, {BASE: "http://ann:secret@HOST"}, {BASE: "http://HOST", "OTEL_EXPORTER_OTLP_PROTOCOL": "grpc"}],
)
def test_an_unusable_collector_is_only_a_warning(variables, configured, caplog):
    assert build_span_export(configured(variables)) is None
    assert BASE in caplog.text
    assert "secret" not in caplog.text


def test_only_the_setting_requires_the_extra(configured, monkeypatch, caplog):
    monkeypatch.delitem(sys.modules, "cluster.node.telemetry.span_export", raising=False)
    monkeypatch.setitem(sys.modules, "opentelemetry.exporter.otlp.proto.http.trace_exporter", None)
    config = configured({BASE: "http://HOST"})
    assert build_span_export(config) is None
    assert "moot[traces]" in caplog.text
    assert "MOOT_TRACES" not in config.to_environment(), "supervised nodes would require it"
    with pytest.raises(ConfigurationInvalid, match="not installed"):
        build_span_export(configured({"MOOT_TRACES": "http://HOST"}))
