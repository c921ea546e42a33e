"""Prints docs/settings.md: the settings of a node, and all environment variables that Moot reads.

    python -m cluster.cli.settings_page > docs/settings.md

The settings are those of cluster/config.py. Tests compare the file with what this module prints, and the variables with those
that the source asks for.
"""

from __future__ import annotations

import re
from typing import Any, Final

from cluster.config import NEW_CLUSTER, NEW_NODE, RESTART, Setting, settings

GROUPS: Final[dict[str, tuple[str, ...]]] = {
    "Name, data and addresses": (
        "node_id",
        "data_dir",
        "host",
        "client_host",
        "client_port",
        "peer_port",
        "gossip_port",
        "http_port",
        "metrics_port",
        "advertise",
        "advertise_peer_port",
        "advertise_gossip_port",
        "advertise_clients",
        "labels",
    ),
    "Begin or join a cluster": ("init", "initial_nodes", "join", "shard_count", "replication_factor"),
    "Security": (
        "secrets_file",
        "invitation",
        "client_names",
        "client_certificate",
        "client_key",
        "http_origins",
        "insecure",
    ),
    "Limits for clients": ("principal_operations_per_second", "principal_bytes_per_second", "principal_streams_max"),
    "Disk and memory": ("disk_free_bytes_min", "cache_bytes_max", "fsync_mode", "history_days", "uploads_kept_s"),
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
        "apply_slice_ms",
        "runaway_cpu_ms",
        "runaway_memory_bytes",
        "watchdog_ms",
    ),
    "Traces": ("traces", "traces_permille", "traces_slow_ms", "traces_keys"),
    "Logs, tests and measurements": (
        "log_level",
        "log_format",
        "grpc_server",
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

Settings of a node come from the file that `--config` names, `moot.toml`. Environment variables override it, and flags override
both:

| in `moot.toml` | variable | flag of `moot node start` |
|---|---|---|
| `client_port = 7500` | `MOOT_CLIENT_PORT=7500` | `--client-port 7500` |
| `cache_bytes_max = "1 GiB"` | `MOOT_CACHE_BYTES_MAX=1GiB` | `--cache-bytes-max 1GiB` |
| `join = ["10.0.0.1:7401", "10.0.0.2:7401"]` | `MOOT_JOIN=10.0.0.1:7401,10.0.0.2:7401` | `--join 10.0.0.1:7401,10.0.0.2:7401` |
| `[labels]`, and below it `zone = "rack-1"` | `MOOT_LABELS=zone=rack-1` | `--labels zone=rack-1` |

`moot config show --sources` prints the values that a node would start with, and where each comes from. Unknown names in the
file are refused.

No setting changes while a node runs. The column "change" says when a new value counts:

| change | a new value counts |
|---|---|
| {RESTART} | From the next start of the node: [restart them one by one](operations.md#restart-all-nodes). |
| {NEW_NODE} | Only for a node whose `data_dir` is empty. |
| {NEW_CLUSTER} | Only for the first start of a cluster. |

Limits of documents belong to [their space](limits.md#set-limits-for-one-space), as `moot space settings SPACE` shows them.
"""
VARIABLES: Final[dict[str, dict[str, str]]] = {
    "Which cluster `moot` talks to": {
        "MOOT_ADDRESS": "as `--address`: addresses of nodes, separated by commas",
        "MOOT_CONTEXT": "as `--context`: the name of a saved context, or the path of a context file",
        "MOOT_CLUSTER": "as `--data`: the folder of a cluster of `moot up`",
        "MOOT_PRINCIPAL": "as `--as`: who acts in a plain cluster",
        "MOOT_CONFIG": "as `--config`: the `moot.toml` of a node",
        "XDG_CONFIG_HOME": "the folder in which `moot/` has the saved contexts; usually `~/.config`",
        "grpc_proxy": "a proxy between clients and the cluster, see [clients](authoring/clients.md#proxies-and-forks)",
    },
    "Keys of the archive": {
        "AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY": "for `s3://`",
        "AWS_ENDPOINT_URL, AWS_ENDPOINT_URL_S3, AWS_ENDPOINT": "the address of another service than Amazon's",
        "GOOGLE_APPLICATION_CREDENTIALS": "for `gs://`: the path of a key file",
        "GOOGLE_SERVICE_ACCOUNT, GOOGLE_SERVICE_ACCOUNT_KEY": "the same, or the key itself",
        "AZURE_STORAGE_ACCOUNT_NAME": "for `az://`, with one of the next rows",
        "AZURE_STORAGE_ACCOUNT_KEY": "the key of the account",
        "AZURE_STORAGE_SAS_TOKEN": "a token for it",
        "AZURE_TENANT_ID, AZURE_CLIENT_ID, AZURE_CLIENT_SECRET": "an application that may use it",
        "AZURE_STORAGE_ENDPOINT, AZURE_ENDPOINT": "the address of another service than Microsoft's",
    },
    "Programs": {
        "COLUMNS": "the width of tables, where the output is no terminal",
        "DISPLAY, WAYLAND_DISPLAY": "whether `moot play` opens a browser on Linux",
        "GRPC_VERBOSITY": "messages of gRPC itself; `moot` sets it to `ERROR`, if it is not set",
        "PYTHONHASHSEED": "`moot chaos sim` sets it to 0, if it is not set, so that a run can be repeated",
        "PYTHONOPTIMIZE": "`moot` runs without it, because replicas must have the same assertions and docstrings",
    },
}
"""Variables that are no settings, by name or several names, with their meanings."""
_UNITS: Final = {"TiB": 40, "GiB": 30, "MiB": 20, "KiB": 10, "B": 0}


def page() -> str:
    """docs/settings.md, as Markdown."""
    described = {setting.name: setting for setting in settings()}
    lines = [_HEAD]
    for title, names in GROUPS.items():
        lines += [f"## {title}", "", "| setting | default | values | change | |", "|---|---|---|---|---|"]
        lines += [_row(described[name]) for name in names]
        lines.append("")
    lines += ["## Other environment variables", ""]
    for title, variables in VARIABLES.items():
        lines += [f"### {title}", "", "| variable | |", "|---|---|"]
        lines += [f"| `{names.replace(', ', '`, `')}` | {meaning} |" for names, meaning in variables.items()]
        lines.append("")
    return "\n".join(lines).rstrip("\n") + "\n"


def _row(setting: Setting) -> str:
    cells = (f"`{setting.name}`", _default(setting), _values(setting), setting.change, setting.why)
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
    """A number of bytes as it may stand in a `moot.toml`, between quotes."""
    whole = (f"{count >> bits} {unit}" for unit, bits in _UNITS.items() if count >> bits and count % (1 << bits) == 0)
    return next(whole, "0")


if __name__ == "__main__":
    print(page(), end="")
