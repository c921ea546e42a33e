"""Interprets the environment variables that Kubernetes and OpenTelemetry define.

Platforms set these variables for every process, so a value that Moot cannot use never stops a node.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Final, NamedTuple

TRACES_PATH: Final = "/v1/traces"


class Variable(NamedTuple):
    """A value, and the name of the variable from which it was derived."""

    name: str
    value: str


def is_service_link(name: str, value: str) -> bool:
    """Whether Kubernetes set this variable for a Service, like `MOOT_PEER_PORT=tcp://10.96.0.7:7401` for `moot-peer`."""
    return name.endswith("_PORT") and value.startswith(("tcp://", "udp://", "sctp://"))


def tracing_disabled_by(environment: Mapping[str, str]) -> str:
    """Return the name of the variable that turns tracing off, or an empty string."""
    switches = {"OTEL_SDK_DISABLED": "true", "OTEL_TRACES_EXPORTER": "none"}
    return next((name for name, off in switches.items() if _first(environment, name).lower() == off), "")


def collector(environment: Mapping[str, str]) -> Variable | None:
    """Return the complete URL for spans. OpenTelemetry's default endpoint is not used, because tracing is opt-in."""
    if url := _first(environment, name := "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"):
        return Variable(name, url)
    if url := _first(environment, name := "OTEL_EXPORTER_OTLP_ENDPOINT"):
        return Variable(name, url.rstrip("/") + TRACES_PATH)
    return None


def selects_otlp_http(environment: Mapping[str, str]) -> bool:
    """Whether the variables allow OTLP over HTTP, the only protocol in which nodes export spans."""
    exporters = _first(environment, "OTEL_TRACES_EXPORTER") or "otlp"
    protocol = _first(environment, "OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "OTEL_EXPORTER_OTLP_PROTOCOL")
    return "otlp" in exporters.lower() and protocol.lower() != "grpc"


def sampled_permille(environment: Mapping[str, str]) -> Variable | None:
    """Return the sampling rate for calls without a trace context. A positive rate is never rounded to zero."""
    sampler = _first(environment, name := "OTEL_TRACES_SAMPLER").lower().removeprefix("parentbased_")
    ratios = {"always_on": 1.0, "always_off": 0.0, "traceidratio": _number(environment, 1.0, "OTEL_TRACES_SAMPLER_ARG")}
    if sampler not in ratios:
        return None
    ratio = min(ratios[sampler], 1.0)
    return Variable(name, str(max(round(ratio * 1000), 1) if ratio else 0))


def export_delay_ms(environment: Mapping[str, str], default: float) -> float:
    """Return the batching delay for spans."""
    return max(_number(environment, default, "OTEL_BSP_SCHEDULE_DELAY"), 1.0)


def export_timeout_ms(environment: Mapping[str, str], default: float) -> float:
    """Return the timeout of one export. It is at least a second, because values meant for the Python SDK are in seconds."""
    return max(_number(environment, default, "OTEL_EXPORTER_OTLP_TRACES_TIMEOUT", "OTEL_EXPORTER_OTLP_TIMEOUT"), 1_000.0)


def _first(environment: Mapping[str, str], *names: str) -> str:
    """Return the first value that is set. OpenTelemetry treats an empty variable as unset."""
    return next(filter(None, (environment.get(name, "").strip() for name in names)), "")


def _number(environment: Mapping[str, str], default: float, *names: str) -> float:
    try:
        number = float(_first(environment, *names))
    except ValueError:
        return default
    return number if 0 <= number < math.inf else default
