"""Follows docs/production.md from a wheel, and then operates the site while two backends write.

The invariant: after each step, every kind of client works, and every acknowledged write is stored exactly once. Only the loss
of all disks may lose writes, and only those that the status did not yet report as archived.
"""

import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.end_to_end.hosts import Hosts, why_not
from tests.foreign import packages
from tests.production.clients import Clients
from tests.production.deployment import Site
from tests.production.machines import HERE, NUMBERS, install
from tests.production.pages import open_browser
from tests.tools.devserver.browser import CHROMIUM

MISSING = [
    name for name in ("curl", "haproxy", "npm", "openssl", "prometheus", CHROMIUM or "chromium") if not shutil.which(name)
]

pytestmark = [
    pytest.mark.extended,
    pytest.mark.skipif(bool(why_not()), reason=why_not()),
    pytest.mark.skipif(bool(MISSING), reason=f"not installed: {MISSING}"),
]


@pytest.fixture
def site(installed: Path, tmp_path: Path) -> Iterator[Site]:
    packages.install(HERE)
    install(installed, tmp_path)
    with Hosts(NUMBERS) as hosts, hosts.inside("laptop"):
        yield Site(hosts, tmp_path)


@pytest.fixture
def clients(site: Site) -> Iterator[Clients]:
    with open_browser(site) as pages:
        yield Clients(site, pages)


class Findings:
    """The first failure of each check. The test continues after one, so that a run reports all of them."""

    def __init__(self) -> None:
        self.failures: dict[str, str] = {}

    def collect(self, step: str, checks: dict[str, Callable[[], None]]) -> None:
        print(f"checking after {step}")
        for name, check in checks.items():
            if name in self.failures:
                continue
            try:
                check()
            except AssertionError as error:
                self.failures[name] = f"after {step}, {name}: {error}"
                print(self.failures[name])  # a later step may raise


def test_every_client_works_after_every_step(site: Site, clients: Clients) -> None:
    findings = Findings()

    site.deploy()
    site.follow_checklist()
    findings.collect("the checklist", clients.checks())

    site.renew_certificate()
    findings.collect("renewing the certificate", clients.checks())

    site.revoke_tokens()
    site.renew_tokens()
    findings.collect("renewing the tokens", clients.checks())

    site.nodes.lose_first_disk()
    findings.collect("the supervisor's restart", {"first node": site.nodes.check_first_cannot_restart})
    findings.collect("losing a disk", clients.checks())

    site.nodes.replace_first()
    findings.collect("replacing the node", clients.checks())

    site.await_backup()
    findings.collect("archiving", {"backup": site.nodes.verify_backup})

    archived = clients.acknowledged()
    site.await_backup()
    site.nodes.lose_all_disks()
    site.nodes.restore_directory()
    clients.allow_for_restore(archived)
    site.nodes.start_restored()
    findings.collect("the restore", clients.checks())

    assert not findings.failures, "\n\n".join(findings.failures.values())
