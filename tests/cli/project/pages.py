"""Helpers for the pages of a deployed project."""

from __future__ import annotations

from contextlib import closing
from http.client import HTTPConnection
from urllib.parse import urlsplit

from tests.cli.terminal import until


def wait_for_page(url: str) -> None:
    """Deployments do not wait for routers."""
    address = urlsplit(url)

    def status() -> int:
        with closing(HTTPConnection("127.0.0.1", address.port, timeout=30)) as connection:
            connection.request("GET", "/", headers={"Host": address.netloc})
            return connection.getresponse().status

    until(status, lambda found: found == 200)
