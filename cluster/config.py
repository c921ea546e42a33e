"""Node configuration, loaded from `moot.toml`, then `MOOT_*` environment variables, then flags. Later sources take precedence.

All values are validated before the node opens any file or socket, and the source of each value is recorded. No node setting
affects the result of a command, so nodes with different configurations cannot diverge. Document budgets and limits do affect
results, which is why they are space settings and change only through logged commands.

Unknown names in the file are rejected. Unknown `MOOT_*` variables are ignored, because container platforms set variables such
as `<SERVICE>_PORT` for every service, and a service may be named moot.

Invariant: every NodeConfig instance is valid. This module reads no clock, environment or socket; `load` reads one file.
"""

from __future__ import annotations

import dataclasses
import difflib
import json
import re
import tomllib
from collections.abc import Callable, Mapping
from dataclasses import KW_ONLY, dataclass, field
from pathlib import Path
from typing import Any, NoReturn

from cluster import ids
from cluster.errors import ConfigurationInvalid, InvalidName
from cluster.ids import NodeId
from cluster.text_files import text_of

ENVIRONMENT_PREFIX = "MOOT_"
FSYNC_MODES = ("auto", "inline", "thread")
LOG_LEVELS = ("debug", "info", "warning", "error")
LOG_FORMATS = ("text", "json")
LABELS = ("host", "zone")
SHARDS_DEFAULT = 3
PEER_PORT_DEFAULT = 7401
REPLICATION_FACTOR_DEFAULT = 3
SHARDS_MAX = 16_384
"""Even ten thousand idle shards cost a node almost nothing. Only the shard map grows, by about 50 bytes per shard."""
RESTART = "restart"
NEW_NODE = "new node"
NEW_CLUSTER = "new cluster"
"""When a changed setting takes effect: at the node's next start, only on a new node, or only in a new cluster."""
ELECTION_HEARTBEATS_MIN = 3
LEASE_HEARTBEATS_MIN = 3
"""A shorter lease could expire before its renewal, because a heartbeat response may wait for the follower's next heartbeat."""

