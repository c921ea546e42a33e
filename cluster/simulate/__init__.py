"""Simulated documents for tests. `Auction.simulate()` runs a single-node cluster without sockets, disks or a real clock.

    auction = Auction.simulate(by="seller@acme", title="A vase")
    alice = auction.visitor("alice@acme")
    alice.bid(cents=500)                     # returns the result, or raises the class's own refusal
    screen = alice.watch()                   # the view, updated by patches as in a client
    auction.advance(timedelta(minutes=10))   # fires alarms without sleeping
    assert screen.view["closed"]

document.py         the test API: simulations, visitors, time, deployments and restarts
connection.py       a visitor's session and its watches (screens)
http.py             a visitor's HTTP client
workers.py          runs worker functions for a simulated document
client.py           the client that worker functions use on an in-process node
document_time.py    an event loop that runs on simulated time
noninterference.py  `assert_hidden`: runs a scenario with different secrets, and compares what a viewer receives
recording.py        records everything that one viewer receives
readable.py         reads everything that one viewer may read
entropy.py          random bytes with which two seeds yield the same IDs
kit.py              a JSON protocol for tests in other languages
importing.py        makes tests import the deployed classes
project.py          the classes and settings of a project
unbuilt_pages.py    placeholders for pages that are not built yet
partition.py        simulated network partitions between documents
node.py             the real node core with simulated time, storage and randomness
driver.py           runs a node core's turns in the order of a real node; the simulator in chaos/ uses it too

Nothing is mocked: as on a real node, commands pass through the session protocol, the Raft log, the state machine and the
fan-out to viewers.
"""

from importlib import import_module
from typing import TYPE_CHECKING

from cluster.documents.runtime import Settings
from cluster.simulate.importing import load

__all__ = ["Asked", "Inconclusive", "Leak", "Screen", "Settings", "Simulation", "Visitor", "assert_hidden", "load", "simulate"]

if TYPE_CHECKING:
    from cluster.simulate.connection import Screen
    from cluster.simulate.document import Asked, Simulation, Visitor, simulate
    from cluster.simulate.noninterference import Inconclusive, Leak, assert_hidden
else:

    def __getattr__(name: str) -> object:
        """Import the names that need a node on first use, because `moot deploy` reads projects with this package."""
        if name in __all__:
            for module in (".connection", ".document", ".noninterference"):
                if found := getattr(import_module(module, __name__), name, None):
                    return found
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
