"""A check for each kind of client, and the record of the writes that the cluster has acknowledged to them."""

import json
from collections import Counter
from collections.abc import Callable
from functools import partial
from uuid import uuid4

from tests.cli.terminal import until
from tests.production.deployment import ORIGINS, Site
from tests.production.machines import PATIENCE_S
from tests.production.pages import Pages

LANGUAGES = ("python", "nodejs")
"""Each is the name of a worker's principal, and of a backend's machine and document. Other clients write to notes/shared."""


class Clients:
    """The clients of a site."""

    def __init__(self, site: Site, pages: Pages) -> None:
        self._site, self._pages = site, pages
        self._written: set[str] = set()
        self._exempt: set[str] = set()
        self._in_doubt_max = 0

    def checks(self) -> dict[str, Callable[[], None]]:
        writes = {
            **{f"CLI with the {name} context": partial(self._use_cli, name) for name in ("direct", "balanced", "sso")},
            **{f"curl at the {name}": partial(self._use_curl, origin) for name, origin in ORIGINS.items()},
            **{f"{name} worker": partial(self._use_worker, name) for name in LANGUAGES},
            "page with one login": partial(self._pages.add, f"{ORIGINS['members']}/notes/shared/", new_login=False),
            "page with new logins": partial(self._pages.add, f"{ORIGINS['router']}/notes/shared/", new_login=True),
        }
        live = [member for member in self._site.nodes.members if member.running]
        return {
            **{f"{name} backend": partial(self._check_backend, name) for name in LANGUAGES},
            **{name: partial(self._record, write) for name, write in writes.items()},
            "Prometheus": partial(self._site.prometheus.check_scrapes, live),
            "acknowledged writes": self._check_writes,
        }

    def acknowledged(self) -> set[str]:
        return self._written.union(*map(self._acknowledged_to, LANGUAGES))

    def allow_for_restore(self, archived: set[str]) -> None:
        """A restore may lose the writes within the archive's lag, and the outcome of each backend's pending write."""
        self._exempt = self.acknowledged() - archived
        self._in_doubt_max = 1

    def _record(self, write: Callable[[str], None]) -> None:
        text = str(uuid4())
        write(text)
        self._written.add(text)

    def _use_cli(self, context: str, text: str) -> None:
        self._site.laptop.run(f"moot doc send notes/shared add '{json.dumps({'text': text})}' --context {context}")

    def _use_curl(self, origin: str, text: str) -> None:
        headers = f'-H "authorization: Bearer $(./get-token)" -H "idempotency-key: {text}"'
        self._curl(f"-X POST {headers} {origin}/notes/shared/entries/{text}")

    def _use_worker(self, name: str, text: str) -> None:
        worker = self._site.worker
        self._call_console(f"shared/asks/{name}/{text}", f"-X POST -H 'idempotency-key: {text}'")
        until(worker.log, lambda _: text in self._entries("shared") or not worker.running, PATIENCE_S)
        worker.check_running()

    def _check_backend(self, name: str) -> None:
        """Check that a backend still writes, and that no write has failed. It logs an unknown outcome or exits."""
        backend, before = self._site.machines[name], self._acknowledged_to(name)
        until(backend.log, lambda _: self._acknowledged_to(name) != before or not backend.running, PATIENCE_S)
        backend.check_running()
        assert backend.log().count("in doubt:") <= self._in_doubt_max, backend.log()

    def _check_writes(self) -> None:
        expected = self.acknowledged() - self._exempt
        keys = ("shared", *filter(self._acknowledged_to, LANGUAGES))
        stored = Counter(entry for key in keys for entry in self._entries(key))
        assert expected <= stored.keys(), f"{len(expected - stored.keys())} of {len(expected)} were lost"
        assert set(stored.values()) == {1}, f"some were applied twice: {stored.most_common(3)}"

    def _acknowledged_to(self, name: str) -> list[str]:
        file = self._site.machines[name].folder / "acknowledged"
        return file.read_text().split("\n")[:-1] if file.exists() else []

    def _entries(self, key: str) -> list[str]:
        return json.loads(self._call_console(f"{key}/entries"))

    def _call_console(self, path: str, options: str = "") -> str:
        """Make one of the test's own requests, which depend on neither the balancer nor the provider."""
        console = self._site.nodes.console
        options += f" -H 'authorization: Bearer {self._site.auditor_token}' --connect-to ::{console.address}:"
        return self._curl(f"{options} {ORIGINS['members']}/notes/{path}")

    def _curl(self, arguments: str) -> str:
        """Return the response's body. Retries cover the statuses that an election can cause."""
        return self._site.laptop.run(f"curl -sS --fail --retry 5 {arguments}")
