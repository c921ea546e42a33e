"""Node configuration, loaded from `moot.toml`, then `MOOT_*` environment variables, then flags. Later sources take precedence.

All values are validated before the node opens any file or socket, and the source of each value is recorded. No node setting
affects the result of a command. Document budgets and limits do, which is why they are space settings and change only through
logged commands. A few settings determine the first shard map, so every setting declares whether nodes must agree on it.

Unknown names in the file are rejected. Unknown `MOOT_*` variables are ignored, because container platforms set variables such
as `<SERVICE>_PORT` for every service, and a service may be named moot. Such a service link is also ignored if it has the name
of a setting. The standard `OTEL_*` variables supply the defaults for tracing.

Invariant: every NodeConfig instance is valid. This module reads no clock, environment or socket; `load` reads one file.
"""

from __future__ import annotations

import dataclasses
import difflib
import re
from collections.abc import Callable, Mapping
from dataclasses import KW_ONLY, dataclass, field
from pathlib import Path
from typing import Any, NoReturn

import tomli_w

from cluster import ids
from cluster.errors import ConfigurationInvalid, InvalidName
from cluster.foundation.environment import collector, is_service_link, sampled_permille, selects_otlp_http, tracing_disabled_by
from cluster.foundation.http2.addresses import PORT_MAX, address_text, split_or_empty
from cluster.foundation.text_files import InvalidToml, toml_of
from cluster.ids import NodeId

ENVIRONMENT_PREFIX = "MOOT_"
FSYNC_MODES = ("auto", "inline", "thread")
LOG_LEVELS = ("debug", "info", "warning", "error")
LOG_FORMATS = ("text", "json")
LABELS = ("host", "zone", "region")
CACHE_BYTES_DEFAULT = 256 << 20
SHARDS_DEFAULT = 3
PEER_PORT_DEFAULT = 7401
REPLICATION_FACTOR_DEFAULT = 3
REPLICATION_FACTORS = (1, 3, 5, 7)
"""An even number of voters tolerates no more failures than one voter fewer."""
PROCESSES_MAX = 64
SHARDS_MAX = 16_384
"""Even ten thousand idle shards cost a node almost nothing. Only the shard map grows, by about 50 bytes per shard."""
RESTART = "restart"
NEW_NODE = "new node"
NEW_CLUSTER = "new cluster"
"""When a changed setting takes effect: at the node's next start, only on a new node, or only in a new cluster."""
MUST_AGREE = "must agree"
SHOULD_AGREE = "should agree"
MAY_DIFFER = "may differ"
"""Whether nodes must agree on a setting.

MUST_AGREE: a difference could give a key two histories, so the initial nodes of a cluster reject each other because of it.
SHOULD_AGREE: a difference is safe, as during a rolling restart, but the behavior then depends on the node that leads or serves.
MAY_DIFFER: the setting concerns only its own node.
"""
ELECTION_HEARTBEATS_MIN = 3
LEASE_HEARTBEATS_MIN = 3
"""A shorter lease could expire before its renewal, because a heartbeat response may wait for the follower's next heartbeat."""

