"""Checks asks that worker functions answer, using a ticket shop as the workload.

Each ask is concluded once, and every ticket that was issued was paid for and not refunded.

The worker's contract is checked too. A receipt that a function returns is either consumed by the document or passed to `undo`,
and a process does not rerun the function while it holds an undelivered receipt. This includes receipts that a `ctx.all`
collected before it was cancelled.

Many asks are open concurrently. Those with a long timeout are answered only if they are dispatched again after every failure,
so an ask that a leader loses prevents the run from converging.

One ask crashes its workers. It must soon run alone and be reported, and leaders must not invent lost attempts.

Each kiosk also asks its device (`chaos.sim.devices`). Those asks conclude once too, and only if a device answers them. A stream
receives only the asks of its key and principal, and never holds more than it may take.
"""

from __future__ import annotations

from typing import Any

from chaos.checkers.alarms import waiting
from chaos.checkers.checker import WorkloadChecker
from chaos.checkers.history import Name
from chaos.checkers.violation import Violation

SPACE = "kiosk"
CRASHES_MAX = 12
"""Isolating an ask takes four crashes. Each change of leader restarts the count."""


class Kiosks(WorkloadChecker):
    """A checker for a ticket shop workload whose asks are answered by worker functions.

    It verifies that each ask is closed exactly once, and that the tickets, payments and refunds are consistent with each other.
    """

    def behind(self) -> list[str]:
        """Kiosks with open asks. A function that reruns can keep an ask open indefinitely, so that violation is raised here."""
        if repeated := self.world.cashiers.provider.repeated:
            raise Violation("kiosks", f"a function ran again for {min(repeated)}, because its answer was not delivered")
        if overlapping := self.world.cashiers.provider.overlapping:
            raise Violation("kiosks", f"a process called a function for {min(overlapping)} while it was still running")
        if faults := self.world.devices.faults:
            raise Violation("kiosks", faults[0])
        self._check_crashes()
        return [
            f"{'/'.join(name)} has open asks"
            for node in self.world.running()
            for shard, replica in node.core.replicas.items()
            for name in (self.world.documents_of(shard) if replica.serves else ())
            if name[0] == SPACE and waiting(replica, name).due_ms is not None
        ]

    def _check_crashes(self) -> None:
        provider = self.world.cashiers.provider
        if provider.crowded:
            raise Violation("kiosks", f"{min(provider.crowded)} ran beside another ask, although it kept losing attempts")
        if provider.miscounted:
            raise Violation("kiosks", f"a leader counted more lost attempts for {min(provider.miscounted)} than had started")
        if provider.calm_crashes > CRASHES_MAX:
            raise Violation("kiosks", f"{self.world.cashiers.fatal} crashed {provider.calm_crashes} workers without a backoff")

    def finished(self) -> None:
        for name, view in self.world.final_views().items():
            if name[0] == SPACE:
                self._ended(name, view)

    def _ended(self, name: Name, view: Any) -> None:
        provider, place = self.world.cashiers.provider, "/".join(name)
        open_ids = sorted(view["asked"].keys() - view["ended"].keys())
        if view["twice"] or open_ids:
            raise Violation("kiosks", f"{place}: the asks {view['twice']} concluded twice, and {open_ids} never concluded")
        if wrong := {ask: times for ask, times in view["doors"].items() if times != 1}:
            raise Violation("kiosks", f"{place}: the asks for its device did not conclude once: {wrong}")
        for ask, ended in view["ended"].items():
            bought = ended == f"receipt {view['asked'][ask]}"
            self.world.marks[f"questions_{'answered' if bought else ended.partition(' ')[0]}"] += 1
            if bought and (ask not in provider.paid or ask in provider.refunded):
                what = "was refunded" if ask in provider.paid else "paid nothing"
                raise Violation("kiosks", f"{place}: ask {ask} has a ticket, but {what}")
            if not bought and ask in provider.paid - provider.refunded - provider.lost:
                raise Violation("kiosks", f"{place}: ask {ask} ended with {ended!r}, but its payment was not refunded")
            if not bought and ask in provider.owed:
                raise Violation("kiosks", f"{place}: ask {ask} ended with {ended!r}, but `undo` did not receive its receipt")
