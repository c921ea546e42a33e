"""Helpers for the pages of a deployed project."""

from __future__ import annotations

from contextlib import closing
from http.client import HTTPConnection
from urllib.parse import urlsplit

from tests.cli.terminal import until
from tests.tools.devserver.browser import Tab


def wait_for_page(url: str) -> None:
    """Deployments do not wait for routers."""
    address = urlsplit(url)

    def status() -> int:
        with closing(HTTPConnection("127.0.0.1", address.port, timeout=30)) as connection:
            connection.request("GET", "/", headers={"Host": address.netloc})
            return connection.getresponse().status

    until(status, lambda found: found == 200)


async def click(tab: Tab, label: str) -> None:
    button = f"[...document.querySelectorAll('button:enabled')].find((each) => each.textContent.includes('{label}'))"
    await tab.until(f"({button}.click(), true)")
