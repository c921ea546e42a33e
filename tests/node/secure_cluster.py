"""A cluster that requires credentials, and its clients."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from cluster.client import connect
from cluster.node.node import Node
from cluster.tools.local.node_secrets import NodeSecrets
from tests.simulate.guest_source import SOURCE

FILES = {
    "__init__.py": SOURCE.replace("guests=True", 'guests=True, page="static/index.html"'),
    "static/index.html": '<script type="module" src="static/page.js"></script>',
    "static/page.js": """import { connect } from "/-/moot.js";
        window.connect = connect;
        window.client = connect({ guest: true });
        window.party = client.document();""",
}


def client_of(node: Node, token: str = "", address: str = "") -> Any:
    """A client that trusts the node's current secrets. Without a token, it is an operator."""
    own = NodeSecrets(Path(node.config.data_dir))
    assert own.secrets is not None
    ca = own.secrets.authority.certificate_pem.decode()
    address = address or f"127.0.0.1:{node.config.client_port}"
    return connect(address, token=token or own.token(""), ca=ca, open_timeout_ms=60_000)  # a router first compiles the code
