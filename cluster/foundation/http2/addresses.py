"""Parses and formats network addresses: `host:port`, with an IPv6 host in brackets.

`urlsplit` is too lenient for this: it changes the case of a host, and drops credentials, paths and line breaks.
"""

from __future__ import annotations

import ipaddress
import re
from typing import Final

PORT_MAX: Final = 65_535
_ADDRESS: Final = re.compile(r"(?:\[([^\[\]:]*:[^\[\]]+)\]|([^\[\]:]+))(?::([0-9]{1,10}))?")


def split_address(address: str, default_port: int | None = None) -> tuple[str, int]:
    """Parse an address into its host, without brackets, and its port. Raises ValueError with the cause.

    default_port: the port of an address that has none, or None if a port is required.
    """
    found = _ADDRESS.fullmatch(address)
    if found is not None:
        host = found[1] or found[2]
        port = found[3]
    else:
        host = _bare_ipv6(address)
        port = None

    if host and address.isprintable():
        if port is not None:
            if not 0 < int(port) <= PORT_MAX:
                raise ValueError(f"{address!r} is not of the form host:port: a port is at least 1 and at most {PORT_MAX}")
            return host, int(port)
        if default_port is not None:
            return host, default_port
    raise ValueError(f"{address!r} is not of the form host:port")


def split_or_empty(address: str, default_port: int | None = None) -> tuple[str, int]:
    """Like `split_address`, but a malformed address has an empty host and port 0."""
    try:
        return split_address(address, default_port)
    except ValueError:
        return "", 0


def address_text(host: str, port: int) -> str:
    """Format `host:port`, with an IPv6 host in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _bare_ipv6(address: str) -> str:
    """Return an IPv6 host without brackets, or "" for anything else. Raises ValueError if it may end with a port."""
    host, _, port = address.rpartition(":")
    if port.isdecimal() and _is_ipv6(host):
        raise ValueError(f"{address!r} is not of the form host:port: an IPv6 host needs brackets, as in [{host}]:{port}")
    return address if _is_ipv6(address) else ""


def _is_ipv6(text: str) -> bool:
    try:
        ipaddress.IPv6Address(text)
    except ValueError:
        return False
    return True
