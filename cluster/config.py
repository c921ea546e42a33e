"""The configuration of one node: `moot.toml`, overridden by environment variables `MOOT_*`, overridden by flags.

All values are checked before the node opens anything, and each value knows its source. Settings here never change the result of
a command. Budgets and bounds of documents do, so they are settings of their space, which logged commands change; nodes with
different configurations therefore stay equal.

Unknown names in the file are refused. Unknown variables `MOOT_*` are ignored: container platforms set variables like
`<SERVICE>_PORT` for every service, and a service may be called moot.

Invariant: a NodeConfig that exists is legal. Nothing here reads a clock, the environment or a socket; `load` reads one file.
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
"""Ten thousand idle shards cost a node almost nothing. Only the shard map grows with their number, by about 50 bytes each."""
RESTART = "restart"
NEW_NODE = "new node"
NEW_CLUSTER = "new cluster"
"""When a changed setting counts: from the next start of the node, or only while its directory or the whole cluster is new."""
ELECTION_HEARTBEATS_MIN = 3
LEASE_HEARTBEATS_MIN = 3
"""A shorter lease could end before it is renewed: the answer to a heartbeat may wait for the follower's next heartbeat."""

_BINARY_UNITS = {"": 1, "B": 1, "KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30, "TiB": 1 << 40}
_ORIGIN = re.compile(r"https?://[a-z0-9.-]+(:[0-9]{1,5})?", re.IGNORECASE)
_HTTP_URL = re.compile(r"https?://([A-Za-z0-9.-]+|\[[0-9A-Fa-f:.]+\])(:[0-9]{1,5})?(/[!-~]*)?")
_BYTES = re.compile(r"([0-9]{1,100}) ?(B|KiB|MiB|GiB|TiB)?\Z")
_ARCHIVE = re.compile(r"(file://)?/.+|(s3|gs|az)://[A-Za-z0-9][A-Za-z0-9._-]*(/[^?#]*)?")
_HOST = re.compile(r"[A-Za-z0-9](?:[A-Za-z0-9.-]{0,251}[A-Za-z0-9])?\Z|[0-9A-Fa-f:.]{2,45}\Z")


@dataclass(frozen=True, slots=True)
class Range:
    """Integers low..high, both legal."""

    low: int
    high: int

    def __contains__(self, value: object) -> bool:
        return isinstance(value, int) and not isinstance(value, bool) and self.low <= value <= self.high

    def __str__(self) -> str:
        return f"{self.low}..{self.high}"


@dataclass(frozen=True, slots=True)
class Choice:
    """One of a few values."""

    options: tuple[str | int, ...]

    def __contains__(self, value: object) -> bool:
        return not isinstance(value, bool) and value in self.options

    def __str__(self) -> str:
        return " | ".join(map(str, self.options))


@dataclass(frozen=True, slots=True)
class Text:
    """Text that `check` accepts. shape: the description of legal text."""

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
    "a folder as /path or file:///path, s3://bucket/prefix, gs://bucket/prefix or az://container/prefix; empty for none",
    lambda text: not text or (text.isprintable() and bool(_ARCHIVE.fullmatch(text))),
)
_OPTIONAL_PATH = Text("a path without control characters; empty for none", lambda text: text.isprintable())
_MARKER = Text(
    "at most 64 printable characters, empty for off", lambda text: len(text) <= 64 and (not text or text.isprintable())
)


@dataclass(frozen=True, slots=True)
class InitialNode:
    """One of the first nodes of a cluster, with its addresses. Written `id=host:client_port:peer_port:gossip_port`."""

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
        """Read `id=host:client_port:peer_port:gossip_port` (IPv6 hosts in brackets). Raises ConfigurationInvalid."""
        found = re.fullmatch(r"([^=]+)=(?:\[([^\]]+)\]|([^:\[\]]+)):([0-9]{1,5}):([0-9]{1,5}):([0-9]{1,5})", text.strip())
        if not found:
            _refuse("initial_nodes", text, "id=host:client_port:peer_port:gossip_port")
        node, bracketed, plain, client, peer, gossip = found.groups()
        return cls(NodeId(node), bracketed or plain, int(client), int(peer), int(gossip))


