"""The processes and files of a local cluster, used by `moot up`, the demo, benchmarks and tests.

    FOLDER/cluster.json       nodes, ports and process IDs
    FOLDER/network.json       regions and cuts, if there are any, see `cluster.tools.local.network`
    FOLDER/moot.secrets       the shared secrets of a secure cluster
    FOLDER/context.toml       the context file for applications, see `cluster.client.context_file`
    FOLDER/supervisor         exists while stuck nodes are restarted automatically, see `cluster.cli.local.supervisor`
    FOLDER/relay              exists while the nodes are behind a relay, see `cluster.cli.local.relay`
    FOLDER/*.log              the logs of those two processes
    FOLDER/node-1/moot.toml   the node's configuration
    FOLDER/node-1/node.log    its log
    FOLDER/node-1/data/       its data directory
    FOLDER/router-1/          a router's configuration, log and credential

Ports are chosen once and kept. This module makes no RPCs; `cluster.tools.status.readiness` checks whether the nodes are
serving.

Invariant: a process is signaled only if its ID, its working directory, and either its start time or its program match the
node's. The operating system may have reused the ID for an unrelated process, which must not be harmed.
"""

from __future__ import annotations

import contextlib
import fcntl
import itertools
import json
import os
import re
import signal
import socket
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Final

import msgspec
import psutil

from cluster.errors import ConfigurationInvalid, InvalidRequest, OperatorError, Unavailable
from cluster.foundation.config import ENVIRONMENT_PREFIX, SHARDS_DEFAULT, InitialNode, NodeConfig
from cluster.foundation.durable_files import replace_file
from cluster.foundation.private_directories import keep_private, private
from cluster.foundation.suggestions import moot
from cluster.ids import NodeId
from cluster.shard.map.map import BOOTSTRAP_NODES_MAX
from cluster.tools.local.launcher import LAUNCHER, PROGRAMS, Child
from cluster.tools.local.network import NETWORK_FILE, LocalNetwork
from cluster.tools.local.ports import HOST, PORT_STEP, choose_ports, holder_of, is_free, is_lost, ports_from

NODES_MAX: Final = 15
DISK_FREE_BYTES_MIN: Final = 64 << 20
"""Lower than the default, because all nodes share one disk and each keeps its own reserve."""
REGISTRY_FORMAT: Final = 1
DATA: Final = "data"
SECRETS_FILE: Final = "../moot.secrets"
"""Relative to the node's working directory, so that the cluster's directory can be renamed, moved or copied."""
ROUTER_CREDENTIAL: Final = "router.credential"
SUPERVISOR_FILE: Final = "supervisor"
RELAY_FILE: Final = "relay"
NAMES: Final = (
    *("cluster.json", NETWORK_FILE, "moot.secrets", "context.toml", "node-*", "router-*", "*.draft"),
    *("lock", SUPERVISOR_FILE, f"{SUPERVISOR_FILE}.log", RELAY_FILE, f"{RELAY_FILE}.log"),
)
"""The names of all entries in the cluster's directory."""
PORTS_PER_NODE: Final = 3
PORT_BASE: Final = 7400
STOP_TIMEOUT_S: Final = 15.0
PAUSE_TIMEOUT_S: Final = 5.0
EXIT_TIMEOUT_S: Final = 10.0
START_TIME_TOLERANCE_S: Final = 2.0
POLL_INTERVAL_S: Final = 0.02


class ClusterExists(InvalidRequest):
    """The directory already contains a local cluster."""


class NoCluster(ConfigurationInvalid):
    """There is no local cluster in this directory."""

    next_step = "start one: moot up; or select its directory: --data DIR"


class ProcessStuck(OperatorError):
    """A node process did not exit after it was signaled."""


class AddressTaken(Unavailable):
    """Another program is listening on a port that belongs to a node of the local cluster."""

    def __init__(self, message: str = "", *, next_step: str = "") -> None:
        super().__init__(message)
        self.next_step = next_step