_BINARY_UNITS = {"": 1, "B": 1, "KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30, "TiB": 1 << 40}
_SWITCHES = dict.fromkeys(("true", "yes", "1"), "on") | dict.fromkeys(("false", "no", "0"), "off")
_ORIGIN = re.compile(r"https?://[a-z0-9.-]+(:[0-9]{1,5})?", re.IGNORECASE)
_HTTP_URL = re.compile(r"https?://([A-Za-z0-9._-]+|\[[0-9A-Fa-f:.]+\])(:[0-9]{1,5})?(/[!-~]*)?")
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
    host, _ = split_or_empty(text)
    return bool(_HOST.match(host))


_PORT = Range(1, PORT_MAX)
_NODE = Text("[a-z0-9][a-z0-9._-]*, at most 63 characters", _is_node)
_LABEL = Text("[A-Za-z0-9][A-Za-z0-9._-]*, at most 63 characters", lambda text: text.isascii() and _is_node(text.lower()))
_ADDRESS = Text("a host name or an IP address", lambda text: bool(_HOST.match(text)))
_PATH = Text("a path without control characters", lambda text: bool(text) and text.isprintable())
_OPTIONAL_ADDRESS = Text("a host name or an IP address; empty for none", lambda text: not text or bool(_HOST.match(text)))
_OPTIONAL_HOST_PORT = Text("host:port; empty for none", lambda text: not text or _is_host_port(text))
ARCHIVE = Text(
    "a directory as /path or file:///path, s3://bucket/prefix, gs://bucket/prefix or az://container/prefix; empty for none",
    lambda text: not text or (text.isprintable() and bool(_ARCHIVE.fullmatch(text))),
)
_OPTIONAL_PATH = Text("a path without control characters; empty for none", lambda text: text.isprintable())
_PROCESSES = Text(
    f"off | auto | 1..{PROCESSES_MAX}",
    lambda text: text in ("off", "auto") or number_of("processes", text) in Range(1, PROCESSES_MAX),
)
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
        return f"{self.node_id}={address_text(self.host, self.client_port)}:{self.peer_port}:{self.gossip_port}"

    @classmethod
    def parse(cls, text: str) -> InitialNode:
        """Parse `id=host:client_port:peer_port:gossip_port` (IPv6 hosts in brackets). Raises ConfigurationInvalid."""
        found = re.fullmatch(r"([^=]+)=(.+):([0-9]{1,5}):([0-9]{1,5})", text.strip())
        host, client_port = split_or_empty(found[2] if found else "")
        if not found or not host:
            _refuse("initial_nodes", text, f"id=host:client_port:peer_port:gossip_port, with ports in {_PORT}")
        return cls(NodeId(found[1]), host, client_port, int(found[3]), int(found[4]))


def join_address(address: str) -> tuple[str, int]:
    """Parse the `host:port` of a node. The port defaults to the default peer port. Raises ConfigurationInvalid."""
    host, port = split_or_empty(address.strip(), PEER_PORT_DEFAULT)
    if host not in _ADDRESS:
        _refuse("join", address, "host:peer_port of a node of the cluster, with an IPv6 host in brackets")
    return host, port


def number_of(name: str, text: str) -> int | None:
    """Parse a numeric setting, or return None if it is not a number. Byte sizes may have a unit, as in `16 MiB`."""
    found = _BYTES.match(text) if "_bytes" in name else re.match(r"([0-9]{1,100})()\Z", text)
    return int(found[1]) * _BINARY_UNITS[found[2] or ""] if found else None


def is_host(text: str) -> bool:
    """Whether the string is a host name or an IP address."""
    return text in _ADDRESS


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
    why: what the setting does and when to change it, in complete sentences.
    change: when a new value takes effect: RESTART, NEW_NODE or NEW_CLUSTER.
    agreement: whether nodes must have the same value: MUST_AGREE, SHOULD_AGREE or MAY_DIFFER.
    """

    name: str
    unit: str
    legal: str
    default: object
    why: str
    change: str = RESTART
    agreement: str = MAY_DIFFER


def _setting(
    agreement: str, legal: Range | Choice | Text | None, why: str, *, unit: str = "", change: str = RESTART, **default: Any
) -> Any:
    return field(metadata={"agreement": agreement, "legal": legal, "unit": unit, "why": why, "change": change}, **default)


@dataclass(frozen=True, slots=True)
class NodeConfig:
    """The validated settings of one node. The constructor raises ConfigurationInvalid if a value is not valid.

    origins: where the value of each setting came from, by setting name, as reported by `sources`. This field is ignored when
    configurations are compared.
    """

    node_id: str = _setting(
        MAY_DIFFER,
        _NODE,
        "The node's unique name. Required. After a node is removed from the cluster, no other node can use its name.",
        change=NEW_NODE,
    )
    data_dir: str = _setting(
        MAY_DIFFER,
        _PATH,
        "The directory for all of the node's data. Required, except on a router. Use a disk with low fsync latency.",
    )
    instance_id: str = _setting(
        MAY_DIFFER,
        Text("at most 128 printable characters; empty for none", lambda text: len(text) <= 128 and text.isprintable()),
        "An ID that stays the same when the process restarts, but changes when its platform creates it anew, such as the UID "
        "of a Kubernetes pod. If a new instance finds that its node was removed, or that its volume is empty although its name "
        "is taken, it joins as a new node, whose name is `node_id` with a suffix. It moves the old node's files to "
        "`predecessors/` in `data_dir`. It cannot be combined with `processes` or `init`.",
        default="",
        kw_only=True,
    )
    role: str = _setting(
        MAY_DIFFER,
        Choice(("storage", "gateway")),
        "With `storage`, the node is a member of the cluster that holds replicas and serves clients. With `gateway`, it is a "
        "stateless router that only serves clients. A router requires `join`, and ignores `data_dir`.",
        change=NEW_NODE,
        default="storage",
        kw_only=True,
    )
    processes: str = _setting(
        MAY_DIFFER,
        _PROCESSES,
        "The number of nodes to run on this machine under a supervisor, because one node uses only one core. `auto` means "
        "three quarters of the usable cores. All limits, such as `cache_bytes_max`, apply to each process.",
        default="off",
        kw_only=True,
    )
    host: str = _setting(
        MAY_DIFFER,
        _ADDRESS,
        "The address on which the node listens for peers (the other nodes). The default accepts only peers on the same "
        "machine, because a plain cluster does not authenticate peers. To accept peers on other machines, set a network "
        "address, 0.0.0.0 for all IPv4 addresses, or :: for all IPv6 and IPv4 addresses.",
        default="127.0.0.1",
    )
    client_host: str = _setting(
        MAY_DIFFER,
        _ADDRESS,
        "The address on which the node listens for clients. Set it if clients use a different network than peers do. If it is "
        "not set, a node of a secure cluster uses `host`, and a node of a plain cluster uses loopback. A plain cluster "
        "rejects clients on other machines, whatever the value.",
        default="127.0.0.1",
    )
    client_port: int = _setting(
        MAY_DIFFER,
        _PORT,
        "The port on which the node serves clients, over both gRPC and HTTP. Nodes on the same machine need different ports.",
        default=7400,
    )
    shared_client_port: int = _setting(
        MAY_DIFFER,
        Range(0, 65535),
        "An additional client port that the nodes of one machine share. `processes` sets it automatically. 0 disables it.",
        default=0,
        kw_only=True,
    )
    peer_port: int = _setting(
        MAY_DIFFER,
        _PORT,
        "The TCP port for replication between nodes. Nodes on the same machine need different ports.",
        default=PEER_PORT_DEFAULT,
    )
    gossip_port: int = _setting(
        MAY_DIFFER,
        _PORT,
        "The UDP and TCP port for gossip, which nodes use to detect failures. Nodes on the same machine need different ports.",
        default=7402,
    )
    http_port: int = _setting(
        MAY_DIFFER,
        Range(0, 65535),
        "An additional port for HTTP requests to documents, intended for a reverse proxy on the same machine. The port is "
        "open only on loopback and does not use TLS. 0 disables the port.",
        default=0,
    )
    metrics_port: int = _setting(
        MAY_DIFFER,
        Range(0, 65535),
        "A port that serves metrics, intended for a Prometheus server on the same machine. The port is open only on loopback "
        "and requires no authentication. 0 disables the port.",
        default=0,
    )
    traces: str = _setting(
        MAY_DIFFER,
        Text("http(s)://host:port, with or without a path; empty for none", lambda text: not text or _is_http_url(text)),
        "The OTLP/HTTP endpoint of the collector to which the node exports traces, such as Jaeger or Tempo on port 4318. If "
        "the collector requires headers, such as a token, put them in the environment variable OTEL_EXPORTER_OTLP_HEADERS.",
        default="",
        kw_only=True,
    )
    traces_permille: int = _setting(
        MAY_DIFFER,
        Range(0, 1000),
        "The sampling rate for client calls that arrive without a trace context. The node traces this many of every thousand "
        "such calls.",
        default=10,
        kw_only=True,
    )
    traces_slow_ms: int = _setting(
        MAY_DIFFER,
        Range(0, 3_600_000),
        "The latency above which the node traces a write or read even if it was not sampled. 0 disables this threshold. "
        "Whatever the value, the node traces every call that fails because of a fault, such as a bug in a handler.",
        unit="ms",
        default=1_000,
        kw_only=True,
    )
    traces_keys: str = _setting(
        MAY_DIFFER,
        Choice(("off", "on")),
        "Whether exported traces include the keys of documents. Keys may contain personal data.",
        default="off",
        kw_only=True,
    )
    initial_nodes: tuple[InitialNode, ...] = _setting(
        MUST_AGREE,
        None,
        "The nodes that bootstrap a new cluster together. Give the same list to each of these nodes. After its first start, a "
        "node uses the list only to find peers whose addresses have changed.",
        change=NEW_NODE,
        default=(),
    )
    join: tuple[str, ...] = _setting(
        MAY_DIFFER,
        None,
        "The peer addresses of one or more nodes of the running cluster that this node should join. After it has joined, the "
        "node uses these addresses only to find peers whose addresses have changed.",
        change=NEW_NODE,
        default=(),
    )
    init: str = _setting(
        MAY_DIFFER,
        Choice(("off", "on", "secure")),
        "Whether the node bootstraps a new single-node cluster if `data_dir` is empty. With `secure`, the new cluster is "
        "always secure. With `on`, it is secure if other machines can reach the node and `insecure` is `off`, or if "
        "`secrets_file` is set. Otherwise it is a plain cluster. In production, run `moot node init` once instead.",
        change=NEW_CLUSTER,
        default="off",
    )
    shard_count: int = _setting(
        MUST_AGREE,
        Range(1, SHARDS_MAX),
        "The number of shards with which a new cluster starts. In a small cluster, use one shard per node. More shards than "
        "that are less efficient, because each shard then batches fewer commands into each log entry. The cluster later "
        "splits large or busy shards automatically. With `processes`, the default is one shard per process. Unless this "
        "is set on all nodes, the cluster also splits shards until it has one for each node.",
        change=NEW_CLUSTER,
        default=SHARDS_DEFAULT,
    )
    replication_factor: int = _setting(
        MUST_AGREE,
        Choice(REPLICATION_FACTORS),
        "The number of replicas of each shard. A shard with 3 replicas tolerates the failure of one node, and a shard with 5 "
        "tolerates the failure of two. To change it in an existing cluster, run `moot shards replicate`.",
        change=NEW_CLUSTER,
        default=REPLICATION_FACTOR_DEFAULT,
    )
    labels: Mapping[str, str] = _setting(
        MAY_DIFFER,
        None,
        "The node's failure domains: its region, zone and host. Set the labels if several nodes can fail together. The "
        "cluster then spreads the replicas of each shard across regions, then zones, then hosts. Give a region to all nodes or "
        "to none. The default host is `node_id` with `processes`, and otherwise the address that the node advertises, unless "
        "that is a loopback address.",
        default_factory=dict,
    )
    heartbeat_interval_ms: int = _setting(
        SHOULD_AGREE,
        Range(10, 10_000),
        "The interval between Raft heartbeats. It must be at most a third of `election_timeout_ms`. Prefer a sixth, so that a "
        "few lost heartbeats do not cause an election. To reduce heartbeat traffic, increase both settings.",
        unit="ms",
        default=150,
    )
    election_timeout_ms: int = _setting(
        SHOULD_AGREE,
        Range(100, 60_000),
        "How long a follower waits without contact from the leader before the follower starts an election. Increase the "
        "timeout if slow disks or busy machines cause spurious elections. Decrease it for faster failover. "
        "Above 1500 ms, it also delays revocations.",
        unit="ms",
        default=1000,
    )
    lease_reads: str = _setting(
        MAY_DIFFER,
        Choice(("off", "on")),
        "Whether a leader serves linearizable reads under a lease, without contacting other nodes. If the nodes' clocks drift "
        "apart by more than `lease_drift_ms`, such a read can be stale. To change the setting from `on` to `off`, stop the "
        "node and wait for one election timeout before you start it again. The wait lets any lease that the node has granted "
        "expire.",
        default="off",
    )
    lease_drift_ms: int = _setting(
        MAY_DIFFER,
        Range(0, 60_000),
        "The most by which the clocks of two nodes are assumed to drift apart during one election timeout. It applies only if "
        "`lease_reads` is `on`. Increase it if machines can be paused or their clocks can jump.",
        unit="ms",
        default=100,
    )
    standby_delay_ms: int = _setting(
        MAY_DIFFER,
        Range(0, 50),
        "How long a leader waits for its fastest followers to commit a write, before it sends the write to the others too. "
        "Otherwise, those standby followers receive writes in batches, within 50 ms, which saves CPU time and fsyncs. With 0, "
        "every follower receives each write immediately. An acknowledged write is on a majority of disks in either case.",
        unit="ms",
        default=10,
    )
    fsync_mode: str = _setting(
        MAY_DIFFER,
        Choice(FSYNC_MODES),
        "The thread on which the node calls fsync. `inline` uses the main thread, which is best for fast disks. `thread` uses "
        "a dedicated thread. `auto` chooses between the two by measuring the disk's latency. For benchmarks, set `inline` or "
        "`thread`, so that runs are comparable.",
        default="auto",
    )
    disk_free_bytes_min: int = _setting(
        MAY_DIFFER,
        Range(0, 1 << 44),
        "The amount of free disk space below which the node rejects writes and serves only reads. Increase it if shards are "
        "large, because RocksDB compactions and Raft snapshots need temporary disk space.",
        unit="bytes",
        default=512 << 20,
    )
    log_bytes_max: int = _setting(
        MAY_DIFFER,
        Range(16 << 20, 1 << 44),
        "The maximum total size of the node's Raft logs. A replica that falls further behind receives a snapshot. Increase it "
        "if shards are large and busy, so that a restarted node can catch up from the logs.",
        unit="bytes",
        default=128 << 20,
    )
    cache_bytes_max: int = _setting(
        MAY_DIFFER,
        Range(8 << 20, 1 << 44),
        "The maximum size of the node's in-memory cache of documents. On a machine with spare memory, increase it to reduce "
        "disk reads.",
        unit="bytes",
        default=CACHE_BYTES_DEFAULT,
    )
    checkpoints: str = _setting(
        MAY_DIFFER,
        Choice(("on", "off")),
        "Whether the node writes checkpoints of documents. Without checkpoints, the node replays its whole Raft log at every "
        "restart. Use `off` only to benchmark that replay.",
        default="on",
    )
    apply_slice_ms: int = _setting(
        MAY_DIFFER,
        Range(1, 1000),
        "The longest time for which the node applies committed commands before it pauses to send responses. Decrease it for "
        "lower latency, or increase it for higher throughput.",
        unit="ms",
        default=5,
    )
    preemption: str = _setting(
        MAY_DIFFER,
        Choice(("on", "off")),
        "Whether the node pauses work that has run for a few milliseconds in one document, and serves other documents in "
        "between. With `off`, a slow handler delays every document on the node. Results are the same either way.",
        default="on",
    )
    snapshot_bytes_per_second: int = _setting(
        MAY_DIFFER,
        Range(64 << 10, 1 << 40),
        "The rate limit for the transfer of Raft snapshots. At the default rate, a gigabyte takes 15 seconds. On a fast "
        "network, increase the limit to build new replicas sooner. Decrease it to leave more bandwidth for clients.",
        unit="bytes",
        default=64 << 20,
    )
    placement: str = _setting(
        SHOULD_AGREE,
        Choice(("on", "off")),
        "Whether the cluster places replicas automatically. With `on`, it replaces the replicas of dead nodes, and rebalances "
        "leaders and replicas across nodes. With `off`, an operator must move them.",
        default="on",
    )
    placement_follow_clients: str = _setting(
        SHOULD_AGREE,
        Choice(("on", "off")),
        "Whether the leader of each shard moves to the replica where its callers' latency is lowest. This matters only if some "
        "nodes or routers are at least 5 ms apart. With `off`, leaders are balanced by count, whatever the distances.",
        default="on",
    )
    placement_dead_after_ms: int = _setting(
        SHOULD_AGREE,
        Range(1_000, 86_400_000),
        "How long a node must be down before the cluster rebuilds that node's replicas on other nodes. A rebuild copies all "
        "of the data that the node held, so choose a time longer than your machines take to reboot.",
        unit="ms",
        default=300_000,
    )
    placement_warm_up_ms: int = _setting(
        SHOULD_AGREE,
        Range(0, 3_600_000),
        "How long a newly elected leader of the system shard waits for status reports from the other shards before it moves "
        "any replica. The wait ends early when 90% of the shards have reported. Increase the time if nodes start slowly.",
        unit="ms",
        default=60_000,
    )
    placement_balance_after_ms: int = _setting(
        SHOULD_AGREE,
        Range(0, 86_400_000),
        "How long the set of nodes must stay unchanged before the cluster rebalances replicas. Increase the time if nodes "
        "join and leave frequently.",
        unit="ms",
        default=30_000,
    )
    placement_moves_max: int = _setting(
        SHOULD_AGREE,
        Range(1, 64),
        "The maximum number of replicas that a node receives at the same time, and also the maximum number that it sends. A "
        "higher value does not speed up rebalancing, because concurrent transfers share the bandwidth that "
        "`snapshot_bytes_per_second` allows.",
        default=2,
    )
    placement_split_bytes: int = _setting(
        SHOULD_AGREE,
        Range(1 << 16, 1 << 44),
        "The size above which the cluster splits a shard. Decrease it to shorten the time needed to move a replica to another "
        "node. A shard of the default size takes half a minute to send to a new replica, and seconds to copy during a split.",
        unit="bytes",
        default=512 << 20,
    )
    placement_split_documents: int = _setting(
        SHOULD_AGREE,
        Range(100, 1 << 40),
        "The number of documents above which the cluster splits a shard. Listing or counting the documents of a shard takes "
        "seconds if the shard has a million of them. Decrease the value if that is too slow.",
        default=1_000_000,
    )
    placement_split_load_percent: int = _setting(
        SHOULD_AGREE,
        Range(0, 100),
        "The load above which the cluster splits a shard, as a percentage of one CPU core. The load is the time spent "
        "executing the shard's commands, and it must stay above this value for several minutes. A node uses only one core, "
        "and handling requests and responses takes about as long as executing the commands. A shard with a load of 25 "
        "therefore occupies about half of a node. The shard is split only if another node can lead one half. 0 disables "
        "splitting by load.",
        default=25,
    )
    runaway_cpu_ms: int = _setting(
        MAY_DIFFER,
        Range(100, 600_000),
        "The limit on the CPU time of one command or read that its metered steps do not account for. The node estimates how "
        "long the steps executed so far should have taken. If the actual CPU time exceeds that estimate by more than this "
        "limit, the node interrupts the command or read.",
        unit="ms",
        default=1_000,
    )
    runaway_memory_bytes: int = _setting(
        MAY_DIFFER,
        Range(16 * 1024 * 1024, 1 << 40),
        "The limit on how much the node's memory usage may grow during one command or read. If the usage grows by more, the "
        "node interrupts the command or read.",
        unit="bytes",
        default=512 * 1024 * 1024,
    )
    watchdog_ms: int = _setting(
        MAY_DIFFER,
        Range(100, 600_000),
        "The CPU time that one command may use beyond what its metered steps account for, before the node's process exits. "
        "This is the last resort for a command that the node cannot interrupt. The process also exits if it is blocked "
        "inside a command, without using the CPU, for six times as long.",
        unit="ms",
        default=10_000,
    )
    shutdown_delay_ms: int = _setting(
        MAY_DIFFER,
        Range(0, 600_000),
        "How long the node keeps serving after SIGTERM, while it reports that it is not ready. Choose a time in which your "
        "load balancer notices this, and allow the process 30 s more before it is killed. Ctrl-C skips the delay.",
        unit="ms",
        default=5_000,
        kw_only=True,
    )
    log_level: str = _setting(
        MAY_DIFFER,
        Choice(LOG_LEVELS),
        "The minimum severity of the events that the node logs. `info` includes every change of a replica's Raft role or "
        "configuration. Use `debug` for troubleshooting.",
        default="info",
    )
    log_format: str = _setting(
        MAY_DIFFER,
        Choice(LOG_FORMATS),
        "The format of the node's log output. `json` is intended for log collectors. It writes one object per line, which "
        "contains the time, the level, the event's name, the node's name, and the fields specific to that event.",
        default="text",
        kw_only=True,
    )
    poison_hook: str = _setting(
        MAY_DIFFER,
        _MARKER,
        "TEST HOOK: the node's process exits when it executes a command whose payload contains this string.",
        default="",
    )
    divergence_hook: str = _setting(
        MAY_DIFFER,
        _MARKER,
        "TEST HOOK: makes replicas diverge. The value has the form `NODE,NODE:TEXT`. On each listed node, handlers see the "
        "name of that node in place of TEXT.",
        default="",
    )
    _: KW_ONLY
    halt_hook: str = _setting(
        MAY_DIFFER,
        _MARKER,
        "TEST HOOK: a replica halts when it reaches a command whose payload contains this string.",
        default="",
    )
    meter_hook: int = _setting(
        MAY_DIFFER,
        Range(0, 1),
        "TEST HOOK: 1 disables the metering of steps. Only `runaway_cpu_ms` and `runaway_memory_bytes` can then interrupt a "
        "handler.",
        default=0,
    )
    advertise: str = _setting(
        MAY_DIFFER,
        _OPTIONAL_ADDRESS,
        "The address at which peers reach this node. Set it if that address differs from `host`. If `host` is 0.0.0.0 or ::, "
        "either this setting or the node's entry in `initial_nodes` must give the address.",
        default="",
    )
    advertise_peer_port: int = _setting(
        MAY_DIFFER,
        Range(0, 65535),
        "The port that peers connect to in order to reach this node's `peer_port`. Set it if a container or router maps the "
        "port to a different number. 0 means the same as `peer_port`.",
        default=0,
    )
    advertise_gossip_port: int = _setting(
        MAY_DIFFER,
        Range(0, 65535),
        "The UDP and TCP port that peers connect to in order to reach this node's `gossip_port`. Set it if a container or "
        "router maps the port to a different number. 0 means the same as `gossip_port`.",
        default=0,
    )
    advertise_clients: str = _setting(
        MAY_DIFFER,
        _OPTIONAL_HOST_PORT,
        "The address at which clients reach this node. Set it if the node is behind NAT or a load balancer. By default, the "
        "address consists of the host that the node advertises to peers, and `client_port`.",
        default="",
    )
    secrets_file: str = _setting(
        MUST_AGREE,
        _OPTIONAL_PATH,
        "A file that contains the output of `moot secrets create`. All nodes of a new secure cluster need the same secrets. "
        "After its first start, a node uses the file only if the secrets in it are newer than those that the node has stored. "
        "You can therefore use the file to update a node that was offline while the secrets were rotated. A node of a "
        "plain cluster does not start with this setting.",
        change=NEW_NODE,
        default="",
    )
    invitation: str = _setting(
        MAY_DIFFER,
        _OPTIONAL_PATH,
        "The invitation with which this node joins a secure cluster: either the token that `moot node invite` prints, or the "
        "path of a file that contains the token. The node ignores this setting after it has joined.",
        change=NEW_NODE,
        default="",
        repr=False,
    )
    router_credential: str = _setting(
        MAY_DIFFER,
        _OPTIONAL_PATH,
        "A file that contains the output of `moot secrets router`, with which a router attaches to a secure cluster. All "
        "routers can share one credential.",
        default="",
    )
    client_names: tuple[str, ...] = _setting(
        MAY_DIFFER,
        None,
        "Additional host names and IP addresses at which clients reach this node. In a secure cluster, they are added to the "
        "TLS certificate that the cluster issues.",
        default=(),
    )
    http_origins: tuple[str, ...] = _setting(
        SHOULD_AGREE,
        None,
        "Additional web origins, such as https://app.example, whose pages may send requests to the cluster. Pages that the "
        "cluster's own documents serve are always allowed.",
        default=(),
    )
    client_certificate: str = _setting(
        MAY_DIFFER,
        _OPTIONAL_PATH,
        "A file with the TLS certificate chain (PEM) that the node presents to clients that request one of its names. Other "
        "clients get the certificate that the cluster issues. The node reloads the file when the file changes.",
        default="",
    )
    client_key: str = _setting(
        MAY_DIFFER, _OPTIONAL_PATH, "A file with the private key (PEM) for `client_certificate`.", default=""
    )
    webhook_secrets: str = _setting(
        SHOULD_AGREE,
        _OPTIONAL_PATH,
        "A TOML file with the secrets of signed webhooks. Every node and router that receives deliveries needs it. The node "
        "reloads the file when the file changes.",
        default="",
    )
    insecure: str = _setting(
        MAY_DIFFER,
        Choice(("off", "on")),
        "Whether you accept that other machines can reach this node although its cluster is plain, and therefore has no "
        "authentication. With `off`, a plain node or router starts only if `host` and `advertise` are loopback addresses. `on` "
        "also stops the value `on` of `init` from making a new cluster secure.",
        default="off",
    )
    principal_streams_max: int = _setting(
        MAY_DIFFER,
        Range(1, 1 << 20),
        "The maximum number of streams that one principal can have open on this node. Each session, worker stream and "
        "standalone watch counts as one stream. An application server that watches documents on behalf of its users may need "
        "hundreds of streams.",
        default=1024,
    )
    principal_operations_per_second: int = _setting(
        MAY_DIFFER,
        Range(0, 1 << 30),
        "The maximum number of operations per second that one principal can send to this node. Set it to at most a third of "
        "the node's maximum throughput, so that one client cannot starve the others. `moot bench flood` finds a limit "
        "for your machines. In a secure cluster, 0 means 5,000. In a plain cluster, 0 means no limit, because principals are "
        "not authenticated there.",
        default=0,
    )
    principal_bytes_per_second: int = _setting(
        MAY_DIFFER,
        Range(0, 1 << 40),
        "The maximum number of payload bytes per second that one principal can send to this node. The cluster writes several "
        "times as many bytes to disk, because every replica stores the payloads. In a secure cluster, 0 means 16 MiB. In a "
        "plain cluster, 0 means no limit.",
        unit="bytes",
        default=0,
    )
    chaos: str = _setting(
        MAY_DIFFER,
        Choice(("off", "network", "pause", "kill")),
        "The faults that operators may inject into this node with `moot chaos live --context`. Use it only in staging "
        "clusters. Each fault lasts a few seconds. `network` allows delaying or withholding the node's traffic to its peers. "
        "`pause` allows those faults and also suspending the node's process. `kill` allows all of these and also crashing and "
        "restarting the process.",
        default="off",
    )
    archive: str = _setting(
        SHOULD_AGREE,
        ARCHIVE,
        "The location of the archive, which is a continuous backup of all commands. The cluster can be restored from the "
        "archive.",
        default="",
    )
    archive_credentials: str = _setting(
        MAY_DIFFER,
        Choice(("environment", "machine")),
        "Where the node gets its credentials for the archive's object store. With `environment`, it reads variables such as "
        "AWS_ACCESS_KEY_ID. With `machine`, it queries the cloud's instance metadata service.",
        default="environment",
    )
    archive_key_file: str = _setting(
        SHOULD_AGREE,
        _OPTIONAL_PATH,
        "A file with the archive's encryption keys. All nodes need the same keys. Keep a copy of the file outside the "
        "cluster, because you cannot restore from the archive without the keys.",
        default="",
    )
    archive_every_ms: int = _setting(
        MAY_DIFFER,
        Range(100, 3_600_000),
        "The interval at which the node uploads new commands to the archive. It determines the recovery point objective "
        "(RPO): if the whole cluster is lost, so are the commands since the last upload. A shorter interval can cost more, "
        "because an object store may charge for each upload.",
        unit="ms",
        default=5_000,
    )
    archive_backlog_bytes: int = _setting(
        MAY_DIFFER,
        Range(1 << 20, 1 << 44),
        "How much of its Raft log the node retains for later upload while the archive is unreachable. Beyond this limit, the "
        "node truncates entries that it has not uploaded, which leaves a gap in the archive.",
        unit="bytes",
        default=1 << 30,
    )
    archive_days: int = _setting(
        SHOULD_AGREE,
        Range(0, 36_500),
        "The retention period for point-in-time recovery. An object is deleted from the archive when no restore to a time "
        "within this period needs it. 0 keeps everything.",
        unit="days",
        default=14,
    )
    cold_after_days: int = _setting(
        SHOULD_AGREE,
        Range(0, 36_500),
        "How long a document must be idle before the cluster offloads it from the nodes' disks to the archive. The document "
        "is loaded again on its next use. 0 disables offloading.",
        unit="days",
        default=0,
    )
    history_days: int = _setting(
        SHOULD_AGREE,
        Range(0, 36_500),
        "The minimum time for which the node retains the commands in each document's history. After the node has deleted "
        "older commands, you can inspect the document's states from that time only through the archive, and only if "
        "`archive_days` is longer than `history_days`. 0 keeps everything.",
        unit="days",
        default=0,
    )
    uploads_kept_s: int = _setting(
        SHOULD_AGREE,
        Range(10, 7 * 24 * 3600),
        "How long the cluster keeps an uploaded file larger than 256 KiB if no document references the file.",
        unit="s",
        default=3600,
    )
    origins: Mapping[str, str] = field(default_factory=dict, repr=False, compare=False, kw_only=False)

    def __post_init__(self) -> None:
        for item in dataclasses.fields(self):
            legal = _OPTIONAL_PATH if item.name == "data_dir" and self.is_router else item.metadata.get("legal")
            if legal is not None and getattr(self, item.name) not in legal:
                _refuse(item.name, getattr(self, item.name), str(legal), self.origins.get(item.name, ""))
        for label, value in self.labels.items():
            if label not in LABELS:
                _refuse("labels", label, "the labels " + " | ".join(LABELS), self.origins.get("labels", ""))
            if value not in _LABEL:
                _refuse("labels", value, f"{label}: {_LABEL}", self.origins.get("labels", ""))
        self._check_relations()
        self._check_role()

    @property
    def is_router(self) -> bool:
        """Whether this node only serves clients, without being a member of the cluster."""
        return self.role == "gateway"

    def _check_role(self) -> None:
        foreign = _MEMBERS_ONLY if self.is_router else ("router_credential",)
        for name in foreign:
            if getattr(self, name) != self.__dataclass_fields__[name].default:
                raise ConfigurationInvalid(f"{name} cannot be combined with role = {self.role!r}", field=name)
        if self.is_router and not self.join:
            raise ConfigurationInvalid("a router needs the address of a member: pass --join HOST:PEER_PORT", field="join")
        if self.is_router and is_wildcard(self.advertised_host):
            raise ConfigurationInvalid(
                f"router {self.node_id} listens on {self.host}, which members cannot dial: set `advertise`", field="advertise"
            )

    def _check_relations(self) -> None:
        if len({self.client_port, self.peer_port, self.gossip_port}) < 3:
            _refuse("peer_port", self.peer_port, "a port such that client_port, peer_port and gossip_port all differ")
        taken = [self.client_port, self.peer_port, self.gossip_port]
        if self.http_port in taken:
            _refuse("http_port", self.http_port, "a port that no other setting uses, or 0")
        if self.metrics_port and self.metrics_port in (*taken, self.http_port):
            _refuse("metrics_port", self.metrics_port, "a port that no other setting uses, or 0")
        if self.shared_client_port and self.shared_client_port in (*taken, self.http_port, self.metrics_port):
            _refuse("shared_client_port", self.shared_client_port, "a port that no other setting uses, or 0")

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
            join_address(address)
        if self.advertise and is_wildcard(self.advertise):
            _refuse("advertise", self.advertise, "an address that other nodes can dial", self.origins.get("advertise", ""))
        for name in self.client_names:
            if name not in _ADDRESS:
                _refuse("client_names", name, str(_ADDRESS), self.origins.get("client_names", ""))
        for origin in self.http_origins:
            if not is_origin(origin):
                _refuse("http_origins", origin, _SHAPES["http_origins"], self.origins.get("http_origins", ""))

        if self.instance_id and not self.processes == self.init == "off":
            legal = "empty, unless `processes` and `init` are off"
            _refuse("instance_id", self.instance_id, legal, self.origins.get("instance_id", ""))
        if self.cold_after_days and not self.archive:
            where = self.origins.get("cold_after_days", "")
            _refuse("cold_after_days", self.cold_after_days, "0, unless `archive` is set to store cold documents", where)
        if bool(self.client_certificate) != bool(self.client_key):
            _refuse("client_key", self.client_key, "both client_certificate and client_key, or neither")

        names = [node.node_id for node in self.initial_nodes]
        if len(set(names)) < len(names):
            _refuse("initial_nodes", ",".join(names), "a list without duplicate node IDs")
        addresses = [(n.host, port) for n in self.initial_nodes for port in (n.client_port, n.peer_port, n.gossip_port)]
        if len(set(addresses)) < len(addresses):
            _refuse("initial_nodes", ",".join(map(str, self.initial_nodes)), "a list without duplicate host:port pairs")
        ports = (self.shared_client_port or self.client_port, self.advertised_peer_port, self.advertised_gossip_port)
        for node in self.initial_nodes:
            if node.node_id == self.node_id and (node.client_port, node.peer_port, node.gossip_port) != ports:
                _refuse("initial_nodes", str(node), f"the ports that {self.node_id} itself listens on or advertises, {ports}")

    def check_new_cluster(self) -> None:
        """Raise ConfigurationInvalid unless the settings can create a cluster. An existing one may have grown since."""
        count = len(self.initial_nodes)
        if count and self.replication_factor > count:
            _refuse("replication_factor", self.replication_factor, f"at most the number of initial nodes, {count}")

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
        advertised = self.advertised_host.strip("[]")
        is_other = advertised == "::1" or (advertised.startswith("127.") and advertised != self.client_host)
        return (
            (self.client_host, advertised) if is_other and self.sources()["client_host"] == "default" else (self.client_host,)
        )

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

    def is_from_otel(self, name: str) -> bool:
        """Whether a setting was derived from an `OTEL_*` variable, which may be meant for other programs."""
        return self.origins.get(name, "").startswith("environment OTEL_")

    def _source(self, item: dataclasses.Field[Any]) -> str:
        if item.name in self.origins:
            return self.origins[item.name]
        if item.default is not dataclasses.MISSING:
            return "default" if getattr(self, item.name) == item.default else "argument"
        if item.default_factory is not dataclasses.MISSING and getattr(self, item.name) == item.default_factory():
            return "default"
        return "argument"

    def to_environment(self) -> dict[str, str]:
        """Serialize this configuration as `MOOT_*` variables, omitting defaults and values from `OTEL_*` variables."""
        labels = ",".join(f"{label}={value}" for label, value in self.labels.items())
        values = redact_settings(self) | {"invitation": self.invitation, "labels": labels}
        return {
            ENVIRONMENT_PREFIX + name.upper(): values[name]
            for name, source in self.sources().items()
            if source != "default" and not self.is_from_otel(name)
        }

    def to_toml(self) -> str:
        """Serialize this configuration as a `moot.toml`, omitting default values."""
        given = [name for name, source in self.sources().items() if source != "default" and name not in _SHAPES]
        values = {name: getattr(self, name) for name in given}
        collections = {name: getattr(self, name) for name in _LISTS}
        collections["initial_nodes"] = [str(node) for node in self.initial_nodes]
        collections["labels"] = dict(self.labels)
        return tomli_w.dumps(values | {name: items for name, items in collections.items() if items})


def settings() -> list[Setting]:
    """Describe every setting, in declaration order."""
    described = []
    for item in dataclasses.fields(NodeConfig):
        if item.name == "origins":
            continue
        legal = item.metadata["legal"]
        shape = str(legal) if legal is not None else _SHAPES[item.name]
        default = None if item.default is dataclasses.MISSING else item.default
        metadata = item.metadata
        described.append(
            Setting(item.name, metadata["unit"], shape, default, metadata["why"], metadata["change"], metadata["agreement"])
        )
    return described


def redact_settings(config: NodeConfig) -> dict[str, str]:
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
    "labels": f"host, zone and region, each {_LABEL}; empty for none",
}
_MEMBERS_ONLY = ("init", "initial_nodes", "instance_id", "invitation", "processes", "secrets_file")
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
    environment = environment or {}

    if (url := collector(environment)) and selects_otlp_http(environment) and _is_http_url(url.value):
        values["traces"] = url.value
        origins["traces"] = f"environment {url.name}"
    if rate := sampled_permille(environment):
        values["traces_permille"] = rate.value
        origins["traces_permille"] = f"environment {rate.name}"

    if path is not None:
        for name, value in _read(path).items():
            if name not in known:
                _refuse_unknown(name, value, known, f"file {path}")
            values[name] = _resolve_path(name, value, path)
            origins[name] = f"file {path}"

    for name in known:
        variable = ENVIRONMENT_PREFIX + name.upper()
        if variable in environment and not is_service_link(variable, environment[variable]):
            values[name] = environment[variable]
            origins[name] = f"environment {variable}"

    for name, value in (flags or {}).items():
        if name not in known:
            _refuse_unknown(name, value, known, "flag")
        if value is not None:
            values[name] = value
            origins[name] = f"flag --{name.replace('_', '-')}"
    if switch := tracing_disabled_by(environment):
        values["traces"] = ""
        origins["traces"] = f"environment {switch}"

    converted = {name: _convert(name, value, origins[name]) for name, value in values.items()}
    if converted.get("role") == "gateway" and "data_dir" not in values:
        converted["data_dir"] = ""
        origins["data_dir"] = "default"
    for name in ("node_id", "data_dir"):
        if name not in converted:
            raise ConfigurationInvalid(
                f"{name} is required: set it in moot.toml, {ENVIRONMENT_PREFIX}{name.upper()} or --{name.replace('_', '-')}",
                field=name,
            )
    return NodeConfig(**converted, origins=origins)


def _read(path: Path) -> dict[str, Any]:
    try:
        return toml_of(path.read_bytes())
    except OSError as error:
        raise ConfigurationInvalid(f"cannot read {path}: {error.strerror}", field="config", value=path) from error
    except (InvalidToml, UnicodeDecodeError) as error:
        raise ConfigurationInvalid(f"{path} is not valid TOML: {error}", field="config", value=path) from error


def _resolve_path(name: str, value: Any, file: Path) -> Any:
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
            parts = value.split(",") if isinstance(value, str) else value
            return tuple(part.strip() for part in parts if part.strip())
        if name == "processes":
            word = str(value).lower()
            return "off" if word == "false" else word
        if name == "labels":
            pairs = value
            if isinstance(value, str):
                pairs = [part.split("=", 1) for part in value.split(",") if part]
            labels = dict(pairs)
            # A template cannot omit a label that its platform lacks. An unknown label stays, so that it is rejected.
            return {label: text for label, text in labels.items() if text != "" or label not in LABELS}
        legal = NodeConfig.__dataclass_fields__[name].metadata["legal"]
        if isinstance(legal, Range) and isinstance(value, str):
            number = number_of(name, value)
            return value if number is None else number
        if isinstance(legal, Choice) and isinstance(value, str) and all(isinstance(option, int) for option in legal.options):
            return int(value) if value.isascii() and value.isdecimal() else value
        if isinstance(legal, Choice):
            word = str(value).lower()
            return next((option for option in (word, _SWITCHES.get(word)) if option in legal), value)
    except (TypeError, ValueError, AttributeError):
        _refuse(name, value, _SHAPES[name], source)
    return str(value) if isinstance(value, Path) else value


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
