"""Prints docs/settings.md: all node settings, and all environment variables that Moot reads.

    python -m docs.generators.settings > docs/settings.md

The settings come from cluster/foundation/config.py. Tests compare the file with the output of this module, and the listed
variables with those that the source reads.
"""

from __future__ import annotations

import re
from typing import Any, Final

from cluster.foundation.config import MAY_DIFFER, MUST_AGREE, NEW_CLUSTER, NEW_NODE, RESTART, SHOULD_AGREE, Setting, settings

GROUPS: Final[dict[str, tuple[str, ...]]] = {
    "Name, data and addresses": (
        "node_id",
        "data_dir",
        "instance_id",
        "role",
        "processes",
        "host",
        "client_host",
        "client_port",
        "shared_client_port",
        "peer_port",
        "gossip_port",
        "http_port",
        "metrics_port",
        "advertise",
        "advertise_peer_port",
        "advertise_gossip_port",
        "advertise_clients",
        "shutdown_delay_ms",
        "labels",
    ),
    "Bootstrap or join a cluster": ("init", "initial_nodes", "join", "shard_count", "replication_factor"),
    "Security": (
        "secrets_file",
        "invitation",
        "router_credential",
        "client_names",
        "client_certificate",
        "client_key",
        "webhook_secrets",
        "http_origins",
        "insecure",
    ),
    "Limits for clients": ("principal_operations_per_second", "principal_bytes_per_second", "principal_streams_max"),
    "Disk and memory": (
        "disk_free_bytes_min",
        "log_bytes_max",
        "cache_bytes_max",
        "fsync_mode",
        "history_days",
        "uploads_kept_s",
    ),
    "Archive": (
        "archive",
        "archive_credentials",
        "archive_key_file",
        "archive_every_ms",
        "archive_backlog_bytes",
        "archive_days",
        "cold_after_days",
    ),
    "Placement of replicas": (
        "placement",
        "placement_follow_clients",
        "placement_dead_after_ms",
        "placement_warm_up_ms",
        "placement_balance_after_ms",
        "placement_moves_max",
        "placement_split_bytes",
        "placement_split_documents",
        "placement_split_load_percent",
        "snapshot_bytes_per_second",
    ),
    "Elections, reads and time slices": (
        "heartbeat_interval_ms",
        "election_timeout_ms",
        "lease_reads",
        "lease_drift_ms",
        "standby_delay_ms",
        "apply_slice_ms",
        "preemption",
        "runaway_cpu_ms",
        "runaway_memory_bytes",
        "watchdog_ms",
    ),
    "Traces": ("traces", "traces_permille", "traces_slow_ms", "traces_keys"),
    "Logs, tests and measurements": (
        "log_level",
        "log_format",
        "chaos",
        "checkpoints",
        "poison_hook",
        "halt_hook",
        "meter_hook",
        "divergence_hook",
    ),
}
_HEAD: Final = f"""\
# Settings

A node reads its settings from the `moot.toml` file given by `--config`. Environment variables override the file, and flags
override both:

| In `moot.toml` | Environment variable | Flag of `moot node start` |
|---|---|---|
| `client_port = 7500` | `MOOT_CLIENT_PORT=7500` | `--client-port 7500` |
| `cache_bytes_max = "1 GiB"` | `MOOT_CACHE_BYTES_MAX=1GiB` | `--cache-bytes-max 1GiB` |
| `join = ["10.0.0.1:7401", "10.0.0.2:7401"]` | `MOOT_JOIN=10.0.0.1:7401,10.0.0.2:7401` | `--join 10.0.0.1:7401,10.0.0.2:7401` |
| `zone = "rack-1"` under `[labels]` | `MOOT_LABELS=zone=rack-1` | `--labels zone=rack-1` |

`moot config show --sources` prints the values that a node would start with, and the source of each. Unknown settings in the
file are rejected. `true` and `false` are accepted for `on` and `off`. Kubernetes service links, such as
`MOOT_PEER_PORT=tcp://10.96.0.7:7401`, are ignored.

Settings cannot be changed while a node is running. The "Change" column shows when a new value takes effect:

| Change | When a new value takes effect |
|---|---|
| {RESTART} | On the node's next start. Use a [rolling restart](operations.md#restart-all-nodes). |
| {NEW_NODE} | Only on a node whose `data_dir` is empty. |
| {NEW_CLUSTER} | Only when a cluster is bootstrapped. |

The "Nodes" column shows whether the nodes of a cluster need the same value:

| Nodes | If the values differ |
|---|---|
| {MUST_AGREE} | Initial nodes [reject each other](operations.md#nodes-that-disagree). Later, a node only logs a warning. |
| {SHOULD_AGREE} | That is safe, as during a rolling restart, but the behavior depends on the node that leads or serves. |
| {MAY_DIFFER} | The setting concerns only its own node. |

Limits on documents are not node settings: they are [configured per space](limits.md#set-limits-for-one-space), and
`moot space settings SPACE` shows them.
"""
VARIABLES: Final[dict[str, dict[str, str]]] = {
    "Cluster selection": {
        "MOOT_ADDRESS": "Same as `--address`: comma-separated node addresses",
        "MOOT_CONTEXT": "Same as `--context`: the name of a saved context, or the path of a context file",
        "MOOT_CLUSTER": "Same as `--data`: the directory of a cluster created by `moot up`",
        "MOOT_PRINCIPAL": "Same as `--as`: the principal in a plain cluster",
        "MOOT_CONFIG": "Same as `--config`: the path of a node's `moot.toml`",
        "XDG_CONFIG_HOME": "The directory whose `moot/` subdirectory holds saved contexts. Default: `~/.config`",
        "grpc_proxy": "A proxy between clients and the cluster; see [Clients](authoring/clients.md#proxies-and-forks)",
    },
    "Archive credentials": {
        "AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY": "Credentials for `s3://`",
        "AWS_ENDPOINT_URL, AWS_ENDPOINT_URL_S3, AWS_ENDPOINT": "The endpoint of an S3-compatible service",
        "GOOGLE_APPLICATION_CREDENTIALS": "The path of a key file for `gs://`",
        "GOOGLE_SERVICE_ACCOUNT, GOOGLE_SERVICE_ACCOUNT_KEY": "The path of a key file, or the key itself",
        "AZURE_STORAGE_ACCOUNT_NAME": "The account for `az://`. Requires one of the next three rows",
        "AZURE_STORAGE_ACCOUNT_KEY": "The account key",
        "AZURE_STORAGE_SAS_TOKEN": "A shared access signature (SAS) token",
        "AZURE_TENANT_ID, AZURE_CLIENT_ID, AZURE_CLIENT_SECRET": "The credentials of a service principal",
        "AZURE_STORAGE_ENDPOINT, AZURE_ENDPOINT": "The endpoint of an Azure-compatible service",
    },
    "OpenTelemetry": {
        "OTEL_EXPORTER_OTLP_ENDPOINT": "The default of `traces`, as a base URL to which `/v1/traces` is appended",
        "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": "The default of `traces`, as a complete URL. Overrides the previous row",
        "OTEL_EXPORTER_OTLP_PROTOCOL, OTEL_EXPORTER_OTLP_TRACES_PROTOCOL": "With `grpc`, both endpoints are ignored",
        "OTEL_SDK_DISABLED, OTEL_TRACES_EXPORTER": "`true` and `none`, respectively, disable tracing even if `traces` is set",
        "OTEL_TRACES_SAMPLER, OTEL_TRACES_SAMPLER_ARG": "The default of `traces_permille`. Sampling is always parent-based",
        "OTEL_EXPORTER_OTLP_TIMEOUT, OTEL_EXPORTER_OTLP_TRACES_TIMEOUT": "In milliseconds, at least 1000. Default: 5000",
        "OTEL_BSP_SCHEDULE_DELAY": "The batching delay in milliseconds. Default: 1000",
    },
    "Programs": {
        "COLUMNS": "The width of tables when the output is not a terminal",
        "DISPLAY, WAYLAND_DISPLAY": "On Linux, `moot play` opens a browser only if one of these is set",
        "GRPC_VERBOSITY": "The log level of gRPC. `moot` defaults it to `ERROR`",
        "PYTHONHASHSEED": "`moot chaos sim` defaults it to 0, so that runs are reproducible",
        "PYTHONOPTIMIZE": "Ignored by `moot`, because all replicas must have the same assertions and docstrings",
    },
}
"""The environment variables that are not settings, with their meanings. A key can list several names."""
_UNITS: Final = {"TiB": 40, "GiB": 30, "MiB": 20, "KiB": 10, "B": 0}


