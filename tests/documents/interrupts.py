"""A fake guard and clock for tests of runaway reads. The guard interrupts document code at each `print`."""

from cluster.documents.meter import METER
from cluster.documents.quarantine import QUARANTINE
from cluster.documents.runaways import Interrupt


class Host:
    """A fake host for the quarantine.

    interrupts: the number of interrupts.
    reports: the reports that a node would log.
    """

    def __init__(self):
        self.time_ms, self.is_armed, self.interrupts, self.reports = 0.0, True, 0, []

    def printed(self, line):
        if self.is_armed and METER.patience:
            self.interrupts += 1
            METER.interrupt(Interrupt("time"))

    def now_ms(self):
        return self.time_ms

    def begin(self, read):
        pass

    def end(self):
        pass

    def report(self, read, runaway, pause_ms):
        self.reports.append((read[2], runaway.where, pause_ms))


def hosting(monkeypatch):
    """The body of a fixture."""
    host = Host()
    monkeypatch.setattr(METER, "on_print", host.printed)
    QUARANTINE.attach(host)
    yield host
    QUARANTINE.detach(host)
