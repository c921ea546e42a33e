"""Draws different values of every setting for the nodes of a cluster, from the settings' own table."""

import base64
import contextlib
import dataclasses
import os
from pathlib import Path

from cluster.errors import ConfigurationInvalid
from cluster.foundation.config import Choice, NodeConfig, Range
from cluster.foundation.security.secrets import Secrets
from cluster.tools.local.ports import choose_ports
from tests.node.membership.founding import configured

TABLE = {each.name: each for each in dataclasses.fields(NodeConfig) if each.metadata}
PLANNED = {
    *("node_id", "data_dir", "client_port", "peer_port", "gossip_port"),
    *("init", "initial_nodes", "join", "secrets_file", "invitation"),
}
"""The settings that a plan of starts chooses for each node."""
CONSTANT = {
    "role": "a router has no data, and takes no part in creating a cluster",
    "router_credential": "only a router may have it",
    "advertise_peer_port": "any other value than the node's own port needs a proxy",
    "advertise_gossip_port": "likewise",
    "instance_id": "it applies before a node starts; see tests/node/test_succession.py",
    "shared_client_port": "only a supervisor sets it",
}
DEVIATES = 0.2
"""The probability that a node does not have its cluster's usual value of a setting."""


class VariedSettings:
    """A usual value of each setting, from which each node deviates in some."""

    def __init__(self, source, folder):
        self._source = source
        self._folder = folder
        self._usual = {name: source.choice(self.list_values(name)) for name in self.varied}

    @property
    def varied(self):
        return [name for name in TABLE if name not in PLANNED and name not in CONSTANT]

    def draw(self):
        """Return the settings of one node, in a combination that is valid."""
        settings = {}
        for name in self.varied:
            is_own = name.endswith("_port") or self._source.random() < DEVIATES
            value = self._source.choice(self.list_values(name)) if is_own else self._usual[name]
            drawn = {name: value} | ({"client_key": value} if name == "client_certificate" else {})
            with contextlib.suppress(ConfigurationInvalid):
                configured(Path("unused"), **{"election_timeout_ms": 60_000} | settings | drawn)
                settings |= drawn
        return {"election_timeout_ms": 6 * settings["heartbeat_interval_ms"]} | settings

    def list_values(self, name):
        """Return some legal values of a setting. Raises KeyError for a new setting whose row does not reveal any."""
        legal, default = TABLE[name].metadata["legal"], TABLE[name].default
        if name == "replication_factor":
            return [each for each in legal.options if each <= 3]  # the clusters have three nodes
        if name.endswith("_port"):
            return [0, choose_ports(1, 1)[0][0]]
        if isinstance(legal, Choice):
            return list(legal.options)
        if isinstance(legal, Range):
            near = (default // 2, default, default * 2) if default else (0, min(legal.high, 1_000_000), min(legal.high, 1_000))
            return [each for each in near if each in legal]
        return self._list_texts(name)

    def _list_texts(self, name):
        if name.endswith("_hook"):
            return ["", "n9:never sent"]
        if name in ("client_certificate", "client_key"):
            return ["", self._write("client.pem", _make_certificate)]
        texts = {
            "processes": lambda: ["off", "off", "1", "2"],
            "host": lambda: ["127.0.0.1", "localhost"],
            "client_host": lambda: ["127.0.0.1", "localhost"],
            "advertise": lambda: ["", "127.0.0.1"],
            "advertise_clients": lambda: ["", f"localhost:{choose_ports(1, 1)[0][0]}"],
            "traces": lambda: ["", f"http://127.0.0.1:{choose_ports(1, 1)[0][0]}"],
            "labels": lambda: [{}, {"zone": "a"}, {"zone": "b", "host": "h"}],
            "client_names": lambda: [(), ("moot.test",)],
            "http_origins": lambda: [(), ("https://moot.test",)],
            "webhook_secrets": lambda: ["", self._write("webhooks.toml", str)],
            "archive": lambda: ["", *(self._make_folder(each) for each in ("archive", "other-archive"))],
            "archive_key_file": lambda: ["", self._write("archive.key", lambda: base64.b64encode(os.urandom(32)).decode())],
        }
        return texts[name]()

    def _write(self, name, make_content):
        path = self._folder / name
        if not path.exists():
            path.write_text(make_content())
        return str(path)

    def _make_folder(self, name):
        (self._folder / name).mkdir(exist_ok=True)
        return str(self._folder / name)


def _make_certificate():
    """Return a self-signed certificate and its key, in one file."""
    authority = Secrets.create().authority
    return (authority.certificate_pem + authority.key_pem()).decode()
