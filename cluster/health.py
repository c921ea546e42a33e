"""The container health check: `python -m cluster.health [HOST:PORT] [PATH]` probes whether a node is serving clients.

The default address is `MOOT_CLIENT_PORT` on localhost. The exit code is 0 if the node is healthy and 1 otherwise. This module
imports nothing else from Moot, because loading the `moot` command is too slow for a health check.
"""

from __future__ import annotations

import http.client
import os
import ssl
import sys

TIMEOUT_S = 2.0
READY = "/-/ready"


def default_address() -> str:
    """Return the local node's address. Like the node, this ignores the URL of a Kubernetes Service named `moot-client`."""
    port = os.environ.get("MOOT_CLIENT_PORT", "")
    return f"127.0.0.1:{port if port.isdecimal() else 7400}"


def check(address: str, path: str = READY) -> str:
    """Probe the node at `host:port`. Returns an error message, or an empty string if the node is serving."""
    unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    unverified.check_hostname = False  # no secret is sent, and a process that can spoof this port can also kill the node
    unverified.verify_mode = ssl.CERT_NONE
    try:
        return _ask(http.client.HTTPSConnection(address, timeout=TIMEOUT_S, context=unverified), path)
    except ssl.SSLError:  # a plain cluster does not use TLS
        pass
    except (OSError, http.client.HTTPException) as error:
        return f"{address}: {error or type(error).__name__}"
    try:
        return _ask(http.client.HTTPConnection(address, timeout=TIMEOUT_S), path)
    except (OSError, http.client.HTTPException) as error:
        return f"{address}: {error or type(error).__name__}"


def _ask(connection: http.client.HTTPConnection, path: str) -> str:
    try:
        connection.request("GET", path)
        answer = connection.getresponse()
        text = answer.read(1024).decode("utf-8", "replace").strip()
    finally:
        connection.close()
    return "" if answer.status == 200 else f"HTTP {answer.status}: {text}"


if __name__ == "__main__":
    given = sys.argv[1:] or [default_address()]
    trouble = check(*given[:2])
    if trouble:
        print(trouble, file=sys.stderr)
    sys.exit(1 if trouble else 0)