def split_address(address: str) -> tuple[str, int]:
    """Read `host:port` (IPv6 hosts in brackets). Without a port it is the default peer port. Raises ConfigurationInvalid."""
    found = re.fullmatch(r"(?:\[([^\]]+)\]|([^:\[\]]+))(?::([0-9]{1,5}))?", address.strip())
    host, port = (found[1] or found[2], int(found[3] or PEER_PORT_DEFAULT)) if found else ("", 0)
    if host not in _ADDRESS or port not in _PORT:
        _refuse("join", address, "host:peer_port of a node of the cluster")
    return host, port


def address_text(host: str, port: int) -> str:
    """`host:port`, with an IPv6 host in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def number_of(name: str, text: str) -> int | None:
    """The number of a setting, from text. If it counts bytes it may have a unit, as in `16 MiB`. None if it is no number."""
    found = _BYTES.match(text) if "_bytes" in name else re.match(r"([0-9]{1,100})()\Z", text)
    return int(found[1]) * _BINARY_UNITS[found[2] or ""] if found else None


def is_origin(text: str) -> bool:
    """Whether this names a web site as browsers do: `https://app.example`."""
    return bool(_ORIGIN.fullmatch(text))


def _is_http_url(text: str) -> bool:
    """Whether this is an address on the web without a name and a password, which the log would show."""
    return bool(_HTTP_URL.fullmatch(text))


def is_wildcard(host: str) -> bool:
    """Whether it stands for all addresses of a machine (0.0.0.0, ::). A node can listen there, but nobody can dial it."""
    return not host.strip("0.:")


@dataclass(frozen=True, slots=True)
class Setting:
    """The description of a setting, for `moot config show`, the help of commands and docs/settings.md.

    why: what it does, and a reason to change it. change: RESTART, NEW_NODE or NEW_CLUSTER.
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
    """All settings of one node. Raises ConfigurationInvalid when it is made from illegal values.

    origins: name of a setting -> its source, for `sources`. It is ignored when two configurations are compared.
    """

    node_id: str = _setting(
        _NODE, "the name of the node; that of a removed node is never free again; no default", change=NEW_NODE
    )
    data_dir: str = _setting(_PATH, "the directory for all data of the node, on a disk with a fast fsync; no default")
    host: str = _setting(
        _ADDRESS,
        "where the node listens for other nodes; an address of the machine lets those of other machines in, and by default "
        "none comes in, because a plain cluster trusts them",
        default="127.0.0.1",
    )
    client_host: str = _setting(
        _ADDRESS,
        "where the node listens for clients, if they are in another network than the nodes; if this is not set, a secure "
        "cluster uses `host`, and a plain one uses it too if it is on loopback; a plain one trusts nobody on other machines",
        default="127.0.0.1",
    )
    client_port: int = _setting(
        _PORT,
        "the port for clients: gRPC, and HTTP requests to documents; another one for each node of a machine",
        default=7400,
    )
    grpc_server: str = _setting(
        Choice(("http2", "grpcio")),
        "has no effect: there is one server for gRPC and HTTP",
        default="http2",
        kw_only=True,
    )
    peer_port: int = _setting(
        _PORT, "the port for replication between nodes, TCP; another one for each node of a machine", default=PEER_PORT_DEFAULT
    )
    gossip_port: int = _setting(_PORT, "the port for gossip, UDP and TCP; another one for each node of a machine", default=7402)
    http_port: int = _setting(
        Range(0, 65535),
        "a further port for HTTP requests to documents, on loopback only and without TLS, for a proxy on the same machine; 0 "
        "is off",
        default=0,
    )
    metrics_port: int = _setting(
        Range(0, 65535),
        "a port for metrics, on loopback only, for a Prometheus on the same machine that has no token; 0 is off",
        default=0,
    )
    traces: str = _setting(
        Text("http(s)://host:port, with or without a path; empty for none", lambda text: not text or _is_http_url(text)),
        "where the node exports traces: a collector that takes OpenTelemetry's protocol over HTTP, such as Jaeger or Tempo at "
        "port 4318; OTEL_EXPORTER_OTLP_HEADERS has what else it wants, such as a token",
        default="",
        kw_only=True,
    )
    traces_permille: int = _setting(
        Range(0, 1000),
        "how many of a thousand calls are recorded whose callers say nothing of traces",
        default=10,
        kw_only=True,
    )
    traces_slow_ms: int = _setting(
        Range(0, 3_600_000),
        "a call that takes longer is always recorded, as one that fails by a fault is; 0 for none",
        unit="ms",
        default=1_000,
        kw_only=True,
    )
    traces_keys: str = _setting(
        Choice(("off", "on")),
        "on shows the collector the keys of documents; they may name people",
        default="off",
        kw_only=True,
    )
    initial_nodes: tuple[InitialNode, ...] = _setting(
        None,
        "the first nodes of a new cluster, the same list on all of them; later it only helps to find nodes with a new address",
        change=NEW_NODE,
        default=(),
    )
    join: tuple[str, ...] = _setting(
        None,
        "peer addresses of one or more nodes of the cluster to join; later they only help to find nodes with a new address",
        change=NEW_NODE,
        default=(),
    )
    init: str = _setting(
        Choice(("off", "on", "secure")),
        "on starts a new cluster with only this node, if data_dir is empty; it is secure if other machines can reach the node, "
        "and with `secure` on loopback too",
        change=NEW_CLUSTER,
        default="off",
    )
    shard_count: int = _setting(
        Range(1, SHARDS_MAX),
        "the number of shards of a new cluster; one for each node of a small cluster, because few shards make large batches; "
        "large and busy ones are split later",
        change=NEW_CLUSTER,
        default=SHARDS_DEFAULT,
    )
    replication_factor: int = _setting(
        Choice((1, 3, 5, 7)),
        "replicas of each shard; 3 survive the loss of one node, 5 of two",
        change=NEW_CLUSTER,
        default=REPLICATION_FACTOR_DEFAULT,
    )
    labels: Mapping[str, str] = _setting(
        None,
        "the host and the zone of the node, if several nodes can fail together; replicas of a shard are placed in different "
        "hosts and zones",
        default_factory=dict,
    )
    heartbeat_interval_ms: int = _setting(
        Range(10, 10_000),
        "the time between heartbeats; longer with a longer election timeout, to save traffic; at most a third of that, and "
        "better a sixth, so that several may be lost",
        unit="ms",
        default=150,
    )
    election_timeout_ms: int = _setting(
        Range(100, 60_000),
        "how long a leader may be silent before an election; longer if slow disks or busy machines cause elections, shorter to "
        "be without a leader for less time",
        unit="ms",
        default=1000,
    )
    lease_reads: str = _setting(
        Choice(("off", "on")),
        "on lets a leader answer reads without asking other nodes, which is safe only if lease_drift_ms is right; before you "
        "turn it off again, keep the node stopped for an election timeout",
        default="off",
    )
    lease_drift_ms: int = _setting(
        Range(0, 60_000),
        "how far two clocks may drift apart during one election timeout; more if machines stand still or their clocks are set "
        "in jumps; used only with lease_reads",
        unit="ms",
        default=100,
    )
    fsync_mode: str = _setting(
        Choice(FSYNC_MODES),
        "where fsync runs: in the main thread (inline), which is best for fast disks, in its own thread, or chosen by the "
        "measured speed of the disk (auto); name one to compare measurements",
        default="auto",
    )
    disk_free_bytes_min: int = _setting(
        Range(0, 1 << 44),
        "with less free disk the node refuses writes and serves only reads; more for large shards, because a compaction and a "
        "snapshot need room",
        unit="bytes",
        default=512 << 20,
    )
    cache_bytes_max: int = _setting(
        Range(8 << 20, 1 << 44),
        "the memory for documents; more on a large machine, so that fewer are read from disk again",
        unit="bytes",
        default=256 << 20,
    )
    checkpoints: str = _setting(
        Choice(("on", "off")),
        "off never writes documents to their records, so that a restart replays the whole log; only to measure replay",
        default="on",
    )
    apply_slice_ms: int = _setting(
        Range(1, 1000),
        "how long commands run before answers are sent; shorter for quicker answers, longer for more commands per second",
        unit="ms",
        default=5,
    )
    snapshot_bytes_per_second: int = _setting(
        Range(64 << 10, 1 << 40),
        "the rate of snapshot transfers; more for fast networks, so that new replicas are there sooner, less to leave more to "
        "clients; a gigabyte takes 15 seconds",
        unit="bytes",
        default=64 << 20,
    )
    placement: str = _setting(
        Choice(("on", "off")),
        "on replaces the replicas of dead nodes, and balances leaders and replicas; off if people place them; use the same "
        "value on all nodes",
        default="on",
    )
    placement_dead_after_ms: int = _setting(
        Range(1_000, 86_400_000),
        "how long a node must be dead before its replicas are rebuilt; longer than your machines take to start again, because "
        "all data is sent again",
        unit="ms",
        default=300_000,
    )
    placement_warm_up_ms: int = _setting(
        Range(0, 3_600_000),
        "how long a new leader of shard 0 waits for reports before it moves replicas; longer if nodes start slowly; it begins "
        "at once if nine of ten shards have reported",
        unit="ms",
        default=60_000,
    )
    placement_balance_after_ms: int = _setting(
        Range(0, 86_400_000),
        "how long the nodes must be unchanged before replicas are balanced; longer if nodes come and go often",
        unit="ms",
        default=30_000,
    )
    placement_moves_max: int = _setting(
        Range(1, 64),
        "how many replicas a node receives, and sends, at the same time; more do not finish sooner, because they share "
        "snapshot_bytes_per_second",
        default=2,
    )
    placement_split_bytes: int = _setting(
        Range(1 << 16, 1 << 44),
        "a larger shard is split; less for quicker moves; the default takes half a minute to send to a new replica, and "
        "seconds to copy at the split",
        unit="bytes",
        default=512 << 20,
    )
    placement_split_documents: int = _setting(
        Range(100, 1 << 40),
        "a shard with more documents is split; less if listing and counting them takes too long, which are seconds for a "
        "million",
        default=1_000_000,
    )
    placement_split_load_percent: int = _setting(
        Range(0, 100),
        "a shard is split if its commands use more of a core for minutes; a node has one core, and receiving and answering "
        "commands takes as much again; 0 never splits for load",
        default=25,
    )
    runaway_cpu_ms: int = _setting(
        Range(100, 600_000),
        "a command or read is interrupted if it uses so much more CPU time than its steps explain",
        unit="ms",
        default=1_000,
    )
    runaway_memory_bytes: int = _setting(
        Range(16 * 1024 * 1024, 1 << 40),
        "a command or read is interrupted if the node's memory grows by more while it runs",
        unit="bytes",
        default=512 * 1024 * 1024,
    )
    watchdog_ms: int = _setting(
        Range(100, 600_000),
        "the node exits if a command runs longer and was not interrupted; longer on machines so slow that a legal one takes "
        "seconds",
        unit="ms",
        default=10_000,
    )
    log_level: str = _setting(
        Choice(LOG_LEVELS),
        "the least severe lines of the log; info has one for each change of role or configuration, debug helps to find bugs",
        default="info",
    )
    log_format: str = _setting(
        Choice(LOG_FORMATS),
        "json writes an object for each line, with time, level, event, node and what the event is about; for programs that "
        "collect logs",
        default="text",
        kw_only=True,
    )
    poison_hook: str = _setting(
        _MARKER, "TEST HOOK: the process exits at a command whose payload contains this text; empty is off", default=""
    )
    divergence_hook: str = _setting(
        _MARKER,
        "TEST HOOK: node,node:text; on these nodes handlers see the name of the node instead of the text; empty is off",
        default="",
    )
    _: KW_ONLY
    halt_hook: str = _setting(
        _MARKER, "TEST HOOK: a replica halts at a command whose payload contains this text; empty is off", default=""
    )
    meter_hook: int = _setting(
        Range(0, 1), "TEST HOOK: with 1 no steps are charged, so only the guard ends a runaway", default=0
    )
    advertise: str = _setting(
        _OPTIONAL_ADDRESS,
        "the address under which other nodes reach this one, if it is not `host`; needed if that is 0.0.0.0 or ::, unless "
        "initial_nodes has the node",
        default="",
    )
    advertise_peer_port: int = _setting(
        Range(0, 65535),
        "the port under which other nodes reach `peer_port`, if a container or a router forwards another one; 0 if not",
        default=0,
    )
    advertise_gossip_port: int = _setting(Range(0, 65535), "the same for `gossip_port`, UDP and TCP", default=0)
    advertise_clients: str = _setting(
        _OPTIONAL_HOST_PORT,
        "the address under which clients reach this node, if it is not that for other nodes with client_port; for nodes behind "
        "NAT or a load balancer",
        default="",
    )
    secrets_file: str = _setting(
        _OPTIONAL_PATH,
        "what `moot secrets create` printed, the same file on all nodes of a new secure cluster; later it only counts if it "
        "has newer secrets than the node, which replaced them while it was away",
        change=NEW_NODE,
        default="",
    )
    invitation: str = _setting(
        _OPTIONAL_PATH,
        "what `moot node invite` printed, or a file that has it, for a node that joins a secure cluster; read only until the "
        "node has a cluster",
        change=NEW_NODE,
        default="",
        repr=False,
    )
    client_names: tuple[str, ...] = _setting(
        None,
        "further host names and IP addresses by which clients reach a node of a secure cluster; its certificate has them",
        default=(),
    )
    http_origins: tuple[str, ...] = _setting(
        None,
        "other web sites whose pages may use the cluster, such as https://app.example; those of its own documents always may",
        default=(),
    )
    client_certificate: str = _setting(
        _OPTIONAL_PATH,
        "a certificate chain for clients (PEM), instead of one that the cluster signs; read again when it changes",
        default="",
    )
    client_key: str = _setting(_OPTIONAL_PATH, "the key of client_certificate (PEM)", default="")
    insecure: str = _setting(
        Choice(("off", "on")),
        "on says that other machines may reach this node although the cluster has no secrets, so the log does not warn of it",
        default="off",
    )
    principal_streams_max: int = _setting(
        Range(1, 1 << 20),
        "sessions, watches and workers of one principal that are open at this node; a server that follows documents for its "
        "users has hundreds",
        default=1024,
    )
    principal_operations_per_second: int = _setting(
        Range(0, 1 << 30),
        "how many operations of one principal this node takes; about a third of what it could, so that a flood leaves the rest "
        "to the others; `moot bench flood` finds the number for your machines; 0 is 5,000 in a secure cluster, and no bound in "
        "a plain one, where names prove nothing",
        default=0,
    )
    principal_bytes_per_second: int = _setting(
        Range(0, 1 << 40),
        "the same for the payloads of its operations; several times this is written, because each replica stores them; 0 is "
        "16 MiB in a secure cluster",
        unit="bytes",
        default=0,
    )
    chaos: str = _setting(
        Choice(("off", "network", "pause", "kill")),
        "for staging clusters: which faults operators may cause on this node with `moot chaos live --context`, each for some "
        "seconds; network: what it sends to other nodes is late or held back; pause: it may also stand still; kill: its "
        "process may also crash and start again",
        default="off",
    )
    archive: str = _setting(
        ARCHIVE,
        "where the cluster keeps an archive of all commands, from which it can be restored; use the same value on all nodes",
        default="",
    )
    archive_credentials: str = _setting(
        Choice(("environment", "machine")),
        "environment takes the keys of the archive from variables such as AWS_ACCESS_KEY_ID; machine asks the cloud that the "
        "node runs in, at its metadata address",
        default="environment",
    )
    archive_key_file: str = _setting(
        _OPTIONAL_PATH,
        "a file with the keys that encrypt the archive, the same on all nodes; keep a copy elsewhere, because without them "
        "nothing can be restored",
        default="",
    )
    archive_every_ms: int = _setting(
        Range(100, 3_600_000),
        "how often a node with new commands stores an object in the archive; a lost cluster loses what came later, and each "
        "object is a request that the store may charge for",
        unit="ms",
        default=5_000,
    )
    archive_backlog_bytes: int = _setting(
        Range(1 << 20, 1 << 44),
        "how much log a node keeps for an archive that does not answer; beyond that the archive gets a gap",
        unit="bytes",
        default=1 << 30,
    )
    archive_days: int = _setting(
        Range(0, 36_500),
        "the archive keeps what any moment of so many last days needs, and older objects are deleted; 0 keeps everything",
        unit="days",
        default=14,
    )
    cold_after_days: int = _setting(
        Range(0, 36_500),
        "documents that nobody used for so many days leave the disks for the archive, and come back when they are used; use "
        "the same value on all nodes; 0 keeps them all on the disks",
        unit="days",
        default=0,
    )
    history_days: int = _setting(
        Range(0, 36_500),
        "nodes keep the commands of documents at least so long, and delete older ones; nobody can see a document as it was "
        "before that, unless archive_days is longer; use the same value on all nodes; 0 keeps everything",
        unit="days",
        default=0,
    )
    uploads_kept_s: int = _setting(
        Range(10, 7 * 24 * 3600),
        "an uploaded file of more than 256 KiB is erased after this time unless a document names it; use the same value on all "
        "nodes",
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
                _refuse("labels", label, "labels are " + " | ".join(LABELS), self.origins.get("labels", ""))
            if value not in _NODE:
                _refuse("labels", value, f"{label}: {_NODE}", self.origins.get("labels", ""))
        self._check_relations()

    def _check_relations(self) -> None:
        if len({self.client_port, self.peer_port, self.gossip_port}) < 3:
            _refuse("peer_port", self.peer_port, "client_port, peer_port and gossip_port must differ")
        taken = [self.client_port, self.peer_port, self.gossip_port]
        if self.http_port in taken:
            _refuse("http_port", self.http_port, "a port of its own, or 0")
        if self.metrics_port and self.metrics_port in (*taken, self.http_port):
            _refuse("metrics_port", self.metrics_port, "a port of its own, or 0")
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
                f"so much below election_timeout_ms that a lease outlives {LEASE_HEARTBEATS_MIN} heartbeat intervals",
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
            _refuse("cold_after_days", self.cold_after_days, "0 without `archive`, where such documents go", where)
        if bool(self.client_certificate) != bool(self.client_key):
            _refuse("client_key", self.client_key, "both client_certificate and client_key, or neither")
        names = [node.node_id for node in self.initial_nodes]
        if len(set(names)) < len(names):
            _refuse("initial_nodes", ",".join(names), "every node id once")
        places = [(n.host, port) for n in self.initial_nodes for port in (n.client_port, n.peer_port, n.gossip_port)]
        if len(set(places)) < len(places):
            _refuse("initial_nodes", ",".join(map(str, self.initial_nodes)), "every host and port once")
        if names and self.replication_factor > len(names):
            _refuse("replication_factor", self.replication_factor, f"at most the {len(names)} initial nodes")
        ports = (self.client_port, self.advertised_peer_port, self.advertised_gossip_port)
        for node in self.initial_nodes:
            if node.node_id == self.node_id and (node.client_port, node.peer_port, node.gossip_port) != ports:
                _refuse("initial_nodes", str(node), f"the ports that {self.node_id} itself listens on or advertises, {ports}")

    @property
    def advertised_host(self) -> str:
        """The host under which other nodes reach this one; a wildcard if no setting says it.

        `host` comes before the node's entry in `initial_nodes`, because that list is not kept up to date after the first start.
        """
        if self.advertise or not is_wildcard(self.host):
            return self.advertise or self.host
        return next((each.host for each in self.initial_nodes if each.node_id == self.node_id), self.host)

    @property
    def plain_client_hosts(self) -> tuple[str, ...]:
        """Where a node of a plain cluster listens for clients: also where others send them, if that is on loopback."""
        told = self.advertised_host.strip("[]")
        is_other = told == "::1" or (told.startswith("127.") and told != self.client_host)
        return (self.client_host, told) if is_other and self.sources()["client_host"] == "default" else (self.client_host,)

    @property
    def secure_client_host(self) -> str:
        """Where a node of a secure cluster listens for clients."""
        return self.host if self.sources()["client_host"] == "default" else self.client_host

    @property
    def advertised_peer_port(self) -> int:
        """The port under which other nodes reach this one for replication."""
        return self.advertise_peer_port or self.peer_port

    @property
    def advertised_gossip_port(self) -> int:
        """The same for gossip."""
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
        """The text of a `moot.toml` that loads to this configuration. Defaults are left out."""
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
    """Every field with its unit, legal values, default and reason, in declaration order."""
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
    """All settings as text without secrets: `invitation` may be one itself, the others only name files."""
    values = {each.name: getattr(config, each.name) for each in settings()}
    values["invitation"] = "set" if config.invitation else ""
    shown = {name: dict(value) if isinstance(value, Mapping) else value for name, value in values.items()}
    return {name: ",".join(map(str, value)) if isinstance(value, tuple) else str(value) for name, value in shown.items()}


_SHAPES = {
    "client_names": "list of host names and IP addresses",
    "http_origins": "list of http[s]://host[:port]",
    "initial_nodes": "list of id=host:client_port:peer_port:gossip_port",
    "join": "list of host:peer_port",
    "labels": "host and zone, each a node-like name",
}
_LISTS = ("join", "client_names", "http_origins")


def load(
    path: Path | None, environment: Mapping[str, str] | None = None, flags: Mapping[str, object] | None = None
) -> NodeConfig:
    """Build a node's configuration: file, then environment, then flags; a later one wins.

    path: a `moot.toml`, or None. environment: usually os.environ. flags: value by name; None for a flag that is not given.
    Raises ConfigurationInvalid, which names the setting, its value, its source, and what would be legal.
    """
    values: dict[str, Any] = {}
    origins: dict[str, str] = {}
    known = {setting.name for setting in settings()}
    if path is not None:
        for name, value in _read(path).items():
            if name not in known:
                near = difflib.get_close_matches(name, known, n=1)
                _refuse(name, value, f"no such setting{f'; did you mean {near[0]}?' if near else ''}", f"file {path}")
            values[name], origins[name] = _found(name, value, path), f"file {path}"
    for name in known:
        variable = ENVIRONMENT_PREFIX + name.upper()
        if environment is not None and variable in environment:
            values[name], origins[name] = environment[variable], f"environment {variable}"
    for name, value in (flags or {}).items():
        if name not in known:
            _refuse(name, value, "no such setting", "flag")
        if value is not None:
            values[name], origins[name] = value, f"flag --{name.replace('_', '-')}"
    for name in ("node_id", "data_dir"):
        if name not in values:
            raise ConfigurationInvalid(
                f"{name} is not set: put it into moot.toml, {ENVIRONMENT_PREFIX}{name.upper()} or --{name.replace('_', '-')}",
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
        raise ConfigurationInvalid(f"{path} is not TOML: {error}", field="config", value=path) from error


def _found(name: str, value: Any, file: Path) -> Any:
    """A path that a file names. If there is nothing there, but there is beside the file, it is that: so both can be moved."""
    if NodeConfig.__dataclass_fields__[name].metadata["legal"] in (_PATH, _OPTIONAL_PATH) and isinstance(value, str) and value:
        beside = file.parent / value
        if not Path(value).exists() and beside.exists():
            return str(beside)
    return value


def _convert(name: str, value: Any, source: str) -> Any:
    """Convert a value from a file, a variable or a flag to the type of its setting. NodeConfig checks it later."""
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


def _refuse(name: str, value: object, legal: str, source: str = "") -> NoReturn:
    where = f" (from {source})" if source else ""
    value = "..." if name == "invitation" else value  # it has a secret
    raise ConfigurationInvalid(
        f"{name} = {value!r}{where} is not legal: {legal}", field=name, value=value, legal=legal, source=source
    )