_BINARY_UNITS = {"": 1, "B": 1, "KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30, "TiB": 1 << 40}
_ORIGIN = re.compile(r"https?://[a-z0-9.-]+(:[0-9]{1,5})?", re.IGNORECASE)
_HTTP_URL = re.compile(r"https?://([A-Za-z0-9.-]+|\[[0-9A-Fa-f:.]+\])(:[0-9]{1,5})?(/[!-~]*)?")
_BYTES = re.compile(r"([0-9]{1,100}) ?(B|KiB|MiB|GiB|TiB)?\Z")
_ARCHIVE = re.compile(r"(file://)?/.+|(s3|gs|az)://[A-Za-z0-9][A-Za-z0-9._-]*(/[^?#]*)?")
_HOST = re.compile(r"[A-Za-z0-9](?:[A-Za-z0-9.-]{0,251}[A-Za-z0-9])?\Z|[0-9A-Fa-f:.]{2,45}\Z")


@dataclass(frozen=True, slots=True)
class Range:
    """A constraint that allows the integers from `low` to `high`, inclusive."""

    low: int
    high: int

    def __contains__(self, value: object) -> bool:
        return isinstance(value, int) and not isinstance(value, bool) and self.low <= value <= self.high

    def __str__(self) -> str:
        return f"{self.low}..{self.high}"


@dataclass(frozen=True, slots=True)
class Choice:
    """A constraint that allows a fixed set of values."""

    options: tuple[str | int, ...]

    def __contains__(self, value: object) -> bool:
        return not isinstance(value, bool) and value in self.options

    def __str__(self) -> str:
        return " | ".join(map(str, self.options))


@dataclass(frozen=True, slots=True)
class Text:
    """A constraint that allows the strings that satisfy a predicate.

    shape: a human-readable description of the allowed strings.
    check: the predicate.
    """

    shape: str
    check: Callable[[str], bool]

    def __contains__(self, value: object) -> bool:
        return isinstance(value, str) and self.check(value)

    def __str__(self) -> str:
        return self.shape


def _is_node(text: str) -> bool:
    try:
        ids.check_node(text)
    except InvalidName:
        return False
    return True


def _is_host_port(text: str) -> bool:
    host, _, port = text.rpartition(":")
    return bool(_HOST.match(host.removeprefix("[").removesuffix("]"))) and port.isdecimal() and int(port) in _PORT


_PORT = Range(1, 65535)
_NODE = Text("[a-z0-9][a-z0-9._-]*, at most 63 characters", _is_node)
_ADDRESS = Text("a host name or an IP address", lambda text: bool(_HOST.match(text)))
_PATH = Text("a path without control characters", lambda text: bool(text) and text.isprintable())
_OPTIONAL_ADDRESS = Text("a host name or an IP address; empty for none", lambda text: not text or bool(_HOST.match(text)))
_OPTIONAL_HOST_PORT = Text("host:port; empty for none", lambda text: not text or _is_host_port(text))
ARCHIVE = Text(
    "a directory as /path or file:///path, s3://bucket/prefix, gs://bucket/prefix or az://container/prefix; empty for none",
    lambda text: not text or (text.isprintable() and bool(_ARCHIVE.fullmatch(text))),
)
_OPTIONAL_PATH = Text("a path without control characters; empty for none", lambda text: text.isprintable())
_MARKER = Text(
    "at most 64 printable characters; empty to disable", lambda text: len(text) <= 64 and (not text or text.isprintable())
)


@dataclass(frozen=True, slots=True)
class InitialNode:
    """A bootstrap member of a cluster and its addresses, written `id=host:client_port:peer_port:gossip_port`."""

    node_id: NodeId
    host: str
    client_port: int
    peer_port: int
    gossip_port: int

    def __post_init__(self) -> None:
        if self.node_id not in _NODE:
            _refuse("initial_nodes", self.node_id, f"node id: {_NODE}")
        if self.host not in _ADDRESS:
            _refuse("initial_nodes", self.host, f"host of {self.node_id}: {_ADDRESS}")
        for name in ("client_port", "peer_port", "gossip_port"):
            if getattr(self, name) not in _PORT:
                _refuse("initial_nodes", getattr(self, name), f"{name} of {self.node_id}: {_PORT}")

    def __str__(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{self.node_id}={host}:{self.client_port}:{self.peer_port}:{self.gossip_port}"

    @classmethod
    def parse(cls, text: str) -> InitialNode:
        """Parse `id=host:client_port:peer_port:gossip_port` (IPv6 hosts in brackets). Raises ConfigurationInvalid."""
        found = re.fullmatch(r"([^=]+)=(?:\[([^\]]+)\]|([^:\[\]]+)):([0-9]{1,5}):([0-9]{1,5}):([0-9]{1,5})", text.strip())
        if not found:
            _refuse("initial_nodes", text, "id=host:client_port:peer_port:gossip_port")
        node, bracketed, plain, client, peer, gossip = found.groups()
        return cls(NodeId(node), bracketed or plain, int(client), int(peer), int(gossip))


def split_address(address: str) -> tuple[str, int]:
    """Parse `host:port` (IPv6 hosts in brackets). The port defaults to the default peer port. Raises ConfigurationInvalid."""
    found = re.fullmatch(r"(?:\[([^\]]+)\]|([^:\[\]]+))(?::([0-9]{1,5}))?", address.strip())
    host, port = (found[1] or found[2], int(found[3] or PEER_PORT_DEFAULT)) if found else ("", 0)
    if host not in _ADDRESS or port not in _PORT:
        _refuse("join", address, "host:peer_port of a node of the cluster")
    return host, port


def address_text(host: str, port: int) -> str:
    """Format `host:port`, with an IPv6 host in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def number_of(name: str, text: str) -> int | None:
    """Parse a numeric setting, or return None if it is not a number. Byte sizes may have a unit, as in `16 MiB`."""
    found = _BYTES.match(text) if "_bytes" in name else re.match(r"([0-9]{1,100})()\Z", text)
    return int(found[1]) * _BINARY_UNITS[found[2] or ""] if found else None


def is_origin(text: str) -> bool:
    """Whether the string is a web origin, such as `https://app.example`."""
    return bool(_ORIGIN.fullmatch(text))


def _is_http_url(text: str) -> bool:
    """Whether the string is an HTTP(S) URL without embedded credentials, which would leak into the log."""
    return bool(_HTTP_URL.fullmatch(text))


def is_wildcard(host: str) -> bool:
    """Whether the host is a wildcard address (0.0.0.0 or ::), which a node can listen on but peers cannot dial."""
    return not host.strip("0.:")


@dataclass(frozen=True, slots=True)
class Setting:
    """The description of a setting, used by `moot config show`, CLI help and docs/settings.md.

    legal: the allowed values.
    why: what the setting does and when to change it.
    change: when a new value takes effect: RESTART, NEW_NODE or NEW_CLUSTER.
    """

    name: str
    unit: str
    legal: str
    default: object
    why: str
    change: str = RESTART


def _setting(legal: Range | Choice | Text | None, why: str, *, unit: str = "", change: str = RESTART, **default: Any) -> Any:
    return field(metadata={"legal": legal, "unit": unit, "why": why, "change": change}, **default)


@dataclass(frozen=True, slots=True)
class NodeConfig:
    """The validated settings of one node. The constructor raises ConfigurationInvalid if a value is not valid.

    origins: where the value of each setting came from, by setting name, as reported by `sources`. This field is ignored when
    configurations are compared.
    """

    node_id: str = _setting(
        _NODE, "the node's unique name (required); the name of a removed node can never be reused", change=NEW_NODE
    )
    data_dir: str = _setting(_PATH, "the directory for all of the node's data (required); use a disk with low fsync latency")
    host: str = _setting(
        _ADDRESS,
        "the address on which the node listens for peers; the default accepts only local peers, because a plain cluster does "
        "not authenticate them; set it to a network address to accept peers on other machines",
        default="127.0.0.1",
    )
    client_host: str = _setting(
        _ADDRESS,
        "the address on which the node listens for clients, if they use a different network than peers; if unset, the node "
        "uses `host`, except that a node of a plain cluster stays on loopback; a plain cluster always rejects clients on "
        "other machines",
        default="127.0.0.1",
    )
    client_port: int = _setting(
        _PORT,
        "the port for client traffic (gRPC and HTTP requests to documents); each node on a machine needs its own",
        default=7400,
    )
    grpc_server: str = _setting(
        Choice(("http2", "grpcio")),
        "has no effect, because a single server handles both gRPC and HTTP",
        default="http2",
        kw_only=True,
    )
    peer_port: int = _setting(
        _PORT, "the TCP port for replication between nodes; each node on a machine needs its own", default=PEER_PORT_DEFAULT
    )
    gossip_port: int = _setting(_PORT, "the UDP and TCP port for gossip; each node on a machine needs its own", default=7402)
    http_port: int = _setting(
        Range(0, 65535),
        "an additional loopback-only port without TLS for HTTP requests to documents, intended for a local reverse proxy; 0 "
        "disables it",
        default=0,
    )
    metrics_port: int = _setting(
        Range(0, 65535),
        "a loopback-only port that serves metrics without authentication, intended for a local Prometheus; 0 disables it",
        default=0,
    )
    traces: str = _setting(
        Text("http(s)://host:port, with or without a path; empty for none", lambda text: not text or _is_http_url(text)),
        "the OTLP/HTTP endpoint to which the node exports traces, such as Jaeger or Tempo on port 4318; set "
        "OTEL_EXPORTER_OTLP_HEADERS for any headers that the collector requires, such as a token",
        default="",
        kw_only=True,
    )
    traces_permille: int = _setting(
        Range(0, 1000),
        "how many of every thousand calls are traced, among the calls that carry no trace context",
        default=10,
        kw_only=True,
    )
    traces_slow_ms: int = _setting(
        Range(0, 3_600_000),
        "the latency above which a call is always traced; 0 disables this threshold; calls that fail because of a fault are "
        "also always traced",
        unit="ms",
        default=1_000,
        kw_only=True,
    )
    traces_keys: str = _setting(
        Choice(("off", "on")),
        "whether exported traces include document keys, which may contain personal data",
        default="off",
        kw_only=True,
    )
    initial_nodes: tuple[InitialNode, ...] = _setting(
        None,
        "the nodes that bootstrap a new cluster together; give each of them the same list; after the first start, the list "
        "is used only to find nodes whose address has changed",
        change=NEW_NODE,
        default=(),
    )
    join: tuple[str, ...] = _setting(
        None,
        "the peer addresses of one or more nodes of the cluster to join; once the node has joined, these addresses are used "
        "only to find nodes whose address has changed",
        change=NEW_NODE,
        default=(),
    )
    init: str = _setting(
        Choice(("off", "on", "secure")),
        "`on` bootstraps a new single-node cluster if data_dir is empty; that cluster is secure if the node is reachable from "
        "other machines; `secure` makes it secure even on loopback",
        change=NEW_CLUSTER,
        default="off",
    )
    shard_count: int = _setting(
        Range(1, SHARDS_MAX),
        "the initial number of shards; use one per node in a small cluster, because with fewer shards each log entry "
        "batches more commands; large or busy shards are split automatically later",
        change=NEW_CLUSTER,
        default=SHARDS_DEFAULT,
    )
    replication_factor: int = _setting(
        Choice((1, 3, 5, 7)),
        "the number of replicas of each shard; 3 tolerates one node failure, and 5 tolerates two",
        change=NEW_CLUSTER,
        default=REPLICATION_FACTOR_DEFAULT,
    )
    labels: Mapping[str, str] = _setting(
        None,
        "the node's failure domains (host and zone); set them if several nodes can fail together, so that the replicas of a "
        "shard are spread across hosts and zones",
        default_factory=dict,
    )
    heartbeat_interval_ms: int = _setting(
        Range(10, 10_000),
        "the interval between Raft heartbeats; it must be at most a third of the election timeout, and preferably a sixth, "
        "to tolerate lost heartbeats; increase both this interval and the election timeout to reduce traffic",
        unit="ms",
        default=150,
    )
    election_timeout_ms: int = _setting(
        Range(100, 60_000),
        "how long a follower waits without contact from the leader before it starts an election; increase it if slow disks or "
        "busy machines cause spurious elections, and decrease it for faster failover",
        unit="ms",
        default=1000,
    )
    lease_reads: str = _setting(
        Choice(("off", "on")),
        "`on` lets a leader serve reads under a lease, without contacting other nodes, which is safe only if clock drift "
        "stays within lease_drift_ms; to change it from `on` to `off`, stop the node and wait for one election timeout "
        "before you start it again",
        default="off",
    )
    lease_drift_ms: int = _setting(
        Range(0, 60_000),
        "the maximum drift between two nodes' clocks during one election timeout, used only with lease_reads; increase it if "
        "machines can be paused or their clocks can jump",
        unit="ms",
        default=100,
    )
    fsync_mode: str = _setting(
        Choice(FSYNC_MODES),
        "where fsync runs: `inline` on the main thread, which is best for fast disks, or `thread` on a dedicated thread; "
        "`auto` chooses by measured disk latency; set a fixed mode for comparable benchmarks",
        default="auto",
    )
    disk_free_bytes_min: int = _setting(
        Range(0, 1 << 44),
        "the free disk space below which the node rejects writes and serves only reads; increase it for large shards, because "
        "compactions and snapshots need temporary space",
        unit="bytes",
        default=512 << 20,
    )
    cache_bytes_max: int = _setting(
        Range(8 << 20, 1 << 44),
        "the size of the in-memory document cache; increase it on a large machine to reduce disk reads",
        unit="bytes",
        default=256 << 20,
    )
    checkpoints: str = _setting(
        Choice(("on", "off")),
        "`off` disables document checkpoints, so that a restart replays the whole log; use it only to benchmark replay",
        default="on",
    )
    apply_slice_ms: int = _setting(
        Range(1, 1000),
        "how long the node applies committed commands without a break before it pauses to send responses; decrease it for "
        "lower latency, and increase it for higher throughput",
        unit="ms",
        default=5,
    )
    snapshot_bytes_per_second: int = _setting(
        Range(64 << 10, 1 << 40),
        "the rate limit for snapshot transfers; increase it on fast networks to build new replicas sooner, and decrease it to "
        "leave more bandwidth for clients; at the default, a gigabyte takes 15 seconds",
        unit="bytes",
        default=64 << 20,
    )
    placement: str = _setting(
        Choice(("on", "off")),
        "`on` automatically replaces the replicas of dead nodes and rebalances leaders and replicas; use `off` for manual "
        "placement; use the same value on all nodes",
        default="on",
    )
    placement_dead_after_ms: int = _setting(
        Range(1_000, 86_400_000),
        "how long a node must be down before its replicas are rebuilt elsewhere; set it longer than your machines take to "
        "reboot, because a rebuild copies all of the node's data",
        unit="ms",
        default=300_000,
    )
    placement_warm_up_ms: int = _setting(
        Range(0, 3_600_000),
        "how long a new leader of the system shard waits for status reports from the other shards before it moves replicas; "
        "the wait ends early once 90% of the shards have reported; increase it if nodes start slowly",
        unit="ms",
        default=60_000,
    )
    placement_balance_after_ms: int = _setting(
        Range(0, 86_400_000),
        "how long the set of nodes must be stable before replicas are rebalanced; increase it if nodes join and leave "
        "frequently",
        unit="ms",
        default=30_000,
    )
    placement_moves_max: int = _setting(
        Range(1, 64),
        "the maximum number of replicas that a node receives, or sends, concurrently; a higher value does not speed up "
        "moves, because concurrent moves share the bandwidth of snapshot_bytes_per_second",
        default=2,
    )
    placement_split_bytes: int = _setting(
        Range(1 << 16, 1 << 44),
        "the size above which a shard is split; decrease it for faster moves; a shard of the default size takes half a minute "
        "to send to a new replica, and seconds to copy during a split",
        unit="bytes",
        default=512 << 20,
    )
    placement_split_documents: int = _setting(
        Range(100, 1 << 40),
        "the number of documents above which a shard is split; decrease it if listing or counting a shard's documents is "
        "too slow, which takes seconds for a million documents",
        default=1_000_000,
    )
    placement_split_load_percent: int = _setting(
        Range(0, 100),
        "a shard is split if executing its commands uses more than this percentage of a CPU core for several minutes; when "
        "you choose a value, note that a node uses only one core, and that it spends about as much time again on the "
        "requests and responses for those commands; 0 disables load-based splitting",
        default=25,
    )
    runaway_cpu_ms: int = _setting(
        Range(100, 600_000),
        "the CPU time that a command or read may use beyond the time expected for the steps that it has executed; the node "
        "interrupts it if it uses more",
        unit="ms",
        default=1_000,
    )
    runaway_memory_bytes: int = _setting(
        Range(16 * 1024 * 1024, 1 << 40),
        "a command or read is interrupted if the node's memory usage grows by more than this while it runs",
        unit="bytes",
        default=512 * 1024 * 1024,
    )
    watchdog_ms: int = _setting(
        Range(100, 600_000),
        "the node exits if a command runs for longer than this, as a last resort when the command cannot be interrupted; "
        "increase it on machines so slow that a legitimate command takes seconds",
        unit="ms",
        default=10_000,
    )
    log_level: str = _setting(
        Choice(LOG_LEVELS),
        "the minimum severity to log; `info` logs every change of Raft role or configuration, and `debug` is for "
        "troubleshooting",
        default="info",
    )
    log_format: str = _setting(
        Choice(LOG_FORMATS),
        "`json` is for log collectors: it writes one object per line, with the time, the level, the event's name, the node "
        "and the event's own fields",
        default="text",
        kw_only=True,
    )
    poison_hook: str = _setting(
        _MARKER, "TEST HOOK: the process exits on a command whose payload contains this string; empty disables it", default=""
    )
    divergence_hook: str = _setting(
        _MARKER,
        "TEST HOOK: makes replicas diverge; with the value `NODE,NODE:TEXT`, handlers on the listed nodes see their node's "
        "name in place of TEXT; empty disables it",
        default="",
    )
    _: KW_ONLY
    halt_hook: str = _setting(
        _MARKER, "TEST HOOK: a replica halts on a command whose payload contains this string; empty disables it", default=""
    )
    meter_hook: int = _setting(
        Range(0, 1),
        "TEST HOOK: 1 disables step metering, so that only the limits runaway_cpu_ms and runaway_memory_bytes can interrupt "
        "a handler",
        default=0,
    )
    advertise: str = _setting(
        _OPTIONAL_ADDRESS,
        "the address at which peers reach this node, if it differs from `host`; required if `host` is 0.0.0.0 or ::, unless "
        "initial_nodes lists this node",
        default="",
    )
    advertise_peer_port: int = _setting(
        Range(0, 65535),
        "the port at which peers reach `peer_port`, if a container or router maps it to a different port; 0 if it is not "
        "mapped",
        default=0,
    )
    advertise_gossip_port: int = _setting(
        Range(0, 65535),
        "the UDP and TCP port at which peers reach `gossip_port`; 0 if it is not mapped to a different port",
        default=0,
    )
    advertise_clients: str = _setting(
        _OPTIONAL_HOST_PORT,
        "the address at which clients reach this node, for nodes behind NAT or a load balancer; defaults to the host name "
        "that is advertised to peers and the port client_port",
        default="",
    )
    secrets_file: str = _setting(
        _OPTIONAL_PATH,
        "a file with the output of `moot secrets create`, which must be the same on all nodes of a new secure cluster; "
        "after the first start, the file is used only if its secrets are newer than the node's, as is needed when the node "
        "was offline during a secret rotation",
        change=NEW_NODE,
        default="",
    )
    invitation: str = _setting(
        _OPTIONAL_PATH,
        "the join token printed by `moot node invite`, or a file that contains it, for joining a secure cluster; it is "
        "ignored once the node has joined",
        change=NEW_NODE,
        default="",
        repr=False,
    )
    client_names: tuple[str, ...] = _setting(
        None,
        "additional host names and IP addresses at which clients reach this node in a secure cluster; they are added to its "
        "TLS certificate",
        default=(),
    )
    http_origins: tuple[str, ...] = _setting(
        None,
        "additional web origins whose pages may use the cluster, such as https://app.example; pages served by the cluster's "
        "own documents are always allowed",
        default=(),
    )
    client_certificate: str = _setting(
        _OPTIONAL_PATH,
        "a certificate chain (PEM) to present to clients instead of the one that the cluster issues; it is reloaded when it "
        "changes",
        default="",
    )
    client_key: str = _setting(_OPTIONAL_PATH, "the private key (PEM) for client_certificate", default="")
    insecure: str = _setting(
        Choice(("off", "on")),
        "`on` acknowledges that this node of a plain cluster is reachable from other machines, which suppresses the warning "
        "in the log",
        default="off",
    )
    principal_streams_max: int = _setting(
        Range(1, 1 << 20),
        "the maximum number of sessions, watches and worker streams that one principal can have open on this node; a server "
        "that watches documents on behalf of its users may need hundreds",
        default=1024,
    )
    principal_operations_per_second: int = _setting(
        Range(0, 1 << 30),
        "the per-principal rate limit for operations on this node; set it to about a third of the node's capacity, so that "
        "one client cannot starve the others; `moot bench flood` measures a suitable limit for your machines; 0 means 5,000 "
        "in a secure cluster, and no limit in a plain one, where principals are not authenticated",
        default=0,
    )
    principal_bytes_per_second: int = _setting(
        Range(0, 1 << 40),
        "the per-principal rate limit for payload bytes on this node; the resulting disk writes are several times this "
        "rate, because every replica stores the payloads; 0 means 16 MiB in a secure cluster, and no limit in a plain one",
        unit="bytes",
        default=0,
    )
    chaos: str = _setting(
        Choice(("off", "network", "pause", "kill")),
        "for staging clusters, the faults that operators may inject into this node with `moot chaos live --context`, each "
        "for a few seconds; `network` allows delaying or withholding the node's messages to peers, `pause` also allows "
        "suspending the process, and `kill` also allows crashing and restarting the process",
        default="off",
    )
    archive: str = _setting(
        ARCHIVE,
        "the location of the archive, a continuous backup of all commands from which the cluster can be restored; use the "
        "same value on all nodes",
        default="",
    )
    archive_credentials: str = _setting(
        Choice(("environment", "machine")),
        "the source of the archive's credentials: `environment` reads variables such as AWS_ACCESS_KEY_ID, and `machine` "
        "queries the cloud's instance metadata service",
        default="environment",
    )
    archive_key_file: str = _setting(
        _OPTIONAL_PATH,
        "a file with the archive's encryption keys, which must be the same on all nodes; keep a copy elsewhere, because the "
        "archive cannot be restored without them",
        default="",
    )
    archive_every_ms: int = _setting(
        Range(100, 3_600_000),
        "how often a node uploads new commands to the archive; this sets the recovery point objective (RPO), because commands "
        "since the last upload are lost if the whole cluster is lost; the object store may charge for each upload",
        unit="ms",
        default=5_000,
    )
    archive_backlog_bytes: int = _setting(
        Range(1 << 20, 1 << 44),
        "how much Raft log a node retains for later upload while the archive is unreachable; beyond this limit, the node "
        "truncates its log anyway, which leaves a gap in the archive",
        unit="bytes",
        default=1 << 30,
    )
    archive_days: int = _setting(
        Range(0, 36_500),
        "the retention period for point-in-time recovery; objects that are not needed to restore to a time within this period "
        "are deleted; 0 keeps everything",
        unit="days",
        default=14,
    )
    cold_after_days: int = _setting(
        Range(0, 36_500),
        "documents that have been idle this long are offloaded from disk to the archive, and loaded again on their next use; "
        "use the same value on all nodes; 0 disables offloading",
        unit="days",
        default=0,
    )
    history_days: int = _setting(
        Range(0, 36_500),
        "the minimum retention period for document history on the nodes; older commands are deleted, so a document's "
        "earlier states can then be inspected only in the archive, if archive_days is longer; use the same value on all "
        "nodes; 0 keeps everything",
        unit="days",
        default=0,
    )
    uploads_kept_s: int = _setting(
        Range(10, 7 * 24 * 3600),
        "an uploaded file larger than 256 KiB is deleted after this time unless a document references it; use the same value "
        "on all nodes",
        unit="s",
        default=3600,
    )
    origins: Mapping[str, str] = field(default_factory=dict, repr=False, compare=False, kw_only=False)

    def __post_init__(self) -> None:
        for item in dataclasses.fields(self):
            legal = item.metadata.get("legal")
            if legal is not None and getattr(self, item.name) not in legal:
                _refuse(item.name, getattr(self, item.name), str(legal), self.origins.get(item.name, ""))
        for label, value in self.labels.items():
            if label not in LABELS:
                _refuse("labels", label, "the labels " + " | ".join(LABELS), self.origins.get("labels", ""))
            if value not in _NODE:
                _refuse("labels", value, f"{label}: {_NODE}", self.origins.get("labels", ""))
        self._check_relations()

    def _check_relations(self) -> None:
        if len({self.client_port, self.peer_port, self.gossip_port}) < 3:
            _refuse("peer_port", self.peer_port, "a port such that client_port, peer_port and gossip_port all differ")
        taken = [self.client_port, self.peer_port, self.gossip_port]
        if self.http_port in taken:
            _refuse("http_port", self.http_port, "a port that no other setting uses, or 0")
        if self.metrics_port and self.metrics_port in (*taken, self.http_port):
            _refuse("metrics_port", self.metrics_port, "a port that no other setting uses, or 0")
        floor_ms = ELECTION_HEARTBEATS_MIN * self.heartbeat_interval_ms
        if self.election_timeout_ms < floor_ms:
            _refuse(
                "election_timeout_ms",
                self.election_timeout_ms,
                f"at least {ELECTION_HEARTBEATS_MIN} heartbeat intervals, {floor_ms}..60000",
            )
        lease_ms = self.election_timeout_ms - self.lease_drift_ms
        if self.lease_reads == "on" and lease_ms < LEASE_HEARTBEATS_MIN * self.heartbeat_interval_ms:
            _refuse(
                "lease_drift_ms",
                self.lease_drift_ms,
                f"at least {LEASE_HEARTBEATS_MIN} heartbeat intervals less than election_timeout_ms",
            )
        for address in self.join:
            split_address(address)
        if self.advertise and is_wildcard(self.advertise):
            _refuse("advertise", self.advertise, "an address that other nodes can dial", self.origins.get("advertise", ""))
        for name in self.client_names:
            if name not in _ADDRESS:
                _refuse("client_names", name, str(_ADDRESS), self.origins.get("client_names", ""))
        for origin in self.http_origins:
            if not is_origin(origin):
                _refuse("http_origins", origin, _SHAPES["http_origins"], self.origins.get("http_origins", ""))
        if self.cold_after_days and not self.archive:
            where = self.origins.get("cold_after_days", "")
            _refuse("cold_after_days", self.cold_after_days, "0, unless `archive` is set to store cold documents", where)
        if bool(self.client_certificate) != bool(self.client_key):
            _refuse("client_key", self.client_key, "both client_certificate and client_key, or neither")
        names = [node.node_id for node in self.initial_nodes]
        if len(set(names)) < len(names):
            _refuse("initial_nodes", ",".join(names), "a list without duplicate node IDs")
        places = [(n.host, port) for n in self.initial_nodes for port in (n.client_port, n.peer_port, n.gossip_port)]
        if len(set(places)) < len(places):
            _refuse("initial_nodes", ",".join(map(str, self.initial_nodes)), "a list without duplicate host:port pairs")
        if names and self.replication_factor > len(names):
            _refuse("replication_factor", self.replication_factor, f"at most the number of initial nodes, {len(names)}")
        ports = (self.client_port, self.advertised_peer_port, self.advertised_gossip_port)
        for node in self.initial_nodes:
            if node.node_id == self.node_id and (node.client_port, node.peer_port, node.gossip_port) != ports:
                _refuse("initial_nodes", str(node), f"the ports that {self.node_id} itself listens on or advertises, {ports}")

    @property
    def advertised_host(self) -> str:
        """The host at which peers reach this node; a wildcard address if no setting specifies one.

        `host` takes precedence over the node's entry in `initial_nodes`, because that list is not updated after the first
        start.
        """
        if self.advertise or not is_wildcard(self.host):
            return self.advertise or self.host
        return next((each.host for each in self.initial_nodes if each.node_id == self.node_id), self.host)

    @property
    def plain_client_hosts(self) -> tuple[str, ...]:
        """The hosts on which a plain node listens for clients, including its advertised host if that is on loopback."""
        told = self.advertised_host.strip("[]")
        is_other = told == "::1" or (told.startswith("127.") and told != self.client_host)
        return (self.client_host, told) if is_other and self.sources()["client_host"] == "default" else (self.client_host,)

    @property
    def secure_client_host(self) -> str:
        """The host on which a node of a secure cluster listens for clients."""
        return self.host if self.sources()["client_host"] == "default" else self.client_host

    @property
    def advertised_peer_port(self) -> int:
        """The port at which peers reach this node for replication."""
        return self.advertise_peer_port or self.peer_port

    @property
    def advertised_gossip_port(self) -> int:
        """The port at which peers reach this node for gossip."""
        return self.advertise_gossip_port or self.gossip_port

    def sources(self) -> dict[str, str]:
        """The source of each value: `default`, `file PATH`, `environment NAME`, `flag --name`, or `argument`."""
        return {item.name: self._source(item) for item in dataclasses.fields(self) if item.name != "origins"}

    def _source(self, item: dataclasses.Field[Any]) -> str:
        if item.name in self.origins:
            return self.origins[item.name]
        if item.default is not dataclasses.MISSING:
            return "default" if getattr(self, item.name) == item.default else "argument"
        if item.default_factory is not dataclasses.MISSING and getattr(self, item.name) == item.default_factory():
            return "default"
        return "argument"

    def to_toml(self) -> str:
        """Serialize this configuration as a `moot.toml`, omitting default values."""
        lines = []
        for name, source in self.sources().items():
            value = getattr(self, name)
            if source != "default" and name not in _SHAPES:
                lines.append(f"{name} = {_toml(value)}")
        if self.initial_nodes:
            lines += ["initial_nodes = [", *(f"    {_toml(str(node))}," for node in self.initial_nodes), "]"]
        for name in _LISTS:
            if items := getattr(self, name):
                lines.append(f"{name} = [{', '.join(map(_toml, items))}]")
        if self.labels:
            lines += ["", "[labels]", *(f"{label} = {_toml(value)}" for label, value in self.labels.items())]
        return "\n".join(lines) + "\n"


def settings() -> list[Setting]:
    """Describe every setting, in declaration order."""
    described = []
    for item in dataclasses.fields(NodeConfig):
        if item.name == "origins":
            continue
        legal = item.metadata["legal"]
        shape = str(legal) if legal is not None else _SHAPES[item.name]
        default = None if item.default is dataclasses.MISSING else item.default
        told = item.metadata
        described.append(Setting(item.name, told["unit"], shape, default, told["why"], told["change"]))
    return described


def disclosed(config: NodeConfig) -> dict[str, str]:
    """Return all settings as strings, with `invitation` redacted. It is the only setting that can contain a secret."""
    values = {each.name: getattr(config, each.name) for each in settings()}
    values["invitation"] = "set" if config.invitation else ""
    shown = {name: dict(value) if isinstance(value, Mapping) else value for name, value in values.items()}
    return {name: ",".join(map(str, value)) if isinstance(value, tuple) else str(value) for name, value in shown.items()}


_SHAPES = {
    "client_names": "list of host names and IP addresses",
    "http_origins": "list of http[s]://host[:port]",
    "initial_nodes": "list of id=host:client_port:peer_port:gossip_port",
    "join": "list of host:peer_port",
    "labels": "host and zone, each in the format of a node name",
}
_LISTS = ("join", "client_names", "http_origins")


def load(
    path: Path | None, environment: Mapping[str, str] | None = None, flags: Mapping[str, object] | None = None
) -> NodeConfig:
    """Build a node's configuration from a file, the environment and flags, in increasing order of precedence.

    path: a `moot.toml`, or None.
    environment: usually os.environ.
    flags: the flag values by setting name; None for a flag that was not given.
    Raises ConfigurationInvalid, which reports the setting, its value, its source and the allowed values.
    """
    values: dict[str, Any] = {}
    origins: dict[str, str] = {}
    known = {setting.name for setting in settings()}
    if path is not None:
        for name, value in _read(path).items():
            if name not in known:
                _refuse_unknown(name, value, known, f"file {path}")
            values[name], origins[name] = _found(name, value, path), f"file {path}"
    for name in known:
        variable = ENVIRONMENT_PREFIX + name.upper()
        if environment is not None and variable in environment:
            values[name], origins[name] = environment[variable], f"environment {variable}"
    for name, value in (flags or {}).items():
        if name not in known:
            _refuse_unknown(name, value, known, "flag")
        if value is not None:
            values[name], origins[name] = value, f"flag --{name.replace('_', '-')}"
    for name in ("node_id", "data_dir"):
        if name not in values:
            raise ConfigurationInvalid(
                f"{name} is required: set it in moot.toml, {ENVIRONMENT_PREFIX}{name.upper()} or --{name.replace('_', '-')}",
                field=name,
            )
    converted = {name: _convert(name, value, origins[name]) for name, value in values.items()}
    return NodeConfig(**converted, origins=origins)


def _read(path: Path) -> dict[str, Any]:
    try:
        return tomllib.loads(text_of(path.read_bytes()))
    except OSError as error:
        raise ConfigurationInvalid(f"cannot read {path}: {error.strerror}", field="config", value=path) from error
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise ConfigurationInvalid(f"{path} is not valid TOML: {error}", field="config", value=path) from error


def _found(name: str, value: Any, file: Path) -> Any:
    """Resolve a path setting relative to the config file if it exists only there, so that both can be moved together."""
    if NodeConfig.__dataclass_fields__[name].metadata["legal"] in (_PATH, _OPTIONAL_PATH) and isinstance(value, str) and value:
        beside = file.parent / value
        if not Path(value).exists() and beside.exists():
            return str(beside)
    return value


def _convert(name: str, value: Any, source: str) -> Any:
    """Convert a value from a file, variable or flag to its setting's type. NodeConfig validates it later."""
    try:
        if name == "initial_nodes":
            parts = value.split(",") if isinstance(value, str) else value
            return tuple(part if isinstance(part, InitialNode) else InitialNode.parse(part) for part in parts if part)
        if name in _LISTS:
            return tuple(part.strip() for part in (value.split(",") if isinstance(value, str) else value) if part.strip())
        if name == "labels":
            return dict(part.split("=", 1) for part in value.split(",") if part) if isinstance(value, str) else dict(value)
        legal = NodeConfig.__dataclass_fields__[name].metadata["legal"]
        if isinstance(legal, Range) and isinstance(value, str):
            number = number_of(name, value)
            return value if number is None else number
        if isinstance(legal, Choice) and isinstance(value, str) and all(isinstance(option, int) for option in legal.options):
            return int(value) if value.isascii() and value.isdecimal() else value
    except (TypeError, ValueError, AttributeError):
        _refuse(name, value, _SHAPES[name], source)
    return str(value) if isinstance(value, Path) else value


def _toml(value: str | int) -> str:
    return json.dumps(value, ensure_ascii=False)


def _refuse_unknown(name: str, value: object, known: set[str], source: str) -> NoReturn:
    near = difflib.get_close_matches(name, known, n=1)
    advice = f"did you mean {near[0]}?" if near else "`moot config show --help` lists the settings"
    raise ConfigurationInvalid(
        f"unknown setting {name} (from {source}); {advice}", field=name, value=value, legal="none", source=source
    )


def _refuse(name: str, value: object, legal: str, source: str = "") -> NoReturn:
    where = f" (from {source})" if source else ""
    value = "..." if name == "invitation" else value  # it contains a secret
    raise ConfigurationInvalid(
        f"{name} = {value!r}{where} is not valid; allowed values: {legal}", field=name, value=value, legal=legal, source=source
    )