@dataclass(slots=True)
class LocalNode:
    """The ports and process identity of one node of a local cluster.

    pid: 0 if the node was never started.
    created_s: the process start time according to the operating system; 0 if it is unavailable.
    http_port: 0 if the node does not serve HTTP.
    joined: whether the node joins an existing cluster instead of being listed in `initial_nodes`.
    """

    number: int
    node_id: str
    client_port: int
    peer_port: int
    gossip_port: int
    pid: int = 0
    created_s: float = 0.0
    http_port: int = 0
    joined: bool = False

    @property
    def is_router(self) -> bool:
        """Whether this is a router. Routers are numbered separately, and named r1, r2 and so on."""
        return self.node_id == f"r{self.number}"

    @property
    def address(self) -> str:
        """The address of the node's gateway."""
        return f"{HOST}:{self.client_port}"

    @property
    def url(self) -> str:
        """The node's HTTP URL, or "" if it does not serve HTTP."""
        return f"http://{HOST}:{self.http_port}" if self.http_port else ""

    @property
    def ports(self) -> list[tuple[int, socket.SocketKind]]:
        """All ports of the node with their socket types. Gossip uses both TCP and UDP."""
        streams = [self.client_port, self.peer_port, self.gossip_port, *([self.http_port] if self.http_port else [])]
        return [*((port, socket.SOCK_STREAM) for port in streams), (self.gossip_port, socket.SOCK_DGRAM)]

    def initial(self) -> InitialNode:
        """Return the node's entry for `initial_nodes`."""
        return InitialNode(NodeId(self.node_id), HOST, self.client_port, self.peer_port, self.gossip_port)


@dataclass(slots=True)
class _Registry:
    """The contents of cluster.json: the nodes of a local cluster and their shared settings."""

    format: int
    shards: int
    settings: dict[str, str | int]
    nodes: list[LocalNode] = field(default_factory=list)
    highest: int = 0
    """The highest node number ever assigned. The names of removed nodes are never reused."""
    routers: list[LocalNode] = field(default_factory=list)