def page() -> str:
    """Return docs/settings.md as Markdown."""
    described = {setting.name: setting for setting in settings()}
    lines = [_HEAD]
    for title, names in GROUPS.items():
        lines += [
            f"## {title}",
            "",
            "| Setting | Default | Values | Change | Nodes | Description |",
            "|---|---|---|---|---|---|",
        ]
        lines += [_row(described[name]) for name in names]
        lines.append("")
    lines += ["## Other environment variables", ""]
    for title, variables in VARIABLES.items():
        lines += [f"### {title}", "", "| Variable | Description |", "|---|---|"]
        lines += [f"| `{names.replace(', ', '`, `')}` | {meaning} |" for names, meaning in variables.items()]
        lines.append("")
    return "\n".join(lines).rstrip("\n") + "\n"


def _row(setting: Setting) -> str:
    cells = (f"`{setting.name}`", _default(setting), _values(setting), setting.change, setting.agreement, setting.why)
    return f"| {' | '.join(cell.replace('|', '&#124;') for cell in cells)} |"


def _default(setting: Setting) -> str:
    if setting.default in (None, "", ()):
        return ""
    return f"`{_size(setting.default)}`" if setting.unit == "bytes" else f"`{setting.default}`"


def _values(setting: Setting) -> str:
    if setting.unit == "bytes":
        return re.sub(r"[0-9]+", lambda found: _size(int(found[0])), setting.legal)
    return f"{setting.legal} {setting.unit}".rstrip()


def _size(count: Any) -> str:
    """Format a byte count in the syntax of `moot.toml`, without the quotes."""
    whole = (f"{count >> bits} {unit}" for unit, bits in _UNITS.items() if count >> bits and count % (1 << bits) == 0)
    return next(whole, "0")


if __name__ == "__main__":
    print(page(), end="")