class LocalCluster:
    """A manager for the node processes and files of a cluster on this machine.

    Obtain one with `create` or `open`. Neither starts a process.
    """

    def __init__(self, folder: Path, registry: _Registry, network: LocalNetwork | None = None, *, tied: bool = False) -> None:
        self.folder = folder
        self.network = network or LocalNetwork.load(folder)
        self.launcher = LAUNCHER
        self._tied = tied
        self._registry = registry
        self._children: dict[int, Child] = {}
        self._ties: dict[int, int] = {}
        """The write end of each child's stdin pipe, by process ID."""
        self._exit_codes: dict[int, int] = {}

    @classmethod
    def create(
        cls,
        folder: Path,
        nodes: int,
        *,
        shards: int = SHARDS_DEFAULT,
        settings: Mapping[str, str | int] | None = None,
        near: int = 0,
        port: int = 0,
        regions: str = "",
        nodes_max: int = NODES_MAX,
        tied: bool = False,
        http: bool = False,
        secure: bool = False,
    ) -> LocalCluster:
        """Create the directory of a new cluster.

        settings: additional moot.toml settings for all nodes.
        near: the first of the preferred ports; 0 for any ports.
        port: the first of the required ports, in place of `near`.
        regions: see `LocalNetwork`.
        nodes_max: the limit on `nodes`, which protects the machine from a typing error.
        tied: whether the nodes stop when this process exits for any reason.
        http: whether the nodes serve HTTP.
        secure: whether nodes and users must authenticate.

        Raises ClusterExists if the directory has a cluster, InvalidRequest if a number is out of range, AddressTaken if a
        required port is in use, and ConfigurationInvalid for invalid settings.
        """
        if not 1 <= nodes <= nodes_max:
            raise InvalidRequest(f"the number of nodes in a local cluster must be 1 to {nodes_max}, not {nodes}")
        if (folder / "cluster.json").exists():
            raise ClusterExists(f"{folder} already holds a cluster")

        each = PORTS_PER_NODE + http
        ports = _required_ports(port, nodes, each) if port else choose_ports(nodes, each, near)
        registry = _Registry(REGISTRY_FORMAT, shards, dict(settings or {}))
        for number, (client, peer, gossip, *more) in enumerate(ports, 1):
            node = LocalNode(number, f"n{number}", client, peer, gossip, http_port=more[0] if http else 0)
            node.joined = number > BOOTSTRAP_NODES_MAX
            registry.nodes.append(node)

        created = cls(folder, registry, LocalNetwork(regions), tied=tied)
        created.keep_private()
        with created._alone():
            if (folder / "cluster.json").exists():
                raise ClusterExists(f"{folder} already holds a cluster")
            if secure:
                created._make_secrets()
            for node in registry.nodes:
                created.configure(node)
            created.network.save(folder)
            created._save()
        return created

    @classmethod
    def open(cls, folder: Path) -> LocalCluster:
        """Open the cluster in a directory. Raises NoCluster."""
        folder = folder.absolute()  # must match the path in the command line of each process
        try:
            raw = json.loads((folder / "cluster.json").read_text())
            registry = _Registry(raw["format"], raw["shards"], raw["settings"], [LocalNode(**each) for each in raw["nodes"]])
            registry.highest = raw.get("highest", 0)
            registry.routers = [LocalNode(**each) for each in raw.get("routers", ())]
            if "secrets_file" in registry.settings:
                registry.settings["secrets_file"] = SECRETS_FILE  # earlier releases stored an absolute path
        except FileNotFoundError:
            raise NoCluster(f"there is no local cluster in {folder}") from None
        except (ValueError, KeyError, TypeError) as error:
            raise NoCluster(f"{folder / 'cluster.json'} cannot be read: {error}") from None

        if registry.format != REGISTRY_FORMAT:
            raise NoCluster(f"{folder / 'cluster.json'} has format {registry.format}, this release reads {REGISTRY_FORMAT}")
        try:
            return cls(folder, registry)
        except msgspec.DecodeError as error:
            raise NoCluster(f"{folder / NETWORK_FILE} cannot be read: {error}") from None

    def keep_private(self) -> None:
        """Create the directory with owner-only permissions, or tighten those that an earlier release set."""
        keep_private(self.folder, NAMES)

    def _make_secrets(self) -> None:
        from cluster.foundation.security.secrets import Secrets  # only secure clusters need `cryptography`

        replace_file(self._first_secrets, Secrets.create().encode().encode())
        self._registry.settings["secrets_file"] = SECRETS_FILE

    @property
    def secure(self) -> bool:
        """Whether nodes and users must authenticate."""
        return "secrets_file" in self._registry.settings

    @property
    def _first_secrets(self) -> Path:
        """The initial secrets file for new nodes of a secure cluster."""
        return self.folder.absolute() / "moot.secrets"

    @property
    def secrets_path(self) -> Path:
        """The path of the newest secrets. After a rotation, they are in the nodes' data directories."""
        found = {self._first_secrets: 0}
        for node in self.nodes:
            path = self.data_path(node) / "secrets" / "cluster.json"
            with contextlib.suppress(OSError, ValueError):
                found[path] = json.loads(path.read_text()).get("number", 0)
        return max(found, key=lambda path: found[path])

    @property
    def context_path(self) -> Path:
        """The path of the context file for applications."""
        return self.folder / "context.toml"

    @property
    def nodes(self) -> list[LocalNode]:
        """All nodes, running or not."""
        return self._registry.nodes

    @property
    def routers(self) -> list[LocalNode]:
        """All routers, running or not."""
        return self._registry.routers

    @property
    def servers(self) -> list[LocalNode]:
        """All nodes, followed by all routers."""
        return [*self.nodes, *self.routers]

    @property
    def cluster_id(self) -> str:
        """The cluster ID, or "" until a node has bootstrapped the cluster."""
        from cluster.node.membership.cluster_file import load_cluster_file

        found = (load_cluster_file(self.data_path(node)) for node in self.nodes)
        return next((each.cluster_id.hex() for each in found if each is not None), "")

    @property
    def addresses(self) -> list[str]:
        """The gateway addresses of all nodes. Running nodes come first, and among them those that are not cut off."""
        order = {"running": 0, "starting": 0, "paused": 1, "stopped": 2}
        nodes = sorted(self.nodes, key=lambda node: (order[self.state(node)], len(self.network.cuts_of(node.node_id))))
        return [node.address for node in nodes]

    @property
    def running(self) -> list[LocalNode]:
        """The servers that have a process, even a paused one."""
        return [server for server in self.servers if self.process(server) is not None]

    @property
    def next_number(self) -> int:
        """The lowest number that a new node may have."""
        return max(self._registry.highest, *[node.number for node in self.nodes]) + 1

    @property
    def first_port(self) -> int:
        """The port from which the servers' ports follow in steps, or 0 if they were chosen at random."""
        node = self.nodes[0]
        is_in_steps = (node.peer_port, node.gossip_port) == (node.client_port + 1, node.client_port + 2)
        return node.client_port - PORT_STEP * (node.number - 1) if is_in_steps else 0

    def find(self, name: str) -> LocalNode:
        """Look up a node by number or ID, or a router by ID. Raises InvalidRequest."""
        for node in self.servers:
            if name == node.node_id or (name == str(node.number) and not node.is_router):
                return node
        known = ", ".join(node.node_id for node in self.servers)
        raise InvalidRequest(f"there is no node {name!r} in {self.folder}; there are {known}")

    def directory(self, node: LocalNode) -> Path:
        """The node's working directory."""
        return self.folder / f"{'router' if node.is_router else 'node'}-{node.number}"

    def log_path(self, node: LocalNode) -> Path:
        """The node's log file, which all runs append to."""
        return self.directory(node) / "node.log"

    def data_path(self, node: LocalNode) -> Path:
        """The data directory of the node."""
        return self.directory(node) / DATA

    def configure(self, node: LocalNode, **settings: str | int | Mapping[str, str] | tuple[InitialNode, ...]) -> None:
        """Write a node's moot.toml with additional settings for this node only. They take effect on its next start."""
        first = [each for each in self.nodes if not each.joined]
        values: dict[str, object] = {
            "shard_count": self._registry.shards,
            "replication_factor": replication_factor_of(len(first)),
            "disk_free_bytes_min": DISK_FREE_BYTES_MIN,
            **self._registry.settings,
            **settings,
        }
        if node.joined:
            values["join"] = tuple(f"{HOST}:{each.peer_port}" for each in self.nodes if each is not node)
        else:
            values.setdefault("initial_nodes", tuple(each.initial() for each in first))

        config = NodeConfig(
            node_id=node.node_id,
            data_dir=DATA,
            client_port=node.client_port,
            peer_port=node.peer_port,
            gossip_port=node.gossip_port,
            http_port=node.http_port,
            origins={"shard_count": "argument"},  # written even if it equals the default, which would grow with the nodes
            **values,  # type: ignore[arg-type]
        )

        self.directory(node).mkdir(mode=0o700, parents=True, exist_ok=True)
        replace_file(self._config_path(node), config.to_toml().encode())

    def _configure_router(self, router: LocalNode) -> None:
        """Write a router's moot.toml and credential. This precedes each start, because nodes and secrets can change."""
        shared = {name: value for name, value in self._registry.settings.items() if name != "secrets_file"}
        config = NodeConfig(
            node_id=router.node_id,
            data_dir="",
            role="gateway",
            join=tuple(f"{HOST}:{each.peer_port}" for each in self.nodes),
            client_port=router.client_port,
            peer_port=router.peer_port,
            gossip_port=router.gossip_port,
            http_port=router.http_port,
            router_credential=ROUTER_CREDENTIAL if self.secure else "",
            **shared,  # type: ignore[arg-type]
        )
        self.directory(router).mkdir(mode=0o700, exist_ok=True)
        replace_file(self._config_path(router), config.to_toml().encode())
        if self.secure:
            from cluster.foundation.security.router_credential import RouterCredential
            from cluster.foundation.security.secrets import Secrets

            secrets = Secrets.decode(self.secrets_path.read_bytes(), str(self.secrets_path))
            credential = RouterCredential.issue(secrets, (HOST, "localhost"), time.time())
            replace_file(self.directory(router) / ROUTER_CREDENTIAL, credential.encode().encode())

    def use_webhook_secrets(self, file: Path) -> None:
        """Set `webhook_secrets` for every later start of a node or router."""
        with self._lock_and_refresh():
            self._registry.settings["webhook_secrets"] = str(file.absolute())
            self._save()

    def scale_routers(self, count: int) -> None:
        """Set the number of routers. Surplus ones are stopped, and new ones are not started."""
        with self._lock_and_refresh():
            self._stop(self.routers[count:])
            del self.routers[count:]
            for number in range(len(self.routers) + 1, count + 1):
                self.routers.append(self._new_server(number, f"r{number}"))
            self._save()

    def _new_server(self, number: int, name: str) -> LocalNode:
        """Return a server whose ports follow those of the others if they are free."""
        kept = self.ports
        near = self.first_port and self.first_port + PORT_STEP * (self.next_number - 1)
        while near in kept:
            near += PORT_STEP
        client, peer, gossip, http = choose_ports(1, PORTS_PER_NODE + 1, near, kept=kept)[0]
        has_http = any(node.http_port for node in self.nodes)
        return LocalNode(number, name, client, peer, gossip, http_port=http if has_http else 0)

    @contextlib.contextmanager
    def changing_network(self) -> Iterator[LocalNetwork]:
        """Yield the current network, and save it afterwards. No server starts in the meantime."""
        with self._lock_and_refresh():
            yield self.network
            self.network.save(self.folder)

    def _config_path(self, node: LocalNode) -> Path:
        return self.directory(node) / "moot.toml"

    def _mend_paths(self, node: LocalNode) -> None:
        """Replace the absolute paths that earlier releases wrote with relative ones."""
        written = self._config_path(node).read_text()
        text = re.sub(rf'^data_dir = ".*/node-{node.number}/data"$', f'data_dir = "{DATA}"', written, flags=re.MULTILINE)
        text = re.sub(r'^secrets_file = ".*/moot\.secrets"$', f'secrets_file = "{SECRETS_FILE}"', text, flags=re.MULTILINE)
        if text != written:
            replace_file(self._config_path(node), text.encode())

    @property
    def ports(self) -> list[int]:
        """The ports of all servers, including stopped ones."""
        return [port for server in self.servers for port, _ in self._ports_of(server)]

    def _ports_of(self, server: LocalNode) -> list[tuple[int, socket.SocketKind]]:
        """Return a server's ports, including those behind the relay."""
        relayed = self.network.relayed.get(server.node_id)
        if relayed is None:
            return server.ports
        streams = [(port, socket.SOCK_STREAM) for port in (relayed.peer_port, relayed.gossip_port)]
        return [*server.ports, *streams, (relayed.gossip_port, socket.SOCK_DGRAM)]

    def add(self, number: int = 0) -> LocalNode:
        """Add a node. It joins the cluster when it is started. Raises InvalidRequest if there are too many.

        number: its number, which is raised to `next_number` if necessary.
        """
        with self._lock_and_refresh():
            if len(self.nodes) >= NODES_MAX:
                raise InvalidRequest(f"a local cluster must have 1 to {NODES_MAX} nodes, not {len(self.nodes) + 1}")
            number = max(number, self.next_number)
            node = self._new_server(number, f"n{number}")
            node.joined = True
            if self.secure and self.secrets_path != self._first_secrets:
                replace_file(self._first_secrets, self.secrets_path.read_bytes())
            self._registry.highest = number
            self.nodes.append(node)
            self.configure(node)
            self._save()
        return node

    def readdress(self, node: LocalNode) -> None:
        """Assign new ports to a stopped node. The cluster learns them when the node starts."""
        node.client_port, node.peer_port, node.gossip_port = choose_ports(1, PORTS_PER_NODE, kept=self.ports)[0]
        self.configure(node)
        self._save()

    def forget(self, node: LocalNode) -> None:
        """Drop a node that was removed from the cluster. It is never started again, but its directory is kept.

        Its process is killed if it does not exit on its own.
        """
        process = self.process(node)
        if process is not None:
            try:
                self._await_exit(node, process, EXIT_TIMEOUT_S)
            except ProcessStuck:
                self.kill(node)
        with self._lock_and_refresh():
            self.nodes[:] = [other for other in self.nodes if other is not node]
            self._registry.highest = max(self._registry.highest, node.number)
            self._save()

    # processes

    def process(self, node: LocalNode) -> psutil.Process | None:
        """Return the node's process, or None if it is no longer running."""
        self._reap()
        if not node.pid or node.pid in self._exit_codes:
            return None
        try:
            process = psutil.Process(node.pid)
            if node.pid in self._children:
                # A child's ID is not reused before `_reap`. An exiting process has no working directory to check.
                return process
            if process.status() == psutil.STATUS_ZOMBIE:
                return None
            same = node.created_s > 0 and abs(_created_s(process) - node.created_s) <= START_TIME_TOLERANCE_S
            if not same:  # start times shift when the system clock is set
                same = not PROGRAMS.isdisjoint(process.cmdline())
            if same and os.path.samefile(process.cwd(), self.directory(node)):
                return process
        except (psutil.NoSuchProcess, psutil.AccessDenied, FileNotFoundError):
            pass
        return None

    def state(self, node: LocalNode) -> str:
        """The state of the process: running, paused or stopped."""
        process = self.process(node)
        if process is None:
            return "stopped"
        try:
            return "paused" if process.status() == psutil.STATUS_STOPPED else "running"
        except psutil.NoSuchProcess:
            return "stopped"

    def check_ports(self, *nodes: LocalNode) -> None:
        """Raise AddressTaken if another program uses a port of one of these nodes. Running nodes are skipped."""
        for node in nodes:
            if self.process(node) is None:
                for port, kind in self._ports_of(node):
                    self._check_port(node, port, kind)

    def check_listeners(self, *nodes: LocalNode) -> None:
        """Raise AddressTaken if another program has taken a port since these nodes were started.

        A response does not show whose node sent it, because two clusters with the same ports have the same ID.
        """
        for node in nodes:
            if is_lost(node.client_port, node.pid):
                self._check_port(node, node.client_port, socket.SOCK_STREAM)
        for node in nodes:
            if self.process(node) is None:
                # The relay holds these until it notices that the node has exited.
                advertised = (node.peer_port, node.gossip_port) if node.node_id in self.network.relayed else ()
                for port, kind in self._ports_of(node):
                    if port not in advertised:
                        self._check_port(node, port, kind)

    def check_address(self, address: str) -> None:
        """Raise AddressTaken if another program uses the address of a node's gateway."""
        for node in self.nodes:
            if node.address == address and self.process(node) is None:
                self._check_port(node, node.client_port, socket.SOCK_STREAM)

    def _check_port(self, node: LocalNode, port: int, kind: socket.SocketKind) -> None:
        if is_free(port, kind):
            return

        holder = holder_of(port, kind)
        with contextlib.suppress(psutil.Error, OSError):
            if holder is not None and self.directory(node).samefile(holder.cwd()):
                return  # the node itself, under a process ID that the registry does not have

        who, next_step = _describe_holder(holder)
        raise AddressTaken(
            f"port {port} belongs to {node.node_id} of {self.folder}, but is in use by {who}",
            next_step=f"{next_step}; or start a new cluster, on other ports: moot up --data DIR",
        )

    def process_row(self, node_id: str) -> dict[str, str | int | None]:
        """Describe a node's process for `moot status --json`, as `cluster.tools.status.status.Processes` requires."""
        node = next((each for each in self.nodes if each.node_id == node_id), None)
        if node is None:
            return {"process": None, "pid": None, "cut": None}
        return {
            "process": self.state(node),
            "pid": node.pid if self.process(node) is not None else None,
            "cut": next(iter(self.network.cuts_of(node_id)), None),
        }

    def exit_code(self, node: LocalNode) -> int | None:
        """Return the exit code of the node's last process, if this object started it and it has exited."""
        self._reap()
        return self._exit_codes.get(node.pid)

    def _reap(self) -> None:
        """Collect the exit codes of exited children."""
        for pid, child in list(self._children.items()):
            try:
                code = child.poll()
            except ConnectionError:  # the exit code is lost, but `process` can still find the process
                self._children.pop(pid, None)
                continue
            if code is not None:
                self._exit_codes[pid] = code
                if (tie := self._ties.pop(pid, None)) is not None:
                    os.close(tie)
                self._children.pop(pid, None)  # another thread that kills a node may have removed it already

    def start(self, node: LocalNode, flags: Sequence[str] = ()) -> bool:
        """Start the node's process unless it is running, without waiting for it to serve. Returns whether it was started.

        flags: settings for this run only.

        Raises AddressTaken.
        """
        if webhook_secrets := self._registry.settings.get("webhook_secrets"):  # moot.toml may predate this setting
            flags = (*flags, "--webhook-secrets", str(webhook_secrets))
        with self._lock_and_refresh():
            if self.process(node) is not None:
                return False
            self.check_ports(node)
            if node.is_router:
                self._configure_router(node)
            else:
                self._mend_paths(node)
            arguments = ["node", "start", "--config", str(self._config_path(node)), *flags]
            if relayed := self.network.relayed.get(node.node_id):
                arguments += relayed.flags(node.peer_port, node.gossip_port)
            if self._tied:
                arguments.append("--until-stdin-closes")
                stdin, tie = os.pipe()
            else:
                stdin = os.open(os.devnull, os.O_RDONLY)
            with open(self.log_path(node), "ab", opener=private) as log:
                output = log.fileno()
                # No load balancer needs the delay.
                environment = environment_of_children() | {f"{ENVIRONMENT_PREFIX}SHUTDOWN_DELAY_MS": "0"}
                child = self.launcher.start(arguments, self.directory(node), environment, stdin, output, output)
            os.close(stdin)
            if self._tied:
                self._ties[child.pid] = tie
            self._children[child.pid] = child
            self._exit_codes.pop(child.pid, None)
            node.pid = child.pid
            node.created_s = _created_s(psutil.Process(child.pid))
            self._save()
        return True

    def kill(self, node: LocalNode) -> bool:
        """Kill the node's process with SIGKILL and wait for it to exit. Returns whether it was running."""
        process = self.process(node)
        if process is None:
            return False
        self._signal(process, signal.SIGKILL)
        self._await_exit(node, process, EXIT_TIMEOUT_S)
        return True

    def kill_all(self) -> int:
        """Kill all nodes simultaneously. Returns the number of processes killed."""
        found = [(node, process) for node in self.servers if (process := self.process(node)) is not None]
        for _, process in found:
            self._signal(process, signal.SIGKILL)
        for node, process in found:
            self._await_exit(node, process, EXIT_TIMEOUT_S)
        return len(found)

    def pause(self, node: LocalNode) -> bool:
        """Pause the process of the node, so that the node hangs. Returns whether the process is paused."""
        process = self.process(node)
        if process is None:
            return False
        self._signal(process, signal.SIGSTOP)
        deadline = time.monotonic() + PAUSE_TIMEOUT_S
        while self.state(node) == "running" and time.monotonic() < deadline:
            time.sleep(POLL_INTERVAL_S)  # a thread inside a system call stops only when it returns from the kernel
        return self.state(node) == "paused"

    def resume(self, node: LocalNode) -> bool:
        """Resume a paused process. Returns whether it was paused."""
        process = self.process(node)
        if process is None or self.state(node) != "paused":
            return False
        self._signal(process, signal.SIGCONT)
        return True

    def stop(self, node: LocalNode) -> bool:
        """Stop the node and wait, killing it after a timeout. Returns whether it stopped gracefully."""
        return self._stop([node])

    def stop_all(self) -> bool:
        """Stop all nodes concurrently. Returns whether all stopped gracefully."""
        return self._stop(self.servers)

    def _stop(self, nodes: list[LocalNode]) -> bool:
        found = [(node, process) for node in nodes if (process := self.process(node)) is not None]
        for _, process in found:
            self._signal(process, signal.SIGTERM)
            self._signal(process, signal.SIGCONT)
        deadline = time.monotonic() + STOP_TIMEOUT_S
        polite = True
        for node, process in found:
            try:
                self._await_exit(node, process, max(0.1, deadline - time.monotonic()))
            except ProcessStuck:
                polite = False
                self._signal(process, signal.SIGKILL)
                self._await_exit(node, process, EXIT_TIMEOUT_S)
        return polite

    def _signal(self, process: psutil.Process, number: int) -> None:
        # psutil rechecks the start time before signaling, which guards against ID reuse.
        with contextlib.suppress(psutil.NoSuchProcess):
            process.send_signal(number)

    def _await_exit(self, node: LocalNode, process: psutil.Process, timeout_s: float) -> None:
        deadline = time.monotonic() + timeout_s
        while self.process(node) is not None or process.pid in self._children:
            if time.monotonic() >= deadline:
                raise ProcessStuck(f"process {process.pid} of {node.node_id} did not exit within {timeout_s:.0f} s")
            time.sleep(POLL_INTERVAL_S)
        self._reap()

    # the registry file

    def _save(self) -> None:
        replace_file(self.folder / "cluster.json", (json.dumps(asdict(self._registry), indent=2) + "\n").encode())

    @contextlib.contextmanager
    def _alone(self) -> Iterator[None]:
        """Hold the lock that serializes creating the cluster and starting processes across commands."""
        with open(self.folder / "lock", "w", encoding="utf-8", opener=private) as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            yield

    @contextlib.contextmanager
    def _lock_and_refresh(self) -> Iterator[None]:
        """Hold the lock, and reload the process IDs that other commands have written."""
        with self._alone():
            self.refresh()
            yield

    def refresh(self) -> None:
        """Reload what other commands have changed: the processes, the servers and the network."""
        opened = LocalCluster.open(self.folder)
        self.network = opened.network
        written = opened._registry
        newest = {node.number: node for node in written.nodes}
        self._registry.highest = max(self._registry.highest, written.highest)
        known = {node.number: node for node in self.nodes}
        self.nodes[:] = [known.get(node.number, node) for node in written.nodes]
        for node in self.nodes:
            node.pid = newest[node.number].pid
            node.created_s = newest[node.number].created_s
        del self.routers[len(written.routers) :]
        for router, current in zip(self.routers, written.routers, strict=False):
            for name, value in asdict(current).items():  # another command may have recreated it with other ports
                setattr(router, name, value)
        self.routers.extend(written.routers[len(self.routers) :])


def replication_factor_of(nodes: int) -> int:
    """Return the replication factor of a local cluster of this size."""
    return 3 if nodes >= 3 else 1


def _required_ports(first: int, nodes: int, each: int) -> list[tuple[int, ...]]:
    """Return the ports of a new cluster in steps from `first`. Raises AddressTaken."""
    wanted = ports_from(first, nodes, each)
    for port in itertools.chain(*wanted):
        for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
            if not is_free(port, kind):
                who, next_step = _describe_holder(holder_of(port, kind))
                raise AddressTaken(
                    f"the cluster needs ports from {first} to {wanted[-1][-1]}, but {port} is in use by {who}",
                    next_step=f"{next_step}; or choose another --port",
                )
    return wanted


def _describe_holder(process: psutil.Process | None) -> tuple[str, str]:
    """Describe the process that holds a port, and how to stop it."""
    who = "a program of another user"
    if process is not None:
        with contextlib.suppress(psutil.Error, OSError):
            who = f"{process.name()} (process {process.pid})"
            folder = Path(process.cwd()).parent
            if (folder / "cluster.json").exists():
                who = f"a node of another cluster, {folder} (process {process.pid})"
                return who, f"stop that cluster: {moot('down', data=folder)}"
    return who, "stop it"


def _created_s(process: psutil.Process) -> float:
    """Return the start time of a process, or 0 if /proc is mounted without the system's boot time."""
    try:
        return process.create_time()
    except FileNotFoundError:
        return 0.0


def environment_of_children() -> dict[str, str]:
    """Return the environment for child processes: with this package on the path, and without MOOT_* variables, which would
    override moot.toml.
    """
    environment = {name: value for name, value in os.environ.items() if not name.startswith(ENVIRONMENT_PREFIX)}
    here = str(Path(__file__).parents[3])
    environment["PYTHONPATH"] = os.pathsep.join(filter(None, [here, environment.get("PYTHONPATH", "")]))
    return environment


def forget_removed(names: Collection[str], folder: Path) -> None:
    """Drop removed nodes from a local cluster, so that `moot up` does not start them and `moot status` does not query them.

    Unknown names are ignored.
    """
    local = LocalCluster.open(folder)
    for node in [each for each in local.nodes if each.node_id in names]:
        local.forget(node)


def describe_exit(local: LocalCluster) -> str:
    """Describe a node process that exited unexpectedly, with the end of its log. Returns "" if there is none."""
    for node in local.nodes:
        if node.pid and local.process(node) is None:
            code = local.exit_code(node)
            if code == 0:
                return f"{node.node_id} was stopped, for example by `moot down`"
            return f"{node.node_id} exited with {code}: {last_words(local.log_path(node))}"
    return ""


def last_words(path: Path, lines: int = 3) -> str:
    """Return the last lines of a log, which explain why the node stopped."""
    try:
        text = path.read_text(encoding="utf-8", errors="replace")
    except OSError:
        return f"no log in {path}"
    return " / ".join(line.strip() for line in text.strip().splitlines()[-lines:]) + f" (log: {path})"
